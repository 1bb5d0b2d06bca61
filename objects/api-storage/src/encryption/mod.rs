//! Encryption at rest: objects are encrypted when they are written to the store and decrypted when
//! they are read.
//!
//! kube-apiserver's `EncryptionConfiguration` selects the resources, providers and keys. Given the
//! same file, Engram and kube-apiserver can read each other's data.
//!
//! Invariants: without the encryption keys, the store reveals only storage keys, sizes and times. A
//! value that cannot be decrypted is an error and is never treated as a missing object.
//!
//! Must not know: the content of objects.

mod cipher;
mod configuration;
mod kms;
mod rules;
mod storage;

pub use configuration::{EncryptionConfiguration, EncryptionFileError, InvalidEncryption};
pub use storage::{EncryptedStorage, StoreFolder};
