//! Selects the provider that encrypts the objects of a resource, and the providers that may decrypt
//! them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use api_base::status::aggregated;

use super::cipher::{Cipher, OpenError};
use super::kms::{KmsError, KmsProvider};

/// The prefix of every encrypted value.
const ENCRYPTED_PREFIX: &[u8] = b"k8s:enc:";

/// An encryption provider: a cipher with one key, a KMS plugin, or the identity.
#[derive(Debug)]
pub(super) enum Provider {
    /// Values are stored unencrypted.
    Identity,
    /// Values are encrypted with a local key and start with the given prefix.
    Sealing { prefix: String, cipher: Cipher },
    /// Values are encrypted with keys that a key management service protects.
    Kms(Arc<KmsProvider>),
}

/// A stored value cannot be decrypted. Compat: the messages are kube-apiserver's.
#[derive(Debug, thiserror::Error)]
pub(super) enum DecryptError {
    #[error("identity transformer tried to read encrypted data")]
    NoProviders,
    #[error("no matching prefix found")]
    UnknownPrefix,
    #[error(transparent)]
    Cipher(#[from] OpenError),
    #[error(transparent)]
    Kms(#[from] KmsError),
    /// Decryption failed with every key that has the name given in the value's prefix.
    #[error("{}", aggregated(.0.iter().map(ToString::to_string)).unwrap_or_default())]
    AllKeys(Vec<DecryptError>),
}

impl Provider {
    /// Creates a provider with a local key. `kind` is `aesgcm`, `aescbc` or `secretbox`.
    pub(super) fn sealing(kind: &str, key_name: &str, cipher: Cipher) -> Self {
        Self::Sealing { prefix: format!("k8s:enc:{kind}:v1:{key_name}:"), cipher }
    }

    /// Decrypts a stored value. Returns `None` if another provider wrote the value.
    async fn open(
        &self,
        stored: &[u8],
        path: &str,
    ) -> Option<Result<DecryptedValue, DecryptError>> {
        let opened = |value| DecryptedValue { value, is_stale: false };
        match self {
            Self::Identity => {
                (!stored.starts_with(ENCRYPTED_PREFIX)).then(|| Ok(opened(stored.to_vec())))
            }
            Self::Sealing { prefix, cipher } => {
                let sealed = stored.strip_prefix(prefix.as_bytes())?;
                Some(cipher.open(sealed, path).map(opened).map_err(DecryptError::Cipher))
            }
            Self::Kms(kms) => Some(
                kms.open(stored.strip_prefix(kms.prefix.as_bytes())?, path)
                    .await
                    .map_err(DecryptError::Kms),
            ),
        }
    }
}

/// An API group and resource, without a version. `*` matches everything.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct GroupResource {
    pub(super) group: String,
    pub(super) resource: String,
}

impl GroupResource {
    /// Parses a name such as `secrets`, `deployments.apps`, `*.apps`, `*.` or `*.*`.
    pub(super) fn read(text: &str) -> Self {
        let (resource, group) = text.split_once('.').unwrap_or((text, ""));
        GroupResource { group: group.to_owned(), resource: resource.to_owned() }
    }

    pub(super) fn all_of(group: &str) -> Self {
        GroupResource { group: group.to_owned(), resource: "*".to_owned() }
    }
}

/// The encryption providers for each resource.
#[derive(Debug, Default)]
pub(super) struct Rules {
    /// The providers of each resource. The first provider encrypts, and all providers are tried for
    /// decryption.
    pub(super) providers: HashMap<GroupResource, Vec<Provider>>,
    /// The KMS providers, by name.
    pub(super) plugins: BTreeMap<String, Arc<KmsProvider>>,
}

/// A decrypted value.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DecryptedValue {
    pub(super) value: Vec<u8>,
    /// Whether the value was encrypted by a provider or key other than the first. If so, the next
    /// write encrypts the value again even if nothing changed.
    pub(super) is_stale: bool,
}

impl Rules {
    /// Returns the providers for a resource, or an empty list if no rule matches.
    fn providers_for(&self, resource: &GroupResource) -> &[Provider] {
        let group_wildcard = GroupResource::all_of(&resource.group);
        let wildcard = GroupResource::all_of("*");
        let found = [resource, &group_wildcard, &wildcard]
            .into_iter()
            .find_map(|it| self.providers.get(it));
        found.map_or(&[], Vec::as_slice)
    }

    /// Connects to the KMS plugins.
    pub(super) async fn start(&self) {
        for plugin in self.plugins.values() {
            plugin.start().await;
        }
    }

