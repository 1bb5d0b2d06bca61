//! The `kms` provider: a key management service holds the key, and the server reaches that service
//! through a plugin.
//!
//! The server generates a random seed, has the plugin encrypt it, and derives a key for each value
//! from the seed. The encrypted seed is stored with the value. When the plugin reports a new key
//! ID, the server generates a new seed.
//!
//! Invariants: a write never calls the plugin, and reads call the plugin once per distinct seed.

mod client;
mod envelope;
mod error;
pub(super) mod settings;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use self::client::{KmsClient, WrappedSecret};
use self::envelope::{SEED_BYTES, SealedValue};
pub(super) use self::error::KmsError;
use self::error::RpcError;
use super::rules::DecryptedValue;

/// The interval between status checks of a healthy plugin.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// The delay before a plugin is called again after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The time for which a seed may be used for writes after the plugin last confirmed its key.
/// Compat: the same value as in kube-apiserver.
const SEED_LIFETIME: Duration = Duration::from_secs(180);
/// The maximum number of cached decrypted secrets. Every server start and every key rotation
/// creates a new secret.
const SECRETS_MAX: usize = 4096;

/// A KMS plugin, with a cache of the secrets that the plugin has decrypted.
pub(super) struct KmsProvider {
    name: String,
    /// The prefix of the values that this provider stores.
    pub(super) prefix: String,
    client: KmsClient,
    /// The seed for writes, and its expiry time.
    seed: Mutex<Option<(Arc<WriteSeed>, Instant)>>,
    secrets: Mutex<HashMap<WrappedSecret, Arc<Decryption>>>,
    fault: Mutex<Option<KmsError>>,
}

struct WriteSeed {
    plain: [u8; SEED_BYTES],
    wrapped: WrappedSecret,
}

/// A decrypted secret, or the time and reason of a failed decryption. Concurrent readers share one
/// call to the plugin.
type Decryption = OnceCell<Result<Vec<u8>, (Instant, RpcError)>>;

impl std::fmt::Debug for KmsProvider {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KmsProvider").field("name", &self.name).finish_non_exhaustive()
    }
}

impl KmsProvider {
    fn new(name: &str, client: KmsClient) -> Self {
        Self {
            name: name.to_owned(),
            prefix: format!("k8s:enc:kms:v2:{name}:"),
            client,
            seed: Mutex::default(),
            secrets: Mutex::default(),
            fault: Mutex::default(),
        }
    }

