//! Builds the pods of a DaemonSet, and decides which nodes they fit.

use controller_runtime::objects::node_selector::selects_node;
use controller_runtime::objects::ownership::controller_reference;
use controller_runtime::objects::pods;
use controller_runtime::objects::tolerations::tolerates;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{
    Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Pod, PodSpec, Taint, Toleration,
};
use kube::ResourceExt;

use crate::apps::history::REVISION_LABEL;
use crate::apps::workload::label;

/// The API server counts the changes of the template in this annotation.
const GENERATION_ANNOTATION: &str = "deprecated.daemonset.template.generation";
const GENERATION_LABEL: &str = "pod-template-generation";
const NAME_FIELD: &str = "metadata.name";

/// The taints under `node.kubernetes.io/` that every daemon pod tolerates.
const TOLERATED_TAINTS: [(&str, &str); 6] = [
    ("not-ready", "NoExecute"),
    ("unreachable", "NoExecute"),
    ("disk-pressure", "NoSchedule"),
    ("memory-pressure", "NoSchedule"),
    ("pid-pressure", "NoSchedule"),
    ("unschedulable", "NoSchedule"),
];

/// Whether a node should have a pod of the set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeFit {
    Fit,
    /// The node has an untolerated `NoSchedule` taint: an existing pod may stay, but none is
    /// created.
    KeepOnly,
    Unfit,
}

/// A DaemonSet's current pod template, with the hash and tolerations that the controller adds.
pub(super) struct DaemonTemplate<'a> {
    pub(super) set: &'a DaemonSet,
    hash: &'a str,
    tolerations: Vec<Toleration>,
}

impl<'a> DaemonTemplate<'a> {
    pub(super) fn new(set: &'a DaemonSet, hash: &'a str) -> Self {
        let spec = set.spec.template.spec.as_ref();
        let mut tolerations = spec.and_then(|spec| spec.tolerations.clone()).unwrap_or_default();
        let on_host_network = spec.is_some_and(|spec| spec.host_network == Some(true));
        let network = on_host_network.then_some(("network-unavailable", "NoSchedule"));
        for (taint_name, effect) in TOLERATED_TAINTS.into_iter().chain(network) {
            let added = Toleration {
                key: Some(format!("node.kubernetes.io/{taint_name}")),
                operator: Some("Exists".to_owned()),
                effect: Some(effect.to_owned()),
                ..Toleration::default()
            };
            for own in &mut tolerations {
                if (&own.key, &own.operator, &own.effect)
                    == (&added.key, &added.operator, &added.effect)
                {
                    own.toleration_seconds = None;
                }
            }
            if !tolerations.contains(&added) {
                tolerations.push(added);
            }
        }
        Self { set, hash, tolerations }
    }

    pub(super) fn fit(&self, node: &Node) -> NodeFit {
        let repels = |effect: &str| {
            let mut taints = taints(node).iter().filter(|taint| taint.effect == effect);
            taints.any(|taint| !self.tolerations.iter().any(|own| tolerates(own, taint)))
        };
        let is_chosen = self.set.spec.template.spec.as_ref().is_none_or(|spec| {
            (spec.node_name.is_none() || spec.node_name == node.metadata.name)
                && allows_node(spec, node)
        });
        if !is_chosen || repels("NoExecute") {
            NodeFit::Unfit
        } else if repels("NoSchedule") {
            NodeFit::KeepOnly
        } else {
            NodeFit::Fit
        }
    }

    /// Returns whether the pod was created from this template.
    pub(super) fn matches(&self, pod: &Pod) -> bool {
        label(&pod.metadata, REVISION_LABEL) == self.hash
            || self.generation() == Some(label(&pod.metadata, GENERATION_LABEL))
    }

    pub(super) fn pod_for(&self, node: &str) -> Pod {
        let mut pod =
            pods::from_template(self.set, controller_reference(self.set), &self.set.spec.template);
        pod.labels_mut().insert(REVISION_LABEL.to_owned(), self.hash.to_owned());
        pod.labels_mut()
            .extend(self.generation().map(|it| (GENERATION_LABEL.to_owned(), it.to_owned())));
        let by_name = NodeSelectorRequirement {
            key: NAME_FIELD.to_owned(),
            operator: "In".to_owned(),
            values: Some(vec![node.to_owned()]),
        };
        let term = NodeSelectorTerm { match_fields: Some(vec![by_name]), match_expressions: None };
        let spec = pod.spec.get_or_insert_default();
        spec.tolerations = Some(self.tolerations.clone());
        let affinity = spec.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
        affinity.required_during_scheduling_ignored_during_execution =
            Some(NodeSelector { node_selector_terms: vec![term] });
        pod
    }

    fn generation(&self) -> Option<&str> {
        self.set.annotations().get(GENERATION_ANNOTATION).map(String::as_str)
    }
}

/// Returns the node that a daemon pod is bound to, or was created for.
pub(super) fn target_node(pod: &Pod) -> Option<&str> {
    pods::node_name(pod).or_else(|| {
        let terms = &required_nodes(pod.spec.as_ref()?)?.node_selector_terms;
        let mut fields = terms.iter().flat_map(|term| term.match_fields.iter().flatten());
        let by_name = fields.find(|field| field.key == NAME_FIELD && field.operator == "In")?;
        by_name.values.as_ref()?.first().map(String::as_str)
    })
}

pub(super) fn taints(node: &Node) -> &[Taint] {
    node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
}

fn required_nodes(spec: &PodSpec) -> Option<&NodeSelector> {
    let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
    affinity.required_during_scheduling_ignored_during_execution.as_ref()
}

fn allows_node(spec: &PodSpec, node: &Node) -> bool {
    spec.node_selector.iter().flatten().all(|(key, value)| node.labels().get(key) == Some(value))
        && required_nodes(spec).is_none_or(|nodes| selects_node(nodes, node))
}
