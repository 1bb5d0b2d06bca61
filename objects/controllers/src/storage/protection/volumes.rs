//! Protects a PersistentVolume from deletion while it is bound to a claim.

use controller_runtime::context::Context;
use controller_runtime::controller::all_synced;
use controller_runtime::queue::Queue;
use k8s_openapi::api::core::v1::PersistentVolume;

use super::cluster_scoped::Protection;

const FINALIZER: &str = "kubernetes.io/pv-protection";

/// Runs the volume protection controller until shutdown.
pub async fn run(context: Context) {
    let protection = Protection {
        controller: "persistentvolume-protection",
        finalizer: FINALIZER,
        objects: context.informer::<PersistentVolume>(),
        queue: Queue::new(),
    };
    if all_synced!(context, protection.objects) {
        protection.run(context, is_bound).await;
    }
}

/// Returns whether the volume's phase, which the volume binder writes, is `Bound`.
fn is_bound(volume: &PersistentVolume) -> bool {
    let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
    phase == Some("Bound")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_volume_is_used_as_long_as_it_is_bound() {
        let phases = [("Bound", true), ("Released", false), ("Available", false), ("", false)];
        for (phase, expected) in phases {
            let volume = json!({"metadata": {"name": "v"}, "status": {"phase": phase}});
            let volume = serde_json::from_value(volume).expect("a volume");
            assert_eq!(is_bound(&volume), expected, "{phase}");
        }
        assert!(!is_bound(&PersistentVolume::default()));
    }
}
