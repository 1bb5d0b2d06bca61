//! Splits the file in which a kubelet keeps its certificate and key together.

use credentials::pem::{self, PemError};

/// A certificate chain and its private key, each as the text of a PEM file.
pub struct CredentialFiles {
    /// The certificate chain, starting with the node's own certificate.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

impl CredentialFiles {
    /// Splits a PEM file into its certificate chain and private key. *Errors*: the file is
    /// malformed or has no key.
    pub fn split(combined: &[u8]) -> Result<Self, PemError> {
        let chain = pem::certificates(combined)?;
        Ok(Self {
            certificate: chain.iter().map(|der| pem::encode("CERTIFICATE", der)).collect(),
            key: pem::encode_private_key(&pem::private_key(combined)?),
        })
    }
}

impl std::fmt::Debug for CredentialFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CredentialFiles").finish_non_exhaustive()
    }
}
