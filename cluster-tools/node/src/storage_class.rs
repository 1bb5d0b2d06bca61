//! The StorageClass whose volumes are folders on the nodes.

use std::path::Path;

use anyhow::Result;
use controllers::joining::{ClusterAdmin, ClusterApi};
use controllers::storage::folders::PROVISIONER;
use serde_json::json;

/// Creates the default StorageClass, unless a class with that name already exists.
pub async fn create_storage_class(kubeconfig: &Path) -> Result<()> {
    let annotations = json!({"storageclass.kubernetes.io/is-default-class": "true"});
    let class = json!({
        "metadata": {"name": "folders", "annotations": annotations},
        "provisioner": PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer",
    });
    let admin = ClusterAdmin::open(kubeconfig).await?;
    let path = "/apis/storage.k8s.io/v1/storageclasses";
    Ok(ClusterApi::retry(|| admin.api.create(path, &class)).await?)
}
