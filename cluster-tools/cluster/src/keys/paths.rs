//! The files that a server derives from its keyring, and the flags that pass them to its parts.
//!
//! A `.crt` file holds trusted CAs. A `.pem` file holds a certificate together with its key, so
//! that one rename replaces both.

use std::path::{Path, PathBuf};
use std::time::Duration;

use credentials::reload::PairFiles;

use super::ca::CaName;

pub(super) const PEER: &str = "peer.pem";
pub(super) const STORE: &str = "store.pem";
pub(super) const STORE_ADMIN: &str = "store-admin.pem";
pub(super) const APISERVER: &str = "apiserver.pem";
pub(super) const ADMIN: &str = "admin.pem";
pub(super) const CONTROLLERS: &str = "controllers.pem";
pub(super) const KUBELET_CLIENT: &str = "kubelet-client.pem";
pub(super) const FRONT_PROXY_CLIENT: &str = "front-proxy-client.pem";
/// The Kubernetes CA that signs, with its key.
pub(super) const SIGNER: &str = "kubernetes-signer.pem";
/// The service account keys. The first signs, and all verify.
pub(super) const SERVICE_ACCOUNT_KEYS: &str = "service-account.key";
pub(super) const ENCRYPTION: &str = "encryption.json";

/// The paths of a server's certificates, keys and kubeconfigs.
#[derive(Debug, Clone)]
pub(crate) struct PkiPaths {
    folder: PathBuf,
}

impl PkiPaths {
    /// Returns the paths for a server's folder, which is the folder that contains `pki/`.
    pub(crate) fn new(folder: &Path) -> Self {
        PkiPaths { folder: std::path::absolute(folder).unwrap_or_else(|_| folder.to_owned()) }
    }

    /// Returns the file with the trusted certificates of a CA. The CA that signs comes first.
    pub(crate) fn ca(&self, name: CaName) -> PathBuf {
        self.file(&format!("{}-ca.crt", name.as_str()))
    }

    /// Returns the certificate for both ends of Raft and management connections.
    pub(crate) fn peer(&self) -> PairFiles {
        self.pair(PEER)
    }

    /// Returns the client certificate of the store's user `root`.
    pub(crate) fn store_admin(&self) -> PairFiles {
        self.pair(STORE_ADMIN)
    }

    /// Returns the administrator's kubeconfig, which people may copy and edit.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.folder.join("kubeconfig")
    }

    /// Returns the administrator's kubeconfig for the server's own tasks and commands.
    pub(crate) fn admin_kubeconfig(&self) -> PathBuf {
        self.file("admin.kubeconfig")
    }

    pub(crate) fn controllers_kubeconfig(&self) -> PathBuf {
        self.file("controllers.kubeconfig")
    }

    /// Returns the TLS flags of the store member.
    pub(crate) fn store_flags(&self) -> Vec<String> {
        let files = [
            ("cert-file", self.file(STORE)),
            ("key-file", self.file(STORE)),
            ("trusted-ca-file", self.ca(CaName::Store)),
            ("peer-cert-file", self.file(PEER)),
            ("peer-key-file", self.file(PEER)),
            ("peer-trusted-ca-file", self.ca(CaName::Peer)),
        ];
        // Only servers have certificates of the peer CA, and they may connect from any address.
        let any_address = "--peer-skip-client-san-verification";
        format_flags(&files, &["--client-cert-auth", "--peer-client-cert-auth", any_address])
    }

    /// Returns the API server's flags for TLS, service account keys and encryption.
    pub(crate) fn apiserver_flags(&self) -> Vec<String> {
        let files = [
            ("cert-dir", self.pki_folder()),
            ("tls-cert-file", self.file(APISERVER)),
            ("tls-private-key-file", self.file(APISERVER)),
            ("client-ca-file", self.ca(CaName::Kubernetes)),
            ("kubelet-client-certificate", self.file(KUBELET_CLIENT)),
            ("kubelet-client-key", self.file(KUBELET_CLIENT)),
            ("kubelet-certificate-authority", self.ca(CaName::Kubernetes)),
            ("proxy-client-cert-file", self.file(FRONT_PROXY_CLIENT)),
            ("proxy-client-key-file", self.file(FRONT_PROXY_CLIENT)),
            ("requestheader-client-ca-file", self.ca(CaName::FrontProxy)),
            ("service-account-signing-key-file", self.file(SERVICE_ACCOUNT_KEYS)),
            ("service-account-key-file", self.file(SERVICE_ACCOUNT_KEYS)),
            ("encryption-provider-config", self.file(ENCRYPTION)),
        ];
        let others = [
            "--encryption-provider-config-automatic-reload",
            "--requestheader-allowed-names=front-proxy-client",
            "--requestheader-username-headers=X-Remote-User",
            "--requestheader-uid-headers=X-Remote-Uid",
            "--requestheader-group-headers=X-Remote-Group",
            "--requestheader-extra-headers-prefix=X-Remote-Extra-",
        ];
        format_flags(&files, &others)
    }

    /// Returns the controllers' flags for their credentials and for signing. `lifetime` limits the
    /// certificates that they sign, such as those of nodes.
    pub(crate) fn controllers_flags(&self, lifetime: Duration) -> Vec<String> {
        let files = [
            ("kubeconfig", self.controllers_kubeconfig()),
            ("root-ca-file", self.ca(CaName::Kubernetes)),
            ("service-account-private-key-file", self.file(SERVICE_ACCOUNT_KEYS)),
            ("cluster-signing-cert-file", self.file(SIGNER)),
            ("cluster-signing-key-file", self.file(SIGNER)),
        ];
        // A kubelet counts the five minutes of backdating as lifetime, so it would renew a
        // certificate of under two minutes continuously.
        let duration = format!("--cluster-signing-duration={}s", lifetime.as_secs().max(120));
        format_flags(&files, &["--use-service-account-credentials", &duration])
    }

    /// Returns the folder with the files that the cluster's settings name.
    pub(crate) fn policy_files(&self) -> PathBuf {
        self.file("settings")
    }

    pub(crate) fn pki_folder(&self) -> PathBuf {
        self.folder.join("pki")
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.pki_folder().join(name)
    }

    pub(super) fn pair(&self, name: &str) -> PairFiles {
        PairFiles { certificate: self.file(name), key: self.file(name) }
    }
}

fn format_flags(files: &[(&str, PathBuf)], others: &[&str]) -> Vec<String> {
    let files = files.iter().map(|(flag, path)| format!("--{flag}={}", path.display()));
    files.chain(others.iter().map(|flag| (*flag).to_owned())).collect()
}
