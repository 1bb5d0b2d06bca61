//! Applies the stored flow schemas and priority levels to the running server, maintains the default
//! objects in the store, and marks flow schemas whose priority level is missing.
//!
//! Invariant: a missing default object is treated as if it existed. The server therefore works
//! before the defaults are written, and deleting a default never locks a client out.

use std::sync::Arc;
use std::time::Duration;

use api_base::status::quoted;
use api_base::tables::read::text;
use api_storage::cache::{ByName, Mirror};
use registry::Registry;
use registry::system_objects::{SystemObjects, SystemWrite};
use resources::flowcontrol::defaults::{self, AUTO_UPDATE, LEVELS, MANDATORY, SCHEMAS};
use schema::Value;
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::MissedTickBehavior;

use super::first_pass::FirstPass;
use crate::fairness::Fairness;

const GROUP: &str = "flowcontrol.apiserver.k8s.io";
/// Compat: the field managers of the default objects and of the `Dangling` condition.
const PRODUCER: &str = "api-priority-and-fairness-config-producer-v1";
const CONSUMER: &str = "api-priority-and-fairness-config-consumer-v1";
/// How often the default objects are restored. They are not restored on every change, because
/// servers of two releases would keep overwriting each other.
const RESTORE_INTERVAL: Duration = Duration::from_secs(10);
const LENDING_INTERVAL: Duration = Duration::from_secs(1);
/// The delay between two passes over changed objects.
const PAUSE: Duration = Duration::from_millis(50);

/// Creates the priority and fairness state from the default objects, for a server with `seats`
/// seats.
pub(crate) fn with_defaults(seats: usize) -> Fairness {
    let fairness = Fairness::new(seats);
    fairness.configure(&SCHEMAS, &LEVELS);
    fairness
}

/// Maintains the default objects and keeps `fairness` configured, forever. Without `fairness` it
/// only maintains the default objects.
pub(crate) async fn run_controller(
    registry: &Registry,
    fairness: Option<&Fairness>,
    mut first_pass: FirstPass<'_>,
) {
    let objects = |plural, manager| {
        Some(SystemObjects::for_resource(registry, GROUP, plural)?.with_manager(manager))
    };
    let (Some(schema_objects), Some(level_objects), Some(statuses)) = (
        objects("flowschemas", PRODUCER),
        objects("prioritylevelconfigurations", PRODUCER),
        objects("flowschemas", CONSUMER),
    ) else {
        first_pass.record(true);
        return;
    };
    let (schemas, levels, changed) = (Mirror::default(), Mirror::default(), Notify::new());
    let restore = async {
        loop {
            let mut pause = PAUSE;
            if let (Some(schemas), Some(levels)) = (schemas.current(), levels.current()) {
                let has_levels = level_objects.write_all(restore_writes(&levels, &LEVELS)).await;
                let has_schemas =
                    schema_objects.write_all(restore_writes(&schemas, &SCHEMAS)).await;
                pause = first_pass.record(has_levels && has_schemas).unwrap_or(RESTORE_INTERVAL);
            }
            tokio::time::sleep(pause).await;
        }
    };
    let configure = async {
        let Some(fairness) = fairness else { return };
        loop {
            changed.notified().await;
            let (Some(schemas), Some(levels)) = (schemas.current(), levels.current()) else {
                continue;
            };
            let levels = with_missing_defaults(levels, &LEVELS);
            let writes = schemas
                .values()
                .filter_map(|it| dangling_condition_write(&statuses, it, &levels))
                .collect();
            // Order: configure before writing the condition, because clients take the condition to
            // mean that their flow schema is in effect.
            fairness.configure(&with_missing_defaults(schemas, &SCHEMAS), &levels);
            if !statuses.write_all(writes).await {
                changed.notify_one();
            }
            tokio::time::sleep(PAUSE).await;
        }
    };
    tokio::join!(
        schemas.follow(schema_objects.cache(), &changed),
        levels.follow(level_objects.cache(), &changed),
        restore,
        configure,
        lend(fairness),
    );
}

