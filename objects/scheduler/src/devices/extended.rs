//! Builds the ResourceClaim for a pod that requests devices as extended resources
//! (`example.com/gpu: 1`).
//!
//! An init container finishes before the later containers start, so it borrows their devices. All
//! init containers share one additional request for the devices that they still lack.

use controller_runtime::objects::claims;
use k8s_openapi::api::core::v1::{Container, ContainerExtendedResourceRequest, Pod, PodSpec};
use k8s_openapi::api::resource::v1::{
    DeviceClaim, DeviceRequest, ExactDeviceRequest, ResourceClaim, ResourceClaimSpec,
};
use kube::ResourceExt;

use crate::quantity::units;

/// The annotation that marks a claim created for extended resources.
pub(crate) const ANNOTATION: &str = "resource.kubernetes.io/extended-resource-claim";
/// The characters that the API server uses in generated names.
const NAME_LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
const NAME_PREFIX_BYTES_MAX: usize = 58;

/// One container's request for one extended resource.
struct ContainerNeed<'a> {
    container: &'a str,
    request: String,
    count: i64,
    keeps_running: bool,
}

/// Builds the claim and the mapping from containers to the claim's requests. `resources` holds
/// pairs of an extended resource name and its device class.
pub(crate) fn claim_for(
    pod: &Pod,
    resources: &[(&str, &str)],
) -> (ResourceClaim, Vec<ContainerExtendedResourceRequest>) {
    let (mut requests, mut mappings) = (Vec::new(), Vec::new());
    for (resource, class) in resources {
        let needs = pod.spec.as_ref().map(|spec| needs_of(spec, resource)).unwrap_or_default();
        let mut map = |user: &ContainerNeed<'_>, owner: &ContainerNeed<'_>| {
            mappings.push(ContainerExtendedResourceRequest {
                container_name: user.container.to_owned(),
                request_name: owner.request.clone(),
                resource_name: (*resource).to_owned(),
            });
        };
        for need in needs.iter().filter(|need| need.keeps_running) {
            requests.push(request(need, class, need.count));
            map(need, need);
        }
        let inits = needs.iter().enumerate().filter(|(_, need)| !need.keeps_running);
        let loans: Vec<_> = inits.map(|(at, need)| (need, borrow(need, &needs[at..]))).collect();
        let lacks = loans.iter().map(|(need, (_, lack))| (*need, *lack));
        let largest = lacks.filter(|(_, lack)| *lack > 0).min_by_key(|(_, lack)| -lack);
        requests.extend(largest.map(|(need, lack)| request(need, class, lack)));
        for (need, (mut lenders, lack)) in loans {
            lenders.extend(largest.filter(|_| lack > 0).map(|(owner, _)| owner));
            lenders.into_iter().for_each(|lender| map(need, lender));
        }
    }
    requests.sort_by(|one, other| one.name.cmp(&other.name));
    let prefix = format!("{}-extended-resources-", pod.name_any());
    // Generate the name here, because the scheduler reserves the devices under that name before the
    // claim is created.
    let suffix = (0..5).map(|_| char::from(NAME_LETTERS[rand::random_range(..NAME_LETTERS.len())]));
    let name = prefix.chars().take(NAME_PREFIX_BYTES_MAX).chain(suffix).collect();
    let mut metadata = claims::owned_by(pod, prefix);
    metadata.name = Some(name);
    metadata.annotations = Some([(ANNOTATION.to_owned(), "true".to_owned())].into());
    let devices = Some(DeviceClaim { requests: Some(requests), ..DeviceClaim::default() });
    (ResourceClaim { metadata, spec: Some(ResourceClaimSpec { devices }), status: None }, mappings)
}

fn needs_of<'a>(spec: &'a PodSpec, resource: &str) -> Vec<ContainerNeed<'a>> {
    let inits = spec.init_containers.as_deref().unwrap_or_default();
    let need = |(at, container): (usize, &'a Container)| {
        let requests = container.resources.as_ref()?.requests.as_ref()?;
        let position = requests.keys().position(|name| name == resource)?;
        Some(ContainerNeed {
            container: &container.name,
            request: format!("container-{at}-request-{position}"),
            count: units(requests.get(resource)?).try_into().unwrap_or(i64::MAX),
            keeps_running: at >= inits.len()
                || container.restart_policy.as_deref() == Some("Always"),
        })
    };
    let needs = inits.iter().chain(&spec.containers).enumerate().filter_map(need);
    needs.filter(|need| need.count > 0).collect()
}

/// Returns the later containers from which an init container borrows devices, and how many devices
/// it still lacks.
fn borrow<'a>(
    need: &ContainerNeed<'_>,
    later: &'a [ContainerNeed<'a>],
) -> (Vec<&'a ContainerNeed<'a>>, i64) {
    let (mut lenders, mut lack) = (Vec::new(), need.count);
    for lender in later.iter().filter(|later| later.keeps_running) {
        if lack > 0 {
            lenders.push(lender);
            lack -= lender.count;
        }
    }
    (lenders, lack)
}

fn request(need: &ContainerNeed<'_>, class: &str, count: i64) -> DeviceRequest {
    let exactly = ExactDeviceRequest {
        device_class_name: class.to_owned(),
        allocation_mode: Some("ExactCount".to_owned()),
        count: Some(count),
        ..ExactDeviceRequest::default()
    };
    DeviceRequest { name: need.request.clone(), exactly: Some(exactly), first_available: None }
}
