//! The ExtendedResourceToleration admission plugin: a pod that requests an extended resource, such
//! as a GPU, tolerates the `NoSchedule` taint with the name of that resource.

use std::collections::BTreeSet;

use api_base::status::Status;
use api_base::validation::edit::{self, set};
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use schema::Value;
use serde_json::json;
use values::usage::is_extended;

/// The ExtendedResourceToleration admission plugin.
#[derive(Debug)]
pub(super) struct ExtendedResourceToleration;

#[async_trait]
#[outline::bodies]
impl Plugin for ExtendedResourceToleration {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Mutating && request.writes("", "pods")
    }

    async fn mutate(
        &self,
        _cluster: ClusterView<'_>,
        _request: &AdmissionAttributes<'_>,
        pod: &mut Value,
    ) -> Result<(), Status> {
        edit::with(pod, "spec", add_tolerations);
        Ok(())
    }
}

fn add_tolerations(spec: &mut Value) {
    let lists = ["containers", "initContainers"].map(|list| spec[list].as_array());
    let containers = lists.into_iter().flatten().flatten();
    let requests = containers.filter_map(|it| it["resources"]["requests"].as_object());
    let names = requests.flat_map(|requests| requests.keys().map(String::as_str));
    let names: BTreeSet<&str> = names.filter(|name| is_extended(name)).collect();
    if names.is_empty() {
        return;
    }
    let tolerate = |key: &str| json!({"key": key, "operator": "Exists", "effect": "NoSchedule"});
    let mut missing = names.clone();
    let mut tolerations = spec["tolerations"].as_array().cloned().unwrap_or_default();
    for it in &mut tolerations {
        if it["operator"] == "Exists"
            && it["effect"] == "NoSchedule"
            && it["value"].is_null()
            && let Some(&name) = names.get(edit::text(it, "key"))
        {
            missing.remove(name);
            *it = tolerate(name);
        }
    }
    tolerations.extend(missing.into_iter().map(tolerate));
    set(spec, "tolerations", tolerations);
}