    /// Returns the combined errors of all unhealthy KMS plugins, if any.
    pub(super) fn health_error(&self) -> Option<String> {
        aggregated(self.plugins.values().filter_map(|plugin| plugin.health_error()))
    }

    /// Encrypts a value and returns the bytes to store, or `None` if the value is stored
    /// unencrypted.
    ///
    /// *Errors*: a KMS provider has no valid key.
    pub(super) fn seal(
        &self,
        resource: &GroupResource,
        value: &[u8],
        path: &str,
    ) -> Result<Option<Vec<u8>>, KmsError> {
        match self.providers_for(resource).first() {
            None | Some(Provider::Identity) => Ok(None),
            Some(Provider::Kms(kms)) => kms.seal(value, path).map(Some),
            Some(Provider::Sealing { prefix, cipher }) => {
                let mut stored = Vec::with_capacity(prefix.len() + value.len() + 64);
                stored.extend_from_slice(prefix.as_bytes());
                cipher.seal(value, path, &mut stored);
                Ok(Some(stored))
            }
        }
    }

    /// Decrypts a stored value.
    ///
    /// *Errors*: no provider can decrypt the value. The message is worded as in kube-apiserver.
    pub(super) async fn open(
        &self,
        resource: &GroupResource,
        stored: &[u8],
        path: &str,
    ) -> Result<DecryptedValue, DecryptError> {
        let (providers, mut errors) = (self.providers_for(resource), Vec::new());
        if providers.is_empty() {
            let plain = Provider::Identity.open(stored, path).await;
            return plain.ok_or(DecryptError::NoProviders)?;
        }
        for (at, provider) in providers.iter().enumerate() {
            match provider.open(stored, path).await {
                Some(Ok(opened)) => {
                    return Ok(DecryptedValue { is_stale: opened.is_stale || at != 0, ..opened });
                }
                // Keep trying, because another key may have the same name.
                Some(Err(fault)) => errors.push(fault),
                None => {}
            }
        }
        Err(if errors.is_empty() {
            DecryptError::UnknownPrefix
        } else {
            DecryptError::AllKeys(errors)
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn rules(resource: &str, providers: Vec<Provider>) -> Rules {
        Rules {
            providers: HashMap::from([(GroupResource::read(resource), providers)]),
            ..Rules::default()
        }
    }

    fn key(name: &str, byte: u8) -> Provider {
        Provider::sealing("aesgcm", name, Cipher::gcm(&[byte; 32]).expect("a key"))
    }

    #[test]
    fn first_provider_encrypts_and_any_provider_decrypts() {
        let (secrets, path) = (GroupResource::read("secrets"), "/registry/secrets/a/b");
        let old = rules("secrets", vec![key("old", 1), Provider::Identity]);
        let stored = old.seal(&secrets, b"{}", path).expect("a key").expect("sealed");
        assert!(stored.starts_with(b"k8s:enc:aesgcm:v1:old:"));
        let opened = |rules: &Rules, stored: &[u8]| {
            rules.open(&secrets, stored, path).now_or_never().expect("no call").ok()
        };
        let current = |is_stale| Some(DecryptedValue { value: b"{}".to_vec(), is_stale });
        assert_eq!(opened(&old, &stored), current(false));
        assert_eq!(opened(&old, b"{}"), current(true), "written before it was encrypted");
        let rotated = rules("secrets", vec![key("new", 2), key("old", 1)]);
        assert_eq!(opened(&rotated, &stored), current(true));
        let off = rules("secrets", vec![Provider::Identity, key("old", 1)]);
        assert_eq!(opened(&off, &stored), current(true));
        assert_eq!(off.seal(&secrets, b"{}", path), Ok(None));
    }

    #[test]
    fn decryption_without_the_right_key_fails() {
        let (secrets, path) = (GroupResource::read("secrets"), "/registry/secrets/a/b");
        let stored = rules("*.*", vec![key("a", 1)])
            .seal(&secrets, b"{}", path)
            .expect("a key")
            .expect("sealed");
        for (providers, fault) in [
            (vec![key("b", 1)], "no matching prefix found"),
            (vec![key("a", 2)], "cipher: message authentication failed"),
            (vec![Provider::Identity], "no matching prefix found"),
        ] {
            let found = rules("*.", providers)
                .open(&secrets, &stored, path)
                .now_or_never()
                .expect("no call");
            assert_eq!(found.expect_err("no key fits").to_string(), fault);
        }
        let nothing =
            Rules::default().open(&secrets, &stored, path).now_or_never().expect("no call");
        assert!(nothing.is_err(), "ciphertext must not be returned without a rule");
    }
}
