//! Sets up encryption at rest, by mapping each resource to its key prefix in the store.

use std::sync::Arc;

use api_storage::encryption::{EncryptedStorage, EncryptionConfiguration, StoreFolder};
use api_storage::storage::Storage;
use registry::Catalogue;
use resources::KINDS;
use schema::types::Schema;

use crate::rest::HealthCheck;

/// Wraps a storage so that its objects are encrypted as configured. `prefix` is the prefix of its
/// keys in the store.
#[must_use]
pub fn encrypted(
    storage: Arc<dyn Storage>,
    prefix: &str,
    configuration: EncryptionConfiguration,
) -> EncryptedStorage {
    EncryptedStorage::new(storage, prefix, list_store_folders(), configuration)
}

/// Returns the key prefix of each built-in resource.
#[must_use]
pub fn list_store_folders() -> Vec<StoreFolder> {
    let catalogue = Catalogue::built_in(Schema::builtin(), KINDS);
    let catalogue = catalogue.expect("built-in paths are unique");
    let folders = catalogue.resources().iter().map(|resource| StoreFolder {
        folder: resource.folder.clone(),
        group: resource.stored.0.to_string(),
        resource: resource.plural().to_owned(),
    });
    folders.collect()
}

/// A server whose KMS plugin fails is not ready. Restarting it would not help, so it stays live.
impl HealthCheck for EncryptedStorage {
    fn name(&self) -> &'static str {
        "kms-providers"
    }

    fn fault(&self) -> Option<String> {
        self.plugin_health_error()
    }

    fn is_vital(&self) -> bool {
        false
    }
}
