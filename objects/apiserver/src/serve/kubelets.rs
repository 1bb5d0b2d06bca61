//! Configures the server as a client of kubelets, for logs, exec, attach, port forwarding and node
//! proxies.

use std::path::{Path, PathBuf};
use std::time::Duration;

use api_base::access::user::User;
use api_base::calls::NodeCaller;
use credentials::reload::{FileError, PairFiles};

use super::pki::{self, Pki, PkiError};

/// The name of the kubelet client certificate's files. Compat: the name that kubeadm uses.
const CLIENT: &str = "apiserver-kubelet-client";
/// The user of that certificate. Its only role is `system:kubelet-api-admin`.
const CLIENT_USER: &str = "kube-apiserver-kubelet-client";
/// The default node address types, in order of preference. Compat: kube-apiserver's order.
const ADDRESS_TYPES: [&str; 5] =
    ["Hostname", "InternalDNS", "InternalIP", "ExternalDNS", "ExternalIP"];

/// The options for connecting to kubelets.
#[derive(Debug, Clone)]
pub struct KubeletOptions {
    /// The client certificate that is presented to kubelets.
    pub client: Option<PairFiles>,
    /// Whether to use a certificate from the server's own CA instead of `client`.
    pub generates_client: bool,
    /// The CA file for verifying kubelet certificates. If it is not set, any certificate is
    /// accepted.
    pub ca: Option<PathBuf>,
    /// Whether to trust the server's own CA instead of `ca`.
    pub trusts_own_ca: bool,
    /// The node address types to use, in order of preference.
    pub address_types: Vec<String>,
    /// The timeout for connecting to a kubelet, including the TLS handshake.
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
    /// Returns the user of the client certificate, if the server generates that certificate.
    pub(super) fn generated_user(&self) -> Option<&'static str> {
        self.generates_client.then_some(CLIENT_USER)
    }

    /// Builds the kubelet client. *Errors*: a certificate or the key is invalid, or they do not
    /// match.
    pub(super) fn caller(&self, cert_dir: &Path) -> Result<NodeCaller, FileError> {
        let client = self.generates_client.then(|| pki::pair_files(cert_dir, CLIENT));
        let ca = self.trusts_own_ca.then(|| cert_dir.join("ca.crt"));
        let (ca, client) = (ca.or(self.ca.clone()), client.or(self.client.clone()));
        NodeCaller::new(ca, client, self.address_types.clone(), self.timeout)
    }
}

/// Issues the client certificate that is presented to kubelets.
pub(super) fn issue(pki: &Pki) -> Result<(), PkiError> {
    pki.client(CLIENT, &User { name: CLIENT_USER.to_owned(), ..User::default() }).map(drop)
}
