//! Parses, signs and verifies keys, tokens and certificates.
//!
//! The API server and the controllers share this crate: both sign service account tokens, and one
//! side verifies what the other signs. All TLS listeners and clients use it too, so that they
//! verify chains in the same way.
//!
//! Must not know: authorization. Only `reload` reads files and a clock.

pub mod authority;
pub mod certificate;
pub mod chain;
mod der;
pub mod digest;
mod extensions;
pub mod handshake;
pub mod issuer;
pub mod key;
mod key_info;
pub mod key_set;
pub mod names;
pub mod pem;
pub mod possession;
pub mod reload;
pub mod request;
pub mod server_trust;
pub mod token;
pub mod token_keys;

pub use authority::{Authority, Terms};
pub use certificate::Certificate;
pub use chain::{Purpose, TrustedCertificates};
pub use key::{KeyError, PublicKey, SigningKey};
pub use possession::{RequestedKey, RequestedKeyError};
pub use request::{CertificateRequest, RequestError};
pub use server_trust::ServerTrust;
pub use token::{Token, TokenError, TokenVerifier};
