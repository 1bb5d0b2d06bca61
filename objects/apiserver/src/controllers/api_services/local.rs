//! Maintains the APIServices for the group versions that this server serves itself.
//!
//! Invariant: an APIService without the `automanaged` label is never deleted, and its spec is never
//! changed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api_storage::cache::{ByName, Mirror};
use registry::Registry;
use registry::system_objects::{SystemObjects, SystemWrite};
use resources::apiregistration::api_service::local_condition;
use schema::Value;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::{Notify, oneshot};

use crate::aggregation::priorities::{BUILT_IN, CUSTOM, REGISTRATION_GROUP};

/// The label of automatically managed APIServices. Its value is `onstart` for built-in groups and
/// `true` for the groups of custom resources.
const MANAGED_LABEL: &str = "kube-aggregator.kubernetes.io/automanaged";
/// The pause between two sync rounds, so that a thousand new CRDs are handled in a few rounds.
const SYNC_PAUSE: Duration = Duration::from_millis(200);

/// The few fields of a CustomResourceDefinition that this controller reads.
#[derive(Deserialize)]
struct DefinitionOutline {
    spec: GroupOutline,
}

#[derive(Deserialize)]
struct GroupOutline {
    group: String,
    versions: Vec<VersionOutline>,
}

#[derive(Deserialize)]
struct VersionOutline {
    name: String,
    served: bool,
}

/// Keeps the local APIServices in sync with the served group versions, forever. Signals `ready`
/// once the APIServices of the built-in groups exist.
pub(crate) async fn run_controller(registry: Arc<Registry>, ready: oneshot::Sender<()>) {
    let (Some(objects), Some(definitions)) = (
        SystemObjects::for_resource(&registry, REGISTRATION_GROUP, "apiservices"),
        SystemObjects::for_resource(&registry, "apiextensions.k8s.io", "customresourcedefinitions"),
    ) else {
        return;
    };
    let (existing, defined, changed) = (Mirror::default(), Mirror::default(), Notify::new());
    let rounds = async {
        let mut ready = Some(ready);
        loop {
            changed.notified().await;
            let (Some(existing), Some(defined)) = (existing.current(), defined.current()) else {
                continue;
            };
            let mut writes = plan_writes(&objects, &existing, desired_api_services(&defined));
            // An unreadable CRD may still need its APIService.
            if !definitions.cache().unreadable(None).is_empty() {
                writes.retain(|it| !matches!(it, SystemWrite::Delete(_)));
            }
            let is_written = objects.write_all(writes).await;
            if !is_written {
                changed.notify_one();
            }
            let mut built_in =
                BUILT_IN.iter().map(|(group, version, ..)| format!("{version}.{group}"));
            if is_written || built_in.all(|name| existing.contains_key(&name)) {
                ready.take().map(|ready| ready.send(()));
            }
            tokio::time::sleep(SYNC_PAUSE).await;
        }
    };
    tokio::join!(
        existing.follow(objects.cache(), &changed),
        defined.follow(definitions.cache(), &changed),
        rounds,
    );
}

fn desired_api_services(definitions: &ByName<DefinitionOutline>) -> BTreeMap<String, Value> {
    let mut desired = BTreeMap::new();
    let mut add =
        |label: &str,
         (group, version, group_priority, version_priority): (&str, &str, i64, i64)| {
            desired.entry(format!("{version}.{group}")).or_insert_with_key(|name: &String| {
                json!({
                    "metadata": {"name": name, "labels": {MANAGED_LABEL: label}},
                    "spec": {
                        "group": group, "groupPriorityMinimum": group_priority,
                        "version": version, "versionPriority": version_priority,
                    },
                })
            });
        };
    BUILT_IN.iter().for_each(|entry| add("onstart", *entry));
    for spec in definitions.values().map(|definition| &definition.spec) {
        for version in spec.versions.iter().filter(|version| version.served) {
            add("true", (&spec.group, &version.name, CUSTOM.group, CUSTOM.version));
        }
    }
    desired
}

fn plan_writes(
    objects: &SystemObjects<'_>,
    existing: &ByName<Value>,
    mut desired: BTreeMap<String, Value>,
) -> Vec<SystemWrite> {
    let mut writes = Vec::new();
    for (name, object) in existing {
        let is_managed = object["metadata"]["labels"][MANAGED_LABEL] == "true";
        writes.extend(match desired.remove(name) {
            None if is_managed => Some(SystemWrite::Delete(Value::clone(object))),
            Some(mut desired) if is_managed && desired["spec"] != object["spec"] => {
                desired["metadata"] = object["metadata"].clone();
                Some(SystemWrite::Update(desired))
            }
            _ if object["spec"]["service"].is_null() => {
                objects.with_condition(object, local_condition()).map(SystemWrite::UpdateStatus)
            }
            _ => None,
        });
    }
    writes.extend(desired.into_values().map(SystemWrite::Create));
    writes
}