    /// Checks the plugin's status immediately, and then periodically until the provider is dropped.
    pub(super) async fn start(self: &Arc<Self>) {
        let mut delay = self.probe().await;
        let provider = Arc::downgrade(self);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(delay).await;
                let Some(provider) = provider.upgrade() else { return };
                delay = provider.probe().await;
            }
        });
    }

    /// Returns an error message if the plugin is not healthy.
    pub(super) fn health_error(&self) -> Option<String> {
        let reason = self.fault.lock().clone()?;
        Some(format!("kmsv2 Provider {} is not healthy, error: {reason}", self.name))
    }

    /// Checks the plugin's status and returns the delay until the next check.
    async fn probe(&self) -> Duration {
        let fault = self.renew_seed().await.err();
        let before = std::mem::replace(&mut *self.fault.lock(), fault.clone());
        let Some(error) = fault else { return PROBE_INTERVAL };
        if before.as_ref() != Some(&error) {
            tracing::error!(
                provider = self.name,
                error = error.to_string(),
                "a KMS plugin is not healthy"
            );
        }
        RETRY_INTERVAL
    }

    async fn renew_seed(&self) -> Result<(), KmsError> {
        let status = self.client.status().await.map_err(KmsError::Status)?;
        if !["v2", "v2beta1"].contains(&status.version.as_str()) {
            return Err(KmsError::Version(status.version));
        }
        let known = self.seed.lock().clone();
        let seed = match known {
            Some((seed, _)) if seed.wrapped.key_id == status.key_id => seed,
            _ => Arc::new(self.new_seed(&status.key_id).await?),
        };
        *self.seed.lock() = Some((seed, Instant::now() + SEED_LIFETIME));
        match status.healthz.as_str() {
            "ok" => Ok(()),
            other => Err(KmsError::Unhealthy(other.to_owned())),
        }
    }

    async fn new_seed(&self, key_id: &str) -> Result<WriteSeed, KmsError> {
        let plain: [u8; SEED_BYTES] = rand::random();
        let wrapped = self.client.encrypt(&plain).await.map_err(KmsError::Encrypt)?;
        envelope::check(&wrapped)?;
        if wrapped.key_id != key_id {
            return Err(KmsError::OtherKey);
        }
        self.secrets.lock().insert(wrapped.clone(), Arc::new(OnceCell::from(Ok(plain.to_vec()))));
        Ok(WriteSeed { plain, wrapped })
    }

    /// Encrypts a value and returns the bytes to store. *Errors*: the plugin has not confirmed its
    /// key recently.
    pub(super) fn seal(&self, value: &[u8], path: &str) -> Result<Vec<u8>, KmsError> {
        let seed = self.seed.lock().clone().filter(|(_, expiry)| Instant::now() < *expiry);
        let Some((seed, _)) = seed else {
            let health = self.health_error().unwrap_or_default();
            return Err(KmsError::NoKey { provider: self.name.clone(), health });
        };
        Ok([self.prefix.as_bytes(), &envelope::seal(&seed.plain, &seed.wrapped, value, path)]
            .concat())
    }

    /// Decrypts the bytes that follow the provider's prefix. The value is stale if the plugin has
    /// since switched to another key.
    pub(super) async fn open(&self, stored: &[u8], path: &str) -> Result<DecryptedValue, KmsError> {
        let sealed = SealedValue::read(stored)?;
        let decryption = self.decryption(&sealed.wrapped);
        let decrypt = || async {
            self.client
                .decrypt(sealed.wrapped.clone())
                .await
                .map_err(|reason| (Instant::now(), reason))
        };
        let secret = decryption.get_or_init(decrypt).await.as_ref();
        let secret = secret.map_err(|(_, error)| KmsError::Decrypt(error.clone()))?;
        let seed = self.seed.lock().clone();
        let is_current = seed.is_some_and(|(it, _)| it.wrapped.key_id == sealed.wrapped.key_id);
        Ok(DecryptedValue {
            value: sealed.open(secret, path)?,
            is_stale: !(is_current && sealed.has_seed),
        })
    }

    fn decryption(&self, wrapped: &WrappedSecret) -> Arc<Decryption> {
        let mut secrets = self.secrets.lock();
        if let Some(known) = secrets.get(wrapped)
            && !matches!(known.get(), Some(Err((at, _))) if at.elapsed() > RETRY_INTERVAL)
        {
            return Arc::clone(known);
        }
        if secrets.len() >= SECRETS_MAX {
            secrets.clear();
        }
        let new = Arc::<Decryption>::default();
        secrets.insert(wrapped.clone(), Arc::clone(&new));
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unresponsive_plugin_is_unhealthy_and_its_seed_expires() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("kms").display().to_string();
        let _silent = tokio::net::UnixListener::bind(&path).expect("a socket");
        let provider = KmsProvider::new("a", KmsClient::new(&path, Duration::from_secs(3)));
        assert!(provider.seal(b"{}", "/a").is_err(), "there is no seed yet");
        let seed = WriteSeed { plain: [1; SEED_BYTES], wrapped: WrappedSecret::default() };
        *provider.seed.lock() = Some((Arc::new(seed), Instant::now() + SEED_LIFETIME));
        provider.probe().await;
        assert!(provider.health_error().is_some() && provider.seal(b"{}", "/a").is_ok());
        tokio::time::advance(SEED_LIFETIME).await;
        assert!(provider.seal(b"{}", "/a").is_err());
    }
}