async fn lend(fairness: Option<&Fairness>) {
    let Some(fairness) = fairness else { return };
    let mut pulse = tokio::time::interval(LENDING_INTERVAL);
    pulse.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        pulse.tick().await;
        fairness.rebalance();
    }
}

fn with_missing_defaults(mut stored: ByName<Value>, defaults: &ByName<Value>) -> ByName<Value> {
    for (name, default) in defaults {
        stored.entry(name.clone()).or_insert_with(|| Arc::clone(default));
    }
    stored
}

fn restore_writes(stored: &ByName<Value>, defaults: &ByName<Value>) -> Vec<SystemWrite> {
    let missing = defaults.iter().filter(|(name, _)| !stored.contains_key(*name));
    let mut writes: Vec<_> = missing.map(|(_, it)| SystemWrite::Create(Value::clone(it))).collect();
    for (name, old) in stored {
        let mut new = Value::clone(old);
        let stated = match old["metadata"]["annotations"][AUTO_UPDATE].as_str() {
            Some("1" | "t" | "T" | "true" | "True" | "TRUE") => Some(true),
            Some("0" | "f" | "F" | "false" | "False" | "FALSE") => Some(false),
            _ => None,
        };
        let Some(default) = defaults.get(name) else {
            // An auto-updated object that is not among the defaults is a default of another
            // release.
            writes.extend((stated == Some(true)).then_some(SystemWrite::Delete(new)));
            continue;
        };
        let is_unchanged = old["metadata"]["generation"] == 1;
        let is_managed = MANDATORY.contains(&name.as_str()) || stated.unwrap_or(is_unchanged);
        if is_managed {
            new["spec"] = defaults::spec_for(default, old);
        }
        if stated != Some(is_managed) {
            new["metadata"]["annotations"][AUTO_UPDATE] = is_managed.to_string().into();
        }
        writes.extend((new != **old).then_some(SystemWrite::Update(new)));
    }
    writes
}

/// Returns the write that corrects a flow schema's `Dangling` condition, or `None` if the condition
/// is already correct.
fn dangling_condition_write(
    objects: &SystemObjects<'_>,
    schema: &Value,
    levels: &ByName<Value>,
) -> Option<SystemWrite> {
    let level = text(schema, "spec.priorityLevelConfiguration.name");
    let (status, reason, end) = match levels.contains_key(level) {
        true => ("False", "Found", "and it exists"),
        false => ("True", "NotFound", "but there is no such object"),
    };
    let message = format!(
        "This FlowSchema references the PriorityLevelConfiguration object named {} {end}",
        quoted(level)
    );
    let condition =
        json!({"type": "Dangling", "status": status, "reason": reason, "message": message});
    let mut status = objects.with_condition(schema, condition)?["status"].take();
    status["conditions"].as_array_mut()?.retain(|condition| condition["type"] == "Dangling");
    let metadata = json!({"name": schema["metadata"]["name"]});
    Some(SystemWrite::ApplyStatus(json!({"metadata": metadata, "status": status})))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_restored_unless_an_administrator_took_them_over() {
        let after = |name: &str, annotation: &str| {
            let mut object = Value::clone(&LEVELS["system"]);
            object["spec"]["limited"]["lendablePercent"] = 1.into();
            object["metadata"]["annotations"][AUTO_UPDATE] = annotation.into();
            restore_writes(
                &with_missing_defaults([(name.to_owned(), Arc::new(object))].into(), &LEVELS),
                &LEVELS,
            )
        };
        assert_eq!(after("system", "true"), [SystemWrite::Update(Value::clone(&LEVELS["system"]))]);
        assert_eq!(after("system", "false"), []);
        assert!(matches!(after("catch-all", "false")[..], [SystemWrite::Update(_)]));
        assert!(matches!(after("of-another-release", "true")[..], [SystemWrite::Delete(_)]));
        assert_eq!(after("of-a-user", ""), []);
        assert_eq!(restore_writes(&ByName::new(), &LEVELS).len(), 8);
    }
}
