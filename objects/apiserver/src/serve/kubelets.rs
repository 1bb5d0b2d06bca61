//! The server as a client of kubelets: for logs, exec, attach, port forwarding and node proxies.

use std::path::{Path, PathBuf};
use std::time::Duration;

use credentials::reload::{FileError, PairFiles};

use super::pki::{self, Pki, PkiError};
use crate::access::user::{MASTERS, User};
use crate::calls::NodeCaller;

/// Compat: the name of kubeadm's files.
const CLIENT: &str = "apiserver-kubelet-client";
/// Compat: kube-apiserver's order.
const ADDRESS_TYPES: [&str; 5] =
    ["Hostname", "InternalDNS", "InternalIP", "ExternalDNS", "ExternalIP"];

/// How kubelets are reached.
#[derive(Debug, Clone)]
pub struct KubeletOptions {
    /// The certificate that is shown to kubelets.
    pub client: Option<PairFiles>,
    /// Whether an administrator's certificate from the server's own CA takes the place of `client`.
    pub generates_client: bool,
    /// The file of the CAs of kubelets' certificates. Without one, any certificate is accepted.
    pub ca: Option<PathBuf>,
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
    pub(super) fn caller(&self, cert_dir: &Path) -> Result<NodeCaller, FileError> {
        let client = self.generates_client.then(|| pki::pair_files(cert_dir, CLIENT));
        let ca = self.trusts_own_ca.then(|| cert_dir.join("ca.crt"));
        let (ca, client) = (ca.or(self.ca.clone()), client.or(self.client.clone()));
        NodeCaller::new(ca, client, self.address_types.clone(), self.timeout)
    }
}

/// Issues the certificate that is shown to kubelets.
pub(super) fn issue(pki: &Pki) -> Result<(), PkiError> {
    pki.client(CLIENT, &User::named("kube-apiserver-kubelet-client", MASTERS)).map(drop)
}
