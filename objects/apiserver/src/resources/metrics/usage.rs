//! The resource usage of a simulated pod: from its annotations, else close to zero.

use schema::Value;
use serde_json::json;
use values::quantity::Amount;

use crate::tables::read::items;

const KIB: i128 = 1024 * 1000;
/// What a container uses if its pod has no valid annotation.
const IDLE: ResourceUsage = ResourceUsage { cpu: 1, memory: 8 * 1024 * KIB };

/// *Units*: thousandths of a core, and of a byte.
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

/// The containers that run, with what each uses.
pub(super) fn of_containers(pod: &Value) -> impl Iterator<Item = (&Value, ResourceUsage)> {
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
        let cpu = annotated(pod, container, "cpu", count).unwrap_or(IDLE.cpu);
        let memory = annotated(pod, container, "memory", count).unwrap_or(IDLE.memory);
        (container, ResourceUsage { cpu, memory })
    })
}

/// The share of one of `count` containers in what the annotation says.
fn annotated(pod: &Value, container: &Value, resource: &str, count: i128) -> Option<i128> {
    let annotation = &pod["metadata"]["annotations"][format!("engram.dev/{resource}-usage")];
    let Some(percent) = annotation.as_str()?.strip_suffix('%') else {
        return Some(amount(annotation)? / count);
    };
    let request = |of: &Value| amount(&of["resources"]["requests"][resource]);
    let request = request(&pod["spec"]).map(|whole| whole / count).or(request(container))?;
    Some(request * i128::from(percent.parse::<u16>().ok()?) / 100)
}

/// In thousandths, and small enough that no sum or product overflows.
fn amount(quantity: &Value) -> Option<i128> {
    Some(Amount::of_json(quantity)?.thousandths().clamp(0, i64::MAX.into()))
}
