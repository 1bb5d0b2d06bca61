//! The server as a client of kubelets: for logs, exec, attach, port forwarding and node proxies.

use std::time::Duration;

use super::pki::PemPair;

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
