//! The three changes that a rotation makes to the keyring: accept a new key, use it, and retire
//! the old key.
//!
//! Must not know: when a change is safe. `rotate` decides that.

use anyhow::Result;
use clap::ValueEnum;
use credentials::issuer::new_key;
use serde::{Deserialize, Serialize};

use super::ca::{Ca, CaName};
use super::keyring::{EncryptionKey, KeyVersions, Keyring};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RotationTarget {
    /// All CAs, and with them the certificates of servers and nodes
    Ca,
    /// The key that signs service account tokens
    ServiceAccountKey,
    /// The key that encrypts Secrets in the store
    EncryptionKey,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RotationStage {
    OneKey,
    /// The old key is in use, and the new key is accepted too.
    NewAccepted,
    /// The new key is in use, and the old key is still accepted.
    NewInUse,
}

impl RotationTarget {
    /// Returns the command that rotates this key, quoted for a message.
    pub(crate) fn command(self) -> String {
        let value = self.to_possible_value().expect("no variant is skipped");
        format!("`engram cluster rotate {}`", value.get_name())
    }
}

impl Keyring {
    pub(crate) fn stage(&self, target: RotationTarget) -> RotationStage {
        match target {
            RotationTarget::Ca => self.ca(CaName::Peer).stage(),
            RotationTarget::ServiceAccountKey => self.service_account.stage(),
            RotationTarget::EncryptionKey => self.encryption.stage(),
        }
    }

    pub(crate) fn unfinished_rotation(&self) -> Option<RotationTarget> {
        let mut targets = RotationTarget::value_variants().iter().copied();
        targets.find(|target| self.stage(*target) != RotationStage::OneKey)
    }

    /// Returns the next generation, in which the target has reached its next stage.
    pub(crate) fn advance(&self, target: RotationTarget) -> Result<Self> {
        let mut next = self.clone();
        next.generation += 1;
        match target {
            RotationTarget::Ca => {
                for name in CaName::ALL {
                    next.ca_mut(name).advance(|old| Ca::generate(name, Some(old)))?;
                }
            }
            RotationTarget::ServiceAccountKey => {
                next.service_account.advance(|_| Ok(new_key()?))?;
            }
            RotationTarget::EncryptionKey => {
                let retired = next.encryption.advance(|_| Ok(EncryptionKey::generate()))?;
                next.retired_encryption.extend(retired);
            }
        }
        assert!(next.descends_from(self), "a rotation keeps all encryption keys");
        assert!(
            next.accepts_keys_of(self) && self.accepts_keys_of(&next),
            "servers work together while they install the next generation"
        );
        Ok(next)
    }

    /// Returns whether this keyring accepts every key with which `other` signs or encrypts.
    pub(crate) fn accepts_keys_of(&self, other: &Self) -> bool {
        let accepts_ca = |name| self.ca(name).iter().any(|it| *it == other.ca(name).current);
        CaName::ALL.into_iter().all(accepts_ca)
            && self.service_account.iter().any(|it| *it == other.service_account.current)
            && self.encryption_keys().any(|it| *it == other.encryption.current)
    }
}

impl<T> KeyVersions<T> {
    fn stage(&self) -> RotationStage {
        match (&self.next, &self.previous) {
            (_, Some(_)) => RotationStage::NewInUse,
            (Some(_), None) => RotationStage::NewAccepted,
            (None, None) => RotationStage::OneKey,
        }
    }

    /// Moves to the next stage, and returns the key that this retires, if any.
    fn advance(&mut self, generate: impl FnOnce(&T) -> Result<T>) -> Result<Option<T>> {
        if self.previous.is_some() {
            return Ok(self.previous.take());
        }
        match self.next.take() {
            Some(next) => self.previous = Some(std::mem::replace(&mut self.current, next)),
            None => self.next = Some(generate(&self.current)?),
        }
        Ok(None)
    }
}
