//! The resource usage of a simulated pod. It comes from the pod's annotations, and is close to zero
//! without them.

use api_base::tables::read::items;
use schema::Value;
use serde_json::json;
use values::quantity::Amount;

const KIB: i128 = 1024 * 1000;
/// The usage of a container whose pod has no valid usage annotation.
const IDLE: ResourceUsage = ResourceUsage { cpu: 1, memory: 8 * 1024 * KIB };

/// CPU and memory usage. *Units*: thousandths of a core and thousandths of a byte.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ResourceUsage {
    cpu: i128,
    memory: i128,
}

impl ResourceUsage {
    pub(super) fn read(usage: &Value) -> Self {
        let [cpu, memory] = ["cpu", "memory"].map(|name| amount(&usage[name]).unwrap_or(0));
        Self { cpu, memory }
    }

    pub(super) fn to_json(self) -> Value {
        json!({"cpu": format!("{}m", self.cpu), "memory": format!("{}Ki", self.memory / KIB)})
    }
}

impl std::iter::Sum for ResourceUsage {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), |a, b| Self { cpu: a.cpu + b.cpu, memory: a.memory + b.memory })
    }
}

/// Returns the running containers of a pod, each with its resource usage.
pub(super) fn container_usage(pod: &Value) -> impl Iterator<Item = (&Value, ResourceUsage)> {
    let lists = [
        ("spec.initContainers", "status.initContainerStatuses"),
        ("spec.containers", "status.containerStatuses"),
    ];
    let running: Vec<_> = lists
        .into_iter()
        .flat_map(|(specs, statuses)| items(pod, specs).iter().zip(items(pod, statuses)))
        .filter(|(_, status)| status["state"]["running"].is_object())
        .collect();
    let count = running.len() as i128;
    running.into_iter().map(move |(container, _)| {
        let cpu = annotated_usage(pod, container, "cpu", count).unwrap_or(IDLE.cpu);
        let memory = annotated_usage(pod, container, "memory", count).unwrap_or(IDLE.memory);
        (container, ResourceUsage { cpu, memory })
    })
}

/// Returns one container's share of the usage in the pod's annotation, for a pod with `count`
/// running containers.
fn annotated_usage(pod: &Value, container: &Value, resource: &str, count: i128) -> Option<i128> {
    let annotation = &pod["metadata"]["annotations"][format!("engram.dev/{resource}-usage")];
    let Some(percent) = annotation.as_str()?.strip_suffix('%') else {
        return Some(amount(annotation)? / count);
    };
    let request = |of: &Value| amount(&of["resources"]["requests"][resource]);
    let request = request(&pod["spec"]).map(|whole| whole / count).or(request(container))?;
    Some(request * i128::from(percent.parse::<u16>().ok()?) / 100)
}

/// Parses a quantity into thousandths, clamped so that no sum or product overflows.
fn amount(quantity: &Value) -> Option<i128> {
    Some(Amount::from_json(quantity)?.thousandths().clamp(0, i64::MAX.into()))
}
