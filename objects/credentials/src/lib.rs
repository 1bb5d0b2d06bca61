//! Keys, tokens and certificates: read, signed and checked.
//!
//! The API server and the controllers share it: both sign tokens of service accounts, and what one
//! signs the other checks. So do all clients of TLS: they trust the same servers.
//!
//! Must not know: clocks, files, and who may have what.

pub mod authority;
pub mod certificate;
mod der;
pub mod digest;
pub mod key;
pub mod names;
pub mod pem;
pub mod possession;
pub mod request;
pub mod server_trust;
pub mod token;
pub mod token_keys;

pub use authority::{Authority, Terms};
pub use certificate::Certificate;
pub use key::{KeyError, PublicKey, SigningKey};
pub use possession::{RequestedKey, RequestedKeyError};
pub use request::{CertificateRequest, RequestError};
pub use server_trust::{ServerTrust, TrustedCertificates};
pub use token::{Token, TokenError};
