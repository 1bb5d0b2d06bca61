//! Finds the pods that a selector matches through its rarest label, without scanning the whole
//! namespace.

use std::sync::Arc;

use controller_runtime::informer::Informer;
use controller_runtime::informer::lookup::Lookup;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use values::selector::LabelSelector;

/// An index of all pods by each of their labels.
pub(crate) struct PodsByLabel {
    pods: Informer<Pod>,
    lookup: Lookup<Pod>,
}

impl PodsByLabel {
    pub(crate) fn new(pods: &Informer<Pod>) -> Self {
        let lookup = Lookup::new(pods, |pod| {
            let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
            pod.labels().iter().map(|(key, value)| entry(namespace, key, value)).collect()
        });
        Self { pods: pods.clone(), lookup }
    }

    /// Returns the selected pods, ordered by name. The namespace is scanned only if the selector
    /// requires no specific label value.
    pub(crate) fn select(&self, namespace: &str, selector: &LabelSelector) -> Vec<Arc<Pod>> {
        // Keep the requirements with the operators `=`, `==` and `in`, which are those that match
        // their own listed values.
        let demands = selector.requirements().iter().filter(|it| {
            it.values().first().is_some_and(|value| it.operator().holds(Some(value), it.values()))
        });
        let rarest = demands
            .map(|it| {
                Vec::from_iter(it.values().iter().map(|value| entry(namespace, it.key(), value)))
            })
            .min_by_key(|entries| entries.iter().map(|it| self.lookup.count(it)).sum::<usize>());
        let mut pods = match rarest {
            Some(entries) => entries.iter().flat_map(|it| self.lookup.get(it)).collect(),
            None => self.pods.in_namespace(namespace),
        };
        pods.retain(|pod| selector.matches(pod.labels()));
        pods.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
        pods.dedup_by(|a, b| a.metadata.name == b.metadata.name);
        pods
    }
}

fn entry(namespace: &str, key: &str, value: &str) -> String {
    format!("{namespace}/{key}={value}")
}
