//! The server as a proxy in front of extension servers, and behind the proxies of others.

use std::path::{Path, PathBuf};

use credentials::reload::PairFiles;

use super::pki::{self, Pki, PkiError};
use crate::access::front_proxy::RequestHeaders;
use crate::access::user::User;

/// Not the users' CA, which signs any approved request: its certificates must not be able to assert
/// other users.
const CA: &str = "front-proxy-ca";
/// Compat: the name of kubeadm's files and certificate.
const CLIENT: &str = "front-proxy-client";

/// See the module's page.
#[derive(Debug, Clone, Default)]
pub struct FrontProxyOptions {
    /// Whether a CA and a client certificate in the certificate folder take the place of `client`
    /// and `headers`. They are made when they are missing.
    pub generates: bool,
    /// The certificate that is shown to extension servers.
    pub client: Option<PairFiles>,
    /// Which proxies may name users in headers; extension servers get the same list.
    pub headers: Option<RequestHeaders>,
    /// Whether redirects of extension servers reach clients.
    pub forwards_redirects: bool,
}

impl FrontProxyOptions {
    /// The same with what `generates` asks for.
    pub(super) fn completed(&self, cert_dir: &Path) -> Self {
        if !self.generates {
            return self.clone();
        }
        let (ca, allowed_names) = (ca_file(cert_dir), vec![CLIENT.to_owned()]);
        let headers = RequestHeaders { ca, allowed_names, ..RequestHeaders::standard() };
        let client = pki::pair_files(cert_dir, CLIENT);
        Self { client: Some(client), headers: Some(headers), ..self.clone() }
    }
}

pub(super) fn ca_file(cert_dir: &Path) -> PathBuf {
    pki::pair_files(cert_dir, CA).certificate
}

/// Issues the CA and the client certificate, and returns when the latter is due for renewal.
pub(super) fn issue(cert_dir: &Path) -> Result<Option<i64>, PkiError> {
    let pki = Pki::open(cert_dir, CA)?;
    pki.client(CLIENT, &User { name: CLIENT.to_owned(), ..User::default() })?;
    Ok(pki.renew_at_s())
}
