//! The Priority admission plugin: gives a pod the priority of its PriorityClass, and ensures that
//! at most one class is the global default.
//!
//! Invariant: a class that is missing from the cache is looked up in storage before a pod is
//! rejected.

use schema::Value;

use crate::cache::{ListQuery, Selection};
use crate::registry::errors;
use crate::registry::served_resource::ServedResource;
use crate::registry::serving::Registry;
use crate::status::Status;

/// The name used to disable this admission plugin.
const PLUGIN: &str = "Priority";
const CLASSES: (&str, &str, &str) = ("scheduling.k8s.io", "v1", "priorityclasses");
const NAME: &str = "priorityClassName";
const POLICY: &str = "preemptionPolicy";
/// The field of a cached class that shows whether it is the default class.
const GLOBAL_DEFAULT: &str = "globalDefault";

/// The priority and preemption policy that a PriorityClass gives its pods.
struct PodPriority {
    class: String,
    value: i64,
    preemption_policy: String,
}

impl PodPriority {
    fn of(class: &Value) -> Self {
        let text = |value: &Value, absent: &str| value.as_str().unwrap_or(absent).to_owned();
        PodPriority {
            class: text(&class["metadata"]["name"], ""),
            value: class["value"].as_i64().unwrap_or(0),
            preemption_policy: text(&class[POLICY], "PreemptLowerPriority"),
        }
    }
}

/// Sets a new pod's priority and preemption policy from its PriorityClass.
///
/// *Errors*: the class does not exist, or the pod specifies different values.
pub(crate) async fn fill(
    registry: &Registry,
    resource: &ServedResource,
    pod: &mut Value,
) -> Result<(), Status> {
    if !registry.runs_plugin(PLUGIN) {
        return Ok(());
    }
    let name = pod["spec"][NAME].as_str().unwrap_or_default().to_owned();
    let class = match name.as_str() {
        "" => global_default(registry).await?,
        name => Some(registry.get_referenced(CLASSES, "", name).await?.ok_or_else(|| {
            errors::admission_forbidden(
                resource,
                pod,
                &format!("no PriorityClass with name {name} was found"),
            )
        })?),
    };
    let priority = PodPriority::of(&class.unwrap_or_default());
    let computed = "priority admission controller computed";
    let given = pod["spec"]["priority"].as_i64().filter(|given| *given != priority.value);
    if let Some(given) = given {
        let reason = format!(
            "the integer value of priority ({given}) must not be provided in pod spec; {computed} \
             {} from the given PriorityClass name",
            priority.value
        );
        return Err(errors::admission_forbidden(resource, pod, &reason));
    }
    let policy = priority.preemption_policy;
    let given = pod["spec"][POLICY].as_str().filter(|given| *given != policy);
    if let Some(given) = given {
        let reason = format!(
            "the string value of PreemptionPolicy ({given}) must not be provided in pod spec; \
             {computed} {policy} from the given PriorityClass name"
        );
        return Err(errors::admission_forbidden(resource, pod, &reason));
    }
    let Some(spec) = pod["spec"].as_object_mut() else { return Ok(()) };
    spec.insert("priority".to_owned(), priority.value.into());
    spec.insert(POLICY.to_owned(), policy.into());
    if !priority.class.is_empty() {
        spec.insert(NAME.to_owned(), priority.class.into());
    }
    Ok(())
}

/// Preserves the priority and preemption policy that were set on create if an update omits them, as
/// the pod's original manifest does.
pub(crate) fn keep(registry: &Registry, pod: &mut Value, old: &Value) {
    let spec = pod["spec"].as_object_mut().filter(|_| registry.runs_plugin(PLUGIN));
    let Some(spec) = spec else { return };
    for field in ["priority", POLICY] {
        let was = &old["spec"][field];
        if !was.is_null() && spec.get(field).is_none_or(Value::is_null) {
            spec.insert(field.to_owned(), was.clone());
        }
    }
}

/// Rejects a second PriorityClass that is marked as the global default.
pub(crate) async fn check_only_default(
    registry: &Registry,
    resource: &ServedResource,
    class: &Value,
) -> Result<(), Status> {
    if class[GLOBAL_DEFAULT] != true || !registry.runs_plugin(PLUGIN) {
        return Ok(());
    }
    let Some(there) = global_default(registry).await? else { return Ok(()) };
    let name = there["metadata"]["name"].as_str().unwrap_or_default();
    if class["metadata"]["name"] == name {
        return Ok(());
    }
    let reason =
        format!("PriorityClass {name} is already marked as default. Only one default can exist");
    Err(errors::admission_forbidden(resource, class, &reason))
}

/// Returns the global default PriorityClass. If a race created several, returns the one with the
/// lowest value.
async fn global_default(registry: &Registry) -> Result<Option<Value>, Status> {
    let (group, version, plural) = CLASSES;
    let Some(resource) = registry.resource(group, version, plural) else { return Ok(None) };
    let query = ListQuery {
        // Accept a possibly stale cache, because this query runs whenever a pod is created.
        resource_version: Some("0".to_owned()),
        selection: Selection::by(|class| class.field(GLOBAL_DEFAULT) == Some("true")),
        ..ListQuery::default()
    };
    let listed = registry.cache(&resource).list(query).await;
    let listed = listed.map_err(|error| errors::from_cache_error(&resource, "list", error))?;
    let classes = listed.items.iter().map(|class| serde_json::from_slice(&class.json()));
    let classes: Vec<Value> = classes.collect::<Result<_, _>>().map_err(Status::internal)?;
    Ok(classes.into_iter().min_by_key(|class| class["value"].as_i64()))
}
