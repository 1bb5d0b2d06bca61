//! Protects a VolumeAttributesClass from deletion while a claim or a volume references it.
//!
//! Only the informers are consulted, because listing all claims and volumes is expensive in a large
//! cluster. A claim that is created at the moment of the deletion may therefore reference a class
//! that is gone; its provisioner reports that.

use std::sync::Arc;

use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change};
use controller_runtime::informer::lookup::Lookup;
use controller_runtime::informer::{Change, Informer, InformerKind};
use controller_runtime::queue::Queue;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::VolumeAttributesClass;

use super::cluster_scoped::Protection;

const FINALIZER: &str = "kubernetes.io/vac-protection";

/// Runs the VolumeAttributesClass protection controller until shutdown.
pub async fn run(context: Context) {
    let protection = Protection {
        controller: "volumeattributesclass-protection",
        finalizer: FINALIZER,
        objects: context.informer::<VolumeAttributesClass>(),
        queue: Queue::new(),
    };
    let claims = context.informer::<PersistentVolumeClaim>();
    let volumes = context.informer::<PersistentVolume>();
    if !all_synced!(context, protection.objects, claims, volumes) {
        return;
    }
    let users = Arc::new((by_class(&claims), by_class(&volumes)));
    queue_released_classes(&claims, &protection.queue);
    queue_released_classes(&volumes, &protection.queue);
    let is_used = move |class: &VolumeAttributesClass| {
        let name = class.metadata.name.as_deref().unwrap_or_default();
        users.0.count(name) + users.1.count(name) > 0
    };
    protection.run(context, is_used).await;
}

/// A kind whose objects reference VolumeAttributesClasses.
trait NamesClasses: InformerKind {
    /// Returns the object's current and desired classes, and the target class of a modification in
    /// progress.
    fn classes(&self) -> Vec<&str>;
}

impl NamesClasses for PersistentVolumeClaim {
    fn classes(&self) -> Vec<&str> {
        let wanted = self.spec.as_ref().and_then(|s| s.volume_attributes_class_name.as_deref());
        let status = self.status.as_ref();
        let present = status.and_then(|s| s.current_volume_attributes_class_name.as_deref());
        let next = status
            .and_then(|s| s.modify_volume_status.as_ref())
            .and_then(|m| m.target_volume_attributes_class_name.as_deref());
        [wanted, present, next].into_iter().flatten().filter(|name| !name.is_empty()).collect()
    }
}

impl NamesClasses for PersistentVolume {
    fn classes(&self) -> Vec<&str> {
        let named = self.spec.as_ref().and_then(|s| s.volume_attributes_class_name.as_deref());
        named.into_iter().filter(|name| !name.is_empty()).collect()
    }
}

fn by_class<K: NamesClasses>(informer: &Informer<K>) -> Lookup<K> {
    Lookup::new(informer, |object| object.classes().into_iter().map(str::to_owned).collect())
}

/// Queues a class when an object stops referencing it.
fn queue_released_classes<K: NamesClasses>(informer: &Informer<K>, queue: &Queue<String>) {
    on_change(informer, &Arc::new(queue.clone()), |queue, change| {
        let left = match change {
            Change::Added(_) => return,
            Change::Deleted(object) => object.classes(),
            Change::Updated { old, new } => {
                let now = new.classes();
                old.classes().into_iter().filter(|name| !now.contains(name)).collect()
            }
        };
        left.into_iter().for_each(|name| queue.add(name.to_owned()));
    });
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn claim_references_its_desired_current_and_target_classes() {
        let claim = json!({
            "metadata": {"name": "c"},
            "spec": {"volumeAttributesClassName": "wanted"},
            "status": {
                "currentVolumeAttributesClassName": "present",
                "modifyVolumeStatus": {"status": "InProgress",
                    "targetVolumeAttributesClassName": "next"},
            },
        });
        let claim: PersistentVolumeClaim = serde_json::from_value(claim).expect("a claim");
        assert_eq!(claim.classes(), ["wanted", "present", "next"]);
        let none = json!({"metadata": {"name": "c"}, "spec": {"volumeAttributesClassName": ""}});
        let none: PersistentVolumeClaim = serde_json::from_value(none).expect("a claim");
        assert!(none.classes().is_empty());
    }
}
