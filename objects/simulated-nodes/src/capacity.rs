//! The resources that pods request from a node, and the node's free capacity.

use std::collections::BTreeMap;

use controller_runtime::objects::pods::{container_statuses, is_finished};
use k8s_openapi::api::core::v1::{Node, Pod, PodSpec};
use serde_json::json;
use values::usage::{Amounts, ResourceSide, resources_of_spec};

/// Amounts by the names of resources. *Units*: thousandths.
#[derive(Debug, Clone, Default)]
pub(super) struct NodeResources(BTreeMap<String, i128>);

impl NodeResources {
    /// Returns the capacity that remains free on a node with these pods.
    pub(super) fn free<'a>(node: &Node, pods: impl IntoIterator<Item = &'a Pod>) -> Self {
        let allocatable = json!(node.status.as_ref().map(|status| &status.allocatable));
        let mut free = Self::from_amounts(&Amounts::from_json(&allocatable));
        pods.into_iter()
            .filter(|pod| !is_finished(pod))
            .for_each(|pod| free.take(&Self::granted(pod)));
        free
    }

    /// Returns the resources that a pod with this spec requests.
    pub(super) fn requested(spec: Option<&PodSpec>) -> Self {
        let pod = json!({ "spec": spec });
        let mut requests = resources_of_spec(&pod, ResourceSide::Requests);
        requests.add(&Amounts::from_json(&pod["spec"]["overhead"]));
        requests.set("pods", 1.into());
        Self::from_amounts(&requests)
    }

    /// Returns the resources granted to a pod, which differ from its requests while a resize is
    /// pending.
    pub(super) fn granted(pod: &Pod) -> Self {
        let (mut spec, statuses) = (pod.spec.clone().unwrap_or_default(), container_statuses(pod));
        for container in spec.init_containers.iter_mut().flatten().chain(&mut spec.containers) {
            let granted = statuses.get(container.name.as_str()).and_then(|it| it.resources.clone());
            container.resources = granted.or(container.resources.take());
        }
        spec.resources = pod.status.as_ref().and_then(|it| it.resources.clone()).or(spec.resources);
        Self::requested(Some(&spec))
    }

    pub(super) fn get(&self, name: &str) -> i128 {
        self.0.get(name).copied().unwrap_or(0)
    }

    pub(super) fn can_fit(&self, requested: &Self) -> bool {
        requested.0.iter().all(|(name, amount)| *amount <= self.get(name).max(0))
    }

    pub(super) fn take(&mut self, requested: &Self) {
        for (name, free) in &mut self.0 {
            *free = free.saturating_sub(requested.get(name));
        }
    }

    fn from_amounts(amounts: &Amounts) -> Self {
        Self(
            amounts.iter().map(|(name, it)| (name.to_owned(), it.amount().thousandths())).collect(),
        )
    }
}
