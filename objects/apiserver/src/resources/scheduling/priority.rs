//! The admission plugin Priority: a pod has the priority of its PriorityClass, and at most one
//! class is the default for pods that name no class.
//!
//! Invariant: a class that the cache does not have is looked for in the storage before a pod is
//! refused.

use schema::Value;

use crate::cache::{ListQuery, Selection};
use crate::registry::refusals;
use crate::registry::served_resource::ServedResource;
use crate::registry::serving::Registry;
use crate::status::Status;

/// The name by which this plugin is switched off.
const PLUGIN: &str = "Priority";
const CLASSES: (&str, &str, &str) = ("scheduling.k8s.io", "v1", "priorityclasses");
const NAME: &str = "priorityClassName";
const POLICY: &str = "preemptionPolicy";
/// The field of a cached class that shows whether it is the default class.
const GLOBAL_DEFAULT: &str = "globalDefault";

/// What a class says of its pods.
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

/// Gives a new pod what its class says.
///
/// *Errors*: the class is not there, or the pod says something else.
pub(crate) async fn fill(
    registry: &Registry,
    row: &ServedResource,
    pod: &mut Value,
) -> Result<(), Status> {
    if !registry.runs_plugin(PLUGIN) {
        return Ok(());
    }
    let name = pod["spec"][NAME].as_str().unwrap_or_default().to_owned();
    let class = match name.as_str() {
        "" => global_default(registry).await?,
        name => Some(registry.named(CLASSES, "", name).await?.ok_or_else(|| {
            refusals::of_admission(
                row,
                pod,
                &format!("no PriorityClass with name {name} was found"),
            )
        })?),
    };
    let priority = PodPriority::of(&class.unwrap_or_default());
    let computed = "priority admission controller computed";
    let given = pod["spec"]["priority"].as_i64().filter(|given| *given != priority.value);
    if let Some(given) = given {
        let why = format!(
            "the integer value of priority ({given}) must not be provided in pod spec; {computed} \
             {} from the given PriorityClass name",
            priority.value
        );
        return Err(refusals::of_admission(row, pod, &why));
    }
    let policy = priority.preemption_policy;
    let given = pod["spec"][POLICY].as_str().filter(|given| *given != policy);
    if let Some(given) = given {
        let why = format!(
            "the string value of PreemptionPolicy ({given}) must not be provided in pod spec; \
             {computed} {policy} from the given PriorityClass name"
        );
        return Err(refusals::of_admission(row, pod, &why));
    }
    let Some(spec) = pod["spec"].as_object_mut() else { return Ok(()) };
    spec.insert("priority".to_owned(), priority.value.into());
    spec.insert(POLICY.to_owned(), policy.into());
    if !priority.class.is_empty() {
        spec.insert(NAME.to_owned(), priority.class.into());
    }
    Ok(())
}

/// Keeps what was filled in at the creation where an update leaves it out, as a pod's own manifest
/// does.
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

/// Refuses a second class for all pods that name none.
pub(crate) async fn check_only_default(
    registry: &Registry,
    row: &ServedResource,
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
    let why =
        format!("PriorityClass {name} is already marked as default. Only one default can exist");
    Err(refusals::of_admission(row, class, &why))
}

/// The class of pods that name none; the lowest, should two have been made at once.
async fn global_default(registry: &Registry) -> Result<Option<Value>, Status> {
    let (group, version, plural) = CLASSES;
    let Some(row) = registry.resource(group, version, plural) else { return Ok(None) };
    let query = ListQuery {
        // As it is cached: every pod that is created asks.
        resource_version: Some("0".to_owned()),
        selection: Selection::by(|class| class.field(GLOBAL_DEFAULT) == Some("true")),
        ..ListQuery::default()
    };
    let listed = registry.cache(&row).list(query).await;
    let listed = listed.map_err(|error| refusals::of_cache(&row, "list", error))?;
    let classes = listed.items.iter().map(|class| serde_json::from_slice(&class.json()));
    let classes: Vec<Value> = classes.collect::<Result<_, _>>().map_err(Status::internal)?;
    Ok(classes.into_iter().min_by_key(|class| class["value"].as_i64()))
}
