//! Encryption at rest: objects are sealed on their way into the store and opened on their way out.
//!
//! kube-apiserver's `EncryptionConfiguration` selects resources, providers and keys. With the same
//! file, each of the two servers reads what the other wrote.
//!
//! Invariants: without the encryption keys, the store reveals only storage keys, sizes and times; a
//! value that cannot be decrypted is an error, never an absent object.
//!
//! Must not know: what the objects say.

mod cipher;
mod configuration;
mod kms;
mod rules;
mod storage;

pub use configuration::{EncryptionConfiguration, EncryptionFileError, InvalidEncryption};
pub use storage::{EncryptedStorage, StoreFolder};
