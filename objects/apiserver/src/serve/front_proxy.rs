//! The server as a proxy in front of extension servers, and behind the proxies of others.

use std::path::Path;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs;
use rustls::sign::CertifiedKey;

use super::ServeError;
use super::pki::{self, PemPair, Pki, PkiError};
use crate::access::front_proxy::RequestHeaders;
use crate::access::user::User;
use crate::aggregation::Aggregator;

/// Compat: the name of kubeadm's files and certificate.
const CLIENT: &str = "front-proxy-client";

/// See the module's page.
#[derive(Debug, Clone, Default)]
pub struct FrontProxyOptions {
    /// Whether a CA and a client certificate in the certificate folder take the place of `client`
    /// and `headers`. They are made when they are missing.
    pub generates: bool,
    /// The certificate that is shown to extension servers.
    pub client: Option<PemPair>,
    /// Which proxies may name users in headers; extension servers get the same list.
    pub headers: Option<RequestHeaders>,
    /// Whether redirects of extension servers reach clients.
    pub forwards_redirects: bool,
}

impl FrontProxyOptions {
    /// The same with what `generates` asks for.
    pub(super) fn completed(&self, cert_dir: &Path) -> Result<Self, PkiError> {
        if !self.generates {
            let mut options = self.clone();
            if let Some(headers) = &mut options.headers {
                headers.ca =
                    pki::plain_certificates(&headers.ca, "--requestheader-client-ca-file")?;
            }
            return Ok(options);
        }
        // Not the users' CA, which signs any approved request: its certificates must not be able to
        // assert other users.
        let pki = Pki::open(cert_dir, "front-proxy-ca")?;
        let client = pki.client(CLIENT, &User { name: CLIENT.to_owned(), ..User::default() })?;
        let (ca, allowed_names) = (pki.ca().certificate, vec![CLIENT.to_owned()]);
        let headers = RequestHeaders { ca, allowed_names, ..RequestHeaders::standard() };
        Ok(Self { client: Some(client), headers: Some(headers), ..self.clone() })
    }

    /// *Errors*: the client certificate or its key is invalid, or they do not belong together.
    pub(super) fn aggregator(&self) -> Result<Arc<Aggregator>, ServeError> {
        let mut identity = None;
        if let Some(PemPair { certificate, key }) = &self.client {
            let chain = pki::certificates(certificate, "--proxy-client-cert-file")?;
            let key = pki::private_key(key, "--proxy-client-key-file")?;
            identity = Some(CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider())?);
        }
        Ok(Arc::new(Aggregator::new(identity.map(Arc::new), self.forwards_redirects)))
    }
}
