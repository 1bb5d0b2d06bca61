//! The reclaim policy `Recycle`: a pod empties the volume, which is then available again.
//!
//! Invariants: the recycler pod is created only after the server has confirmed that the volume is
//! still released. The volume is freed only by the success of a pod that was created for this
//! release.

use controller_runtime::api::Api;
use controller_runtime::api::requests::{create, delete};
use controller_runtime::error::{Error, message_of};
use controller_runtime::informer::Change;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::pods;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use kube::ResourceExt;
use serde_json::json;

use super::VolumeBinder;
use crate::storage::VolumeSettings;
use crate::storage::fields::VolumeFields;

const POD_PREFIX: &str = "recycler-for-";
const FAILED: &str = "VolumeFailedRecycle";
/// The annotation on a recycler pod with the UID of the claim whose data the pod removes.
const FORMER_CLAIM: &str = "engram/recycled-claim";
/// The recycler image. Compat: kube-controller-manager uses the same image, so air-gapped clusters
/// have mirrored it.
const IMAGE: &str = "registry.k8s.io/build-image/debian-base:bookworm-v1.0.6";

impl VolumeBinder {
    pub(super) fn recycler_changed(&self, change: &Change<Pod>) {
        if let Change::Updated { old, new } = change
            && pods::is_finished(new)
            && !pods::is_finished(old)
            && let Some(volume) = new.name_any().strip_prefix(POD_PREFIX)
        {
            self.volume_queue.add(ObjectKey::new("", volume));
        }
    }

    pub(super) async fn recycle(&self, volume: &PersistentVolume) -> Result<(), Error> {
        let claim = volume.claim_key().unwrap_or_default();
        let users = self.users_of(&claim);
        // If a new claim has the same name, the pods refer to the new claim and do not block
        // recycling.
        if !users.is_empty() && self.claims.get(&claim).is_none() {
            let names: Vec<_> = users.iter().map(|pod| ObjectKey::of(&**pod).to_string()).collect();
            self.recorder.normal(
                volume,
                FAILED,
                format!("Volume is used by pods: {}", names.join(",")),
            );
            return Ok(());
        }
        let Some(wanted) = recycler_pod(volume, &self.settings) else {
            return self
                .fail(volume, FAILED, "No recycler plugin found for the volume!".into())
                .await;
        };
        let api = Api::<Pod>::namespaced(self.client.clone(), "default");
        let Some(pod) = api.get_opt(&wanted.name_any()).await? else {
            return self.start_recycler(volume, &wanted).await;
        };
        if pod.annotations().get(FORMER_CLAIM).map(String::as_str) != volume.claim_uid() {
            return Ok(delete(&self.client, &pod).await?);
        }
        if !pods::is_finished(&pod) {
            return Ok(());
        }
        delete(&self.client, &pod).await?;
        if pods::phase(&pod) == "Succeeded" {
            self.unbind(volume).await?;
            self.recorder.normal(volume, "VolumeRecycled", "Volume recycled");
            return Ok(());
        }
        let detail = pod.status.and_then(|status| status.message);
        let detail = detail.as_deref().unwrap_or("pod failed, pod.Status.Message unknown");
        self.fail(volume, FAILED, format!("Recycle failed: failed to recycle volume: {detail}"))
            .await
    }

    async fn start_recycler(&self, volume: &PersistentVolume, pod: &Pod) -> Result<(), Error> {
        let api = Api::<PersistentVolume>::all(self.client.clone());
        let live = api.get_opt(&volume.name_any()).await?;
        if live.and_then(|live| live.resource_version()) != volume.resource_version() {
            return Err(Error::Behind(volume.name_any()));
        }
        let Err(error) = create(&self.client, pod).await else { return Ok(()) };
        let detail = message_of(&error);
        let message = format!("Recycle failed: unexpected error creating recycler pod:  {detail}");
        self.fail(volume, FAILED, message).await
    }
}

/// Builds the recycler pod for a volume. Returns `None` for volume types that cannot be recycled.
fn recycler_pod(volume: &PersistentVolume, settings: &VolumeSettings) -> Option<Pod> {
    let spec = volume.spec.as_ref()?;
    let (kind, source, timeout) = match (&spec.host_path, &spec.nfs) {
        (Some(host), _) => ("hostPath", json!({"path": host.path}), settings.host_path_recycling),
        (_, Some(nfs)) => {
            ("nfs", json!({"server": nfs.server, "path": nfs.path}), settings.nfs_recycling)
        }
        _ => return None,
    };
    let gib = (volume.size().amount().thousandths() / 1000) >> 30;
    let seconds = gib.saturating_mul(timeout.seconds_per_gib.into());
    let seconds = i32::try_from(seconds.max(timeout.seconds_min.into())).unwrap_or(i32::MAX);
    let pod = json!({
        "metadata": {
            "name": format!("{POD_PREFIX}{}", volume.name_any()),
            "namespace": "default",
            "annotations": {FORMER_CLAIM: volume.claim_uid()},
        },
        "spec": {
            "activeDeadlineSeconds": seconds,
            "restartPolicy": "Never",
            "volumes": [{"name": "vol", kind: source}],
            "containers": [{
                "name": "pv-recycler",
                "image": IMAGE,
                "command": ["find", "/scrub", "-mindepth", "1", "-delete"],
                "volumeMounts": [{"name": "vol", "mountPath": "/scrub"}],
            }],
        },
    });
    // Parse from text, because deserializing a pod from a `Value` would add a second pod parser to
    // the binary.
    serde_json::from_str(&pod.to_string()).ok()
}
