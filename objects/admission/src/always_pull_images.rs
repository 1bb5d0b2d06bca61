//! The AlwaysPullImages admission plugin: makes nodes pull every image of a pod, so that a pod
//! cannot use a private image that the node has cached for another pod.

use std::collections::HashSet;

use api_base::status::{FieldErrors, FieldPath, Status, aggregated};
use api_base::validation::edit::{self, set};
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use schema::Value;

const ALWAYS: &str = "Always";
const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

/// The AlwaysPullImages admission plugin.
#[derive(Debug)]
pub(super) struct AlwaysPullImages;

#[async_trait]
#[outline::bodies]
impl Plugin for AlwaysPullImages {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, _: Phase) -> bool {
        request.writes("", "pods")
    }

    async fn mutate(
        &self,
        _cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        pod: &mut Value,
    ) -> Result<(), Status> {
        if !has_new_image(request, pod) {
            return Ok(());
        }
        edit::with(pod, "spec", |spec| {
            for list in CONTAINER_LISTS {
                edit::each(spec, list, |container| set(container, "imagePullPolicy", ALWAYS));
            }
            edit::each(spec, "volumes", |volume| {
                edit::with(volume, "image", |image| set(image, "pullPolicy", ALWAYS));
            });
        });
        Ok(())
    }

    async fn validate(
        &self,
        _cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        pod: &Value,
    ) -> Result<(), Status> {
        if !has_new_image(request, pod) {
            return Ok(());
        }
        let mut errors = FieldErrors::new();
        let mut check = |path: FieldPath, policy: &Value| {
            if policy != ALWAYS {
                errors.not_supported(&path, policy.as_str().unwrap_or_default(), &[ALWAYS]);
            }
        };
        let spec = FieldPath::new("spec");
        for list in CONTAINER_LISTS {
            for (index, container) in entries(pod, list).enumerate() {
                let path = spec.child(list).index(index).child("imagePullPolicy");
                check(path, &container["imagePullPolicy"]);
            }
        }
        for (index, volume) in entries(pod, "volumes").enumerate() {
            if let Some(image) = volume.get("image") {
                let path = spec.child("volumes").index(index).child("image").child("pullPolicy");
                check(path, &image["pullPolicy"]);
            }
        }
        // Compat: kube-apiserver joins the 403 errors into one error without a status code.
        let messages = errors.iter().map(|error| request.forbidden(pod, error).to_string());
        aggregated(messages).map_or(Ok(()), |message| Err(Status::unknown(message)))
    }
}

fn entries<'a>(pod: &'a Value, list: &str) -> std::slice::Iter<'a, Value> {
    pod["spec"][list].as_array().map_or(&[][..], Vec::as_slice).iter()
}

/// Returns whether the pod is new, or has a container image that it did not have before. Other
/// updates are left alone, because the pull policy of an older pod cannot be changed.
fn has_new_image(request: &AdmissionAttributes<'_>, pod: &Value) -> bool {
    fn images(pod: &Value) -> HashSet<Option<&str>> {
        let containers = CONTAINER_LISTS.into_iter().flat_map(|list| entries(pod, list));
        containers.map(|container| container["image"].as_str()).collect()
    }
    request.old.is_none_or(|old| !images(pod).is_subset(&images(old)))
}
