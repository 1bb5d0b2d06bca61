//! Front proxy settings: for this server as a proxy to extension servers, and for authenticating
//! proxies in front of it.

use std::path::{Path, PathBuf};

use api_base::access::front_proxy::RequestHeaders;
use api_base::access::user::User;
use credentials::reload::PairFiles;

use super::pki::{self, Pki, PkiError};

/// The name of the front proxy's CA. It is separate from the users' CA, which signs any approved
/// request and whose certificates must not be able to assert other users.
pub(super) const CA: &str = "front-proxy-ca";
/// The name of the front proxy's client certificate and files. Compat: the name that kubeadm uses.
const CLIENT: &str = "front-proxy-client";
/// The message for settings that cannot tell users from proxies.
pub(super) const SHARED_CA: &str = "--requestheader-client-ca-file also trusts the certificates of \
    users, who could then act as any other user; set --requestheader-allowed-names, or give the \
    front proxy its own CA";

/// The options for proxying to extension servers and for trusting authenticating proxies.
#[derive(Debug, Clone, Default)]
pub struct FrontProxyOptions {
    /// Whether to use a CA and client certificate from the certificate folder instead of `client`
    /// and `headers`. They are created if they are missing.
    pub generates: bool,
    /// The client certificate that is presented to extension servers.
    pub client: Option<PairFiles>,
    /// The proxies that may identify users in request headers. Extension servers get the same
    /// settings.
    pub headers: Option<RequestHeaders>,
    /// Whether redirects from extension servers are passed to clients.
    pub forwards_redirects: bool,
}

impl FrontProxyOptions {
    /// Returns these options with the generated certificate and headers filled in, if `generates`
    /// is set.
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
