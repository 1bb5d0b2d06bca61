//! The Priority admission plugin: gives a pod the priority of its PriorityClass, and ensures that
//! at most one class is the global default.
//!
//! Invariant: a class that is missing from the cache is looked up in storage before a pod is
//! rejected.

use api_base::status::Status;
use api_storage::cache::{ListQuery, Selection};
use async_trait::async_trait;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin, ResourceId};
use schema::Value;

const CLASSES: ResourceId = ("scheduling.k8s.io", "v1", "priorityclasses");
const NAME: &str = "priorityClassName";
const POLICY: &str = "preemptionPolicy";
/// The field of a cached class that shows whether it is the default class.
const GLOBAL_DEFAULT: &str = "globalDefault";

/// The Priority admission plugin.
#[derive(Debug)]
pub(super) struct Priority;

#[async_trait]
#[outline::bodies]
impl Plugin for Priority {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        match phase {
            Phase::Mutating => request.writes("", "pods"),
            Phase::Validating => request.writes(CLASSES.0, CLASSES.2),
        }
    }

    async fn mutate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        object: &mut Value,
    ) -> Result<(), Status> {
        let Some(old) = request.old else { return set_priority(cluster, request, object).await };
        keep_priority(object, old);
        Ok(())
    }

    async fn validate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        object: &Value,
    ) -> Result<(), Status> {
        reject_second_default(cluster, request, object).await
    }
}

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
async fn set_priority(
    cluster: ClusterView<'_>,
    request: &AdmissionAttributes<'_>,
    pod: &mut Value,
) -> Result<(), Status> {
    let name = pod["spec"][NAME].as_str().unwrap_or_default().to_owned();
    let class = match name.as_str() {
        "" => global_default(cluster).await?,
        name => Some(cluster.get(CLASSES, "", name).await?.ok_or_else(|| {
            request.forbidden(pod, format!("no PriorityClass with name {name} was found"))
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
        return Err(request.forbidden(pod, reason));
    }
    let policy = priority.preemption_policy;
    let given = pod["spec"][POLICY].as_str().filter(|given| *given != policy);
    if let Some(given) = given {
        let reason = format!(
            "the string value of PreemptionPolicy ({given}) must not be provided in pod spec; \
             {computed} {policy} from the given PriorityClass name"
        );
        return Err(request.forbidden(pod, reason));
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
fn keep_priority(pod: &mut Value, old: &Value) {
    let Some(spec) = pod["spec"].as_object_mut() else { return };
    for field in ["priority", POLICY] {
        let was = &old["spec"][field];
        if !was.is_null() && spec.get(field).is_none_or(Value::is_null) {
            spec.insert(field.to_owned(), was.clone());
        }
    }
}

/// Rejects a second PriorityClass that is marked as the global default.
async fn reject_second_default(
    cluster: ClusterView<'_>,
    request: &AdmissionAttributes<'_>,
    class: &Value,
) -> Result<(), Status> {
    if class[GLOBAL_DEFAULT] != true {
        return Ok(());
    }
    let Some(there) = global_default(cluster).await? else { return Ok(()) };
    let name = there["metadata"]["name"].as_str().unwrap_or_default();
    if class["metadata"]["name"] == name && request.old.is_some() {
        return Ok(());
    }
    let reason =
        format!("PriorityClass {name} is already marked as default. Only one default can exist");
    Err(request.forbidden(class, reason))
}

/// Returns the global default PriorityClass. If a race created several, returns the one with the
/// lowest value.
async fn global_default(cluster: ClusterView<'_>) -> Result<Option<Value>, Status> {
    let query = ListQuery {
        // Accept a possibly stale cache, because this query runs whenever a pod is created.
        resource_version: Some("0".to_owned()),
        selection: Selection::by(|class| class.field(GLOBAL_DEFAULT) == Some("true")),
        ..ListQuery::default()
    };
    let listed = cluster.list(CLASSES, query).await?;
    let classes = listed.iter().map(|class| serde_json::from_slice(&class.json()));
    let classes: Vec<Value> = classes.collect::<Result<_, _>>().map_err(Status::internal)?;
    Ok(classes.into_iter().min_by_key(|class| class["value"].as_i64()))
}
