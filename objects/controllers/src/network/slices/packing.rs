//! Distributes endpoints over slices so that as few slices as possible change, because every node
//! receives each change.
//!
//! Invariant: an endpoint stays in its slice for as long as its ports are unchanged.
//!
//! Must not know: the API.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};

/// Endpoints with the same IP family and ports, which may share a slice. A group without endpoints
/// gets one empty slice.
#[derive(Debug, Clone)]
pub(crate) struct EndpointGroup {
    pub(crate) family: String,
    pub(crate) ports: Vec<EndpointPort>,
    pub(crate) endpoints: Vec<Endpoint>,
}

impl EndpointGroup {
    fn fits(&self, slice: &EndpointSlice) -> bool {
        let ports = slice.ports.as_deref().unwrap_or_default();
        slice.address_type == self.family
            && ports.len() == self.ports.len()
            && ports.first().is_none_or(|port| self.ports.contains(port))
            && (ports == self.ports || port_set(ports) == port_set(&self.ports))
    }
}

/// The planned content of one slice.
#[derive(Debug)]
pub(super) struct SlicePlan {
    /// The existing slice to update, or `None` if a slice must be created.
    pub(super) old: Option<Arc<EndpointSlice>>,
    pub(super) content: EndpointGroup,
}

impl SlicePlan {
    pub(super) fn is_unchanged(&self) -> bool {
        self.old.as_ref().is_some_and(|old| {
            self.content.fits(old)
                && old.endpoints.as_deref().unwrap_or_default() == self.content.endpoints
        })
    }
}

/// Plans the slices for these groups. The existing slices that are reused are removed from `spare`,
/// and the caller must delete the rest.
pub(super) fn pack(
    groups: Vec<EndpointGroup>,
    spare: &mut Vec<Arc<EndpointSlice>>,
    size_max: usize,
) -> Vec<SlicePlan> {
    let mut plans: Vec<_> =
        groups.into_iter().flat_map(|group| pack_group(group, spare, size_max)).collect();
    // Reuse spare slices, because one update is cheaper than a deletion plus a creation. The
    // address family is immutable, so it must match.
    for plan in plans.iter_mut().filter(|plan| plan.old.is_none()) {
        let found = spare.iter().position(|slice| slice.address_type == plan.content.family);
        plan.old = found.map(|at| spare.remove(at));
    }
    plans
}

fn pack_group(
    mut group: EndpointGroup,
    spare: &mut Vec<Arc<EndpointSlice>>,
    size_max: usize,
) -> Vec<SlicePlan> {
    let mut unplaced: BTreeMap<_, _> =
        group.endpoints.drain(..).map(|it| (identity(&it), it)).collect();
    let plan =
        |old, endpoints| SlicePlan { old, content: EndpointGroup { endpoints, ..group.clone() } };
    let mut plans = Vec::new();
    spare.retain(|slice| {
        let listed = slice.endpoints.iter().filter(|_| group.fits(slice)).flatten();
        let staying: Vec<_> = listed.filter_map(|old| unplaced.remove(&identity(old))).collect();
        let is_spare = staying.is_empty();
        if !is_spare {
            plans.push(plan(Some(slice.clone()), staying));
        }
        is_spare
    });
    let mut new = unplaced.into_values();
    let free_capacity = |plan: &SlicePlan| size_max.saturating_sub(plan.content.endpoints.len());
    plans.sort_by_key(|plan| Reverse(plan.content.endpoints.len()));
    for changed in plans.iter_mut().filter(|plan| !plan.is_unchanged()) {
        let count = free_capacity(changed);
        changed.content.endpoints.extend(new.by_ref().take(count));
    }
    while new.len() > 0 || plans.is_empty() {
        match plans.iter_mut().find(|plan| free_capacity(plan) >= new.len()) {
            Some(target) => target.content.endpoints.extend(new.by_ref()),
            None => plans.push(plan(None, new.by_ref().take(size_max.max(1)).collect())),
        }
    }
    plans
}

/// Returns the key that identifies an endpoint: its address and pod name. The address alone is not
/// unique, because host network pods share it.
fn identity(endpoint: &Endpoint) -> (Option<String>, Option<String>) {
    let pod = endpoint.target_ref.as_ref().and_then(|target| target.name.clone());
    (endpoint.addresses.first().cloned(), pod)
}

fn port_set(ports: &[EndpointPort]) -> impl PartialEq {
    BTreeSet::from_iter(ports.iter().map(|it| (&it.name, it.port, &it.protocol, &it.app_protocol)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Packs these endpoints into `slices` and returns how many slices were written or deleted.
    fn writes(slices: &mut Vec<Arc<EndpointSlice>>, numbers: impl Iterator<Item = u32>) -> usize {
        let endpoint =
            |number| Endpoint { addresses: vec![format!("{number:04}")], ..Endpoint::default() };
        let endpoints: Vec<_> = numbers.map(endpoint).collect();
        let group = EndpointGroup {
            family: String::new(),
            ports: Vec::new(),
            endpoints: endpoints.clone(),
        };
        let plans = pack(vec![group], slices, 100);
        let count = slices.len() + plans.iter().filter(|plan| !plan.is_unchanged()).count();
        let lists: Vec<_> = plans.into_iter().map(|plan| plan.content.endpoints).collect();
        assert!(lists.iter().all(|list| list.len() <= 100));
        let mut listed = lists.concat();
        listed.sort_by_key(identity);
        assert_eq!(listed, endpoints);
        let slice =
            |list| Arc::new(EndpointSlice { endpoints: Some(list), ..EndpointSlice::default() });
        *slices = lists.into_iter().map(slice).collect();
        count
    }

    #[test]
    fn changing_one_of_a_thousand_endpoints_rewrites_only_one_slice() {
        let mut slices = Vec::new();
        assert_eq!(writes(&mut slices, 0..1000), 10);
        assert_eq!(writes(&mut slices, 0..1000), 0);
        assert_eq!(writes(&mut slices, 1..1000), 1, "the oldest is removed");
        assert_eq!(writes(&mut slices, 1..1001), 1, "a new one fills the gap");
        assert_eq!(writes(&mut slices, (1..1002).filter(|it| *it != 500)), 1, "one is replaced");
        assert_eq!(slices.len(), 10);
    }

    #[test]
    fn empty_slice_of_a_service_is_kept_and_reused() {
        let mut slices = Vec::new();
        for (count, written) in [(0, 1), (0, 0), (3, 1), (0, 1)] {
            assert_eq!((writes(&mut slices, 0..count), slices.len()), (written, 1));
        }
    }
}
