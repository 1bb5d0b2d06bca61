//! A pod together with the data that scheduling needs, parsed once.

use std::sync::{Arc, LazyLock};

use controller_runtime::key::ObjectKey;
use controller_runtime::objects::selector::Labels;
use controller_runtime::objects::tolerations::tolerates;
use k8s_openapi::api::core::v1::{Container, Pod, PodAffinityTerm, PodSpec, Taint, Volume};
use kube::ResourceExt;

use super::resources::{Resources, requests};

static EMPTY_SPEC: LazyLock<PodSpec> = LazyLock::new(PodSpec::default);

#[derive(Debug, Clone)]
pub(crate) struct PodInfo {
    pub(crate) object: Arc<Pod>,
    pub(crate) key: ObjectKey,
    pub(crate) uid: String,
    pub(crate) priority: i32,
    pub(crate) requests: Resources,
    /// The resource requests used for scoring, in which small defaults replace missing requests.
    pub(crate) score_requests: Resources,
    pub(crate) rules: Vec<AffinityRule>,
}

/// A term of a pod's affinity or anti-affinity to other pods.
#[derive(Debug, Clone)]
pub(crate) struct AffinityRule {
    pub(crate) effect: AffinityEffect,
    /// The affinity term. If the spec implies the pod's own namespace, the term lists it
    /// explicitly.
    pub(crate) term: PodAffinityTerm,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum AffinityEffect {
    Require,
    Forbid,
    /// A preferred term with its weight, which is negative for anti-affinity.
    Prefer(i32),
}

impl PodInfo {
    pub(crate) fn new(object: Arc<Pod>) -> Arc<Self> {
        let spec = object.spec.as_ref().unwrap_or(&EMPTY_SPEC);
        let key = ObjectKey::of(&*object);
        Arc::new(Self {
            uid: object.uid().unwrap_or_default(),
            priority: spec.priority.unwrap_or_default(),
            requests: requests(&object, spec, false),
            score_requests: requests(&object, spec, true),
            rules: affinity_rules(spec, &key.namespace),
            key,
            object,
        })
    }

    /// Creates a pod that has only a UID.
    #[cfg(test)]
    pub(crate) fn with_uid(uid: &str) -> Arc<Self> {
        let mut pod = Pod::default();
        pod.metadata.uid = Some(uid.to_owned());
        Self::new(Arc::new(pod))
    }

    pub(crate) fn spec(&self) -> &PodSpec {
        self.object.spec.as_ref().unwrap_or(&EMPTY_SPEC)
    }

    /// Returns the UID that the API server knows, which differs from `uid` for a placeholder.
    pub(crate) fn stored_uid(&self) -> &str {
        self.object.metadata.uid.as_deref().unwrap_or_default()
    }

    pub(crate) fn labels(&self) -> &Labels {
        self.object.labels()
    }

    pub(crate) fn scheduler_name(&self) -> &str {
        self.spec().scheduler_name.as_deref().unwrap_or(super::DEFAULT_NAME)
    }

    pub(crate) fn is_terminating(&self) -> bool {
        self.object.metadata.deletion_timestamp.is_some()
    }

    pub(crate) fn tolerates(&self, taint: &Taint) -> bool {
        self.spec().tolerations.iter().flatten().any(|toleration| tolerates(toleration, taint))
    }

    /// Returns the init containers, then the regular containers.
    pub(crate) fn containers(&self) -> impl Iterator<Item = &Container> {
        self.spec().init_containers.iter().flatten().chain(&self.spec().containers)
    }

    pub(crate) fn volumes(&self) -> &[Volume] {
        self.spec().volumes.as_deref().unwrap_or_default()
    }

    /// Returns the PersistentVolumeClaims that the spec names, excluding the claims of ephemeral
    /// volumes.
    pub(crate) fn named_claims(&self) -> impl Iterator<Item = ObjectKey> {
        let named = self.volumes().iter().filter(|volume| volume.ephemeral.is_none());
        named.filter_map(|volume| self.claim_of(volume))
    }

    pub(crate) fn claim_of(&self, volume: &Volume) -> Option<ObjectKey> {
        let name = match (&volume.persistent_volume_claim, &volume.ephemeral) {
            (Some(source), _) => source.claim_name.clone(),
            (None, Some(_)) => format!("{}-{}", self.key.name, volume.name),
            (None, None) => return None,
        };
        Some(ObjectKey::new(&self.key.namespace, name))
    }
}

pub(crate) fn nominated_node(pod: &Pod) -> Option<&str> {
    pod.status.as_ref()?.nominated_node_name.as_deref().filter(|name| !name.is_empty())
}

fn affinity_rules(spec: &PodSpec, namespace: &str) -> Vec<AffinityRule> {
    let mut rules = Vec::new();
    let Some(affinity) = &spec.affinity else { return rules };
    let mut add = |effect, term: &PodAffinityTerm| {
        let mut term = term.clone();
        if term.namespace_selector.is_none() && term.namespaces.as_ref().is_none_or(Vec::is_empty) {
            term.namespaces = Some(vec![namespace.to_owned()]);
        }
        rules.push(AffinityRule { effect, term });
    };
    if let Some(near) = &affinity.pod_affinity {
        for term in near.required_during_scheduling_ignored_during_execution.iter().flatten() {
            add(AffinityEffect::Require, term);
        }
        for term in near.preferred_during_scheduling_ignored_during_execution.iter().flatten() {
            add(AffinityEffect::Prefer(term.weight), &term.pod_affinity_term);
        }
    }
    if let Some(apart) = &affinity.pod_anti_affinity {
        for term in apart.required_during_scheduling_ignored_during_execution.iter().flatten() {
            add(AffinityEffect::Forbid, term);
        }
        for term in apart.preferred_during_scheduling_ignored_during_execution.iter().flatten() {
            add(AffinityEffect::Prefer(-term.weight), &term.pod_affinity_term);
        }
    }
    rules
}
