//! The errors of a KMS plugin and of the values that it protects.

use crate::encryption::cipher::OpenError;

/// A call to the plugin failed. Compat: the message is that of Go's gRPC client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("rpc error: code = {code:?} desc = {message}")]
pub(in crate::encryption) struct RpcError {
    pub(super) code: tonic::Code,
    pub(super) message: String,
}

/// A KMS provider is unhealthy, or cannot encrypt or decrypt a value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(in crate::encryption) enum KmsError {
    #[error(transparent)]
    Status(RpcError),
    #[error("failed to encrypt DEK, error: {0}")]
    Encrypt(RpcError),
    #[error("failed to decrypt DEK, error: {0}")]
    Decrypt(RpcError),
    #[error("expected KMSv2 API version v2, got {0}")]
    Version(String),
    #[error("got unexpected healthz status: {0}")]
    Unhealthy(String),
    #[error("the plugin's key ID differs from the one in its status")]
    OtherKey,
    #[error("the KMS provider {provider} has no valid key: {health}")]
    NoKey { provider: String, health: String },
    #[error(transparent)]
    Envelope(#[from] prost::DecodeError),
    #[error("unknown encryptedDEKSourceType: {0}")]
    SecretType(i32),
    #[error("{field} is {bytes} bytes, and must be 1 to {bytes_max}")]
    FieldSize { field: &'static str, bytes: usize, bytes_max: usize },
    #[error("the annotation {0:?} is not a fully qualified domain name")]
    AnnotationName(String),
    #[error("annotations are {bytes} bytes, more than {bytes_max}")]
    AnnotationsSize { bytes: usize, bytes_max: usize },
    #[error("invalid key size")]
    KeySize,
    #[error(transparent)]
    Cipher(#[from] OpenError),
}
