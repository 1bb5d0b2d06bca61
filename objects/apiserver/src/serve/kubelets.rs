//! The server as a client of kubelets: for logs, exec, attach, port forwarding and node proxies.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::aws_lc_rs;
use rustls::sign::CertifiedKey;

use super::ServeError;
use super::pki::{self, PemPair, Pki};
use crate::access::user::{MASTERS, User};
use crate::calls::NodeCaller;

/// Compat: kube-apiserver's order.
const ADDRESS_TYPES: [&str; 5] =
    ["Hostname", "InternalDNS", "InternalIP", "ExternalDNS", "ExternalIP"];

/// How kubelets are reached.
#[derive(Debug, Clone)]
pub struct KubeletOptions {
    /// The certificate that is shown to kubelets.
    pub client: Option<PemPair>,
    /// Whether an administrator's certificate from the server's own CA takes the place of `client`.
    pub generates_client: bool,
    /// The CA of kubelets' serving certificates, as PEM. Without one, any certificate is accepted.
    pub ca: Option<String>,
    /// Whether the server's own CA takes the place of `ca`.
    pub trusts_own_ca: bool,
    /// The types of a node's addresses, the preferred one first.
    pub address_types: Vec<String>,
    /// How long connecting to a kubelet may take, with the TLS handshake.
    pub timeout: Duration,
}

impl Default for KubeletOptions {
    fn default() -> Self {
        Self {
            client: None,
            generates_client: false,
            ca: None,
            trusts_own_ca: false,
            address_types: ADDRESS_TYPES.map(str::to_owned).into(),
            timeout: Duration::from_secs(5),
        }
    }
}

impl KubeletOptions {
    /// *Errors*: a certificate or the key is invalid, or they do not belong together.
    pub(super) fn caller(self, cert_dir: &Path) -> Result<NodeCaller, ServeError> {
        let Self { mut client, mut ca, .. } = self;
        if self.generates_client {
            let user = User::named("kube-apiserver-kubelet-client", MASTERS);
            client = Some(Pki::open(cert_dir, "ca")?.client("apiserver-kubelet-client", &user)?);
        }
        if self.trusts_own_ca {
            ca = Some(Pki::open(cert_dir, "ca")?.ca().certificate);
        }
        if let Some(ca) = &ca {
            pki::certificates(ca, "--kubelet-certificate-authority")?;
        }
        let mut identity = None;
        if let Some(PemPair { certificate, key }) = &client {
            let chain = pki::certificates(certificate, "--kubelet-client-certificate")?;
            let key = pki::private_key(key, "--kubelet-client-key")?;
            identity =
                Some(Arc::new(CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider())?));
        }
        NodeCaller::new(
            ca.as_deref().map(str::as_bytes),
            identity,
            self.address_types,
            self.timeout,
        )
        .map_err(|error| ServeError::Option(format!("--kubelet-certificate-authority: {error}")))
    }
}
