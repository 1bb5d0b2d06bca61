//! Amounts of resources as numbers, and how much of them a pod requests.

use std::collections::BTreeMap;

use controller_runtime::objects::pods;
use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::quantity::{thousandths, units};

type Quantities = BTreeMap<String, Quantity>;

/// The requests that scoring assumes for a container that has none, so that such pods are spread
/// too.
const ASSUMED_REQUESTS: [(&str, i128); 2] = [("cpu", 100), ("memory", 200 << 20)];

/// Amounts by resource name. *Units*: thousandths for `cpu`, whole units for all others.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Resources {
    cpu: i128,
    memory: i128,
    pods: i128,
    others: BTreeMap<String, i128>,
}

impl Resources {
    pub(crate) fn parse(quantities: Option<&Quantities>) -> Self {
        let mut parsed = Self::default();
        for (name, quantity) in quantities.into_iter().flatten() {
            *parsed.entry(name) =
                if name == "cpu" { thousandths(quantity) } else { units(quantity) };
        }
        parsed
    }

    pub(crate) fn get(&self, name: &str) -> i128 {
        match name {
            "cpu" => self.cpu,
            "memory" => self.memory,
            "pods" => self.pods,
            _ => self.others.get(name).copied().unwrap_or(0),
        }
    }

    /// Iterates over the resources whose amount is not zero.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, i128)> {
        let others = self.others.iter().map(|(name, amount)| (name.as_str(), *amount));
        let all = [("cpu", self.cpu), ("memory", self.memory), ("pods", self.pods)]
            .into_iter()
            .chain(others);
        all.filter(|(_, amount)| *amount != 0)
    }

    /// Adds `more` multiplied by `times`. A factor of -1 subtracts it.
    pub(crate) fn add(&mut self, more: &Self, times: i64) {
        for (name, amount) in more.iter() {
            *self.entry(name) += amount * i128::from(times);
        }
    }

    fn raise_to(&mut self, least: &Self) {
        for (name, amount) in least.iter() {
            *self.entry(name) = amount.max(self.get(name));
        }
    }

    fn entry(&mut self, name: &str) -> &mut i128 {
        match name {
            "cpu" => &mut self.cpu,
            "memory" => &mut self.memory,
            "pods" => &mut self.pods,
            _ => self.others.entry(name.to_owned()).or_default(),
        }
    }
}

/// Returns the resources that a pod occupies on its node. During a resize, this is the maximum of
/// the requested, the allocated and the actual amounts.
pub(super) fn requests(pod: &Pod, spec: &PodSpec, for_scores: bool) -> Resources {
    let resize = pods::condition(pod, "PodResizePending");
    let is_infeasible = resize.is_some_and(|it| it.reason.as_deref() == Some("Infeasible"));
    let (mut total, statuses) = (Resources::default(), pods::container_statuses(pod));
    // The totals that a kubelet reports for the pod replace the statuses of its containers.
    let reported = pod
        .status
        .as_ref()
        .and_then(|it| Some([it.allocated_resources.as_ref()?, requests_in(&it.resources)?]));
    for quantities in reported.into_iter().flatten() {
        total.raise_to(&Resources::parse(Some(quantities)));
    }
    let stage_count = if reported.is_some() { 1 } else { 3 };
    for stage in usize::from(is_infeasible)..stage_count {
        total.raise_to(&peak(spec, &|container| {
            let stages = resize_stages(container, statuses.get(container.name.as_str()).copied());
            let quantities = stages[..=stage].iter().rev().find_map(|stage| *stage);
            let mut amounts = Resources::parse(quantities);
            for (name, assumed) in ASSUMED_REQUESTS {
                if for_scores && !quantities.is_some_and(|given| given.contains_key(name)) {
                    *amounts.entry(name) = assumed;
                }
            }
            amounts
        }));
    }
    if let Some(pod_level) = requests_in(&spec.resources) {
        let status = pod.status.as_ref().filter(|status| status.resources.is_some());
        let mut largest =
            Resources::parse((!is_infeasible || status.is_none()).then_some(pod_level));
        if let Some(status) = status {
            largest.raise_to(&Resources::parse(status.allocated_resources.as_ref()));
            largest.raise_to(&Resources::parse(requests_in(&status.resources)));
        }
        for name in pod_level.keys() {
            *total.entry(name) = largest.get(name);
        }
    }
    total.add(&Resources::parse(spec.overhead.as_ref()), 1);
    total
}

/// Returns the requests in a pod's spec, with its overhead.
pub(crate) fn declared_requests(spec: &PodSpec) -> Resources {
    let mut total = sum_declared(spec, requests_in);
    total.add(&Resources::parse(spec.overhead.as_ref()), 1);
    total
}

/// Returns the limits in a pod's spec. The overhead counts only for resources that have a limit.
pub(crate) fn declared_limits(spec: &PodSpec) -> Resources {
    let mut total = sum_declared(spec, |it| it.as_ref()?.limits.as_ref());
    for (name, amount) in Resources::parse(spec.overhead.as_ref()).iter() {
        if total.get(name) != 0 {
            *total.entry(name) += amount;
        }
    }
    total
}

fn sum_declared(
    spec: &PodSpec,
    select: fn(&Option<ResourceRequirements>) -> Option<&Quantities>,
) -> Resources {
    let mut total = peak(spec, &|container| Resources::parse(select(&container.resources)));
    let pod_level = Resources::parse(select(&spec.resources));
    for name in select(&spec.resources).into_iter().flat_map(Quantities::keys) {
        *total.entry(name) = pod_level.get(name);
    }
    total
}

/// Returns a container's requests as specified, as allocated by the node, and as actually in
/// effect.
fn resize_stages<'a>(
    container: &'a Container,
    status: Option<&'a ContainerStatus>,
) -> [Option<&'a Quantities>; 3] {
    [
        requests_in(&container.resources),
        status.and_then(|status| status.allocated_resources.as_ref()),
        status.and_then(|status| requests_in(&status.resources)),
    ]
}

/// Returns the peak total requests of the containers that run at the same time.
fn peak(spec: &PodSpec, need: &dyn Fn(&Container) -> Resources) -> Resources {
    let (mut running, mut peak) = (Resources::default(), Resources::default());
    for container in spec.init_containers.iter().flatten() {
        let amounts = need(container);
        running.add(&amounts, 1);
        if !is_sidecar(container) {
            // Resources that this init container does not request reach their peak when the main
            // containers run.
            for (name, _) in amounts.iter() {
                *peak.entry(name) = running.get(name).max(peak.get(name));
            }
            running.add(&amounts, -1);
        }
    }
    for container in &spec.containers {
        running.add(&need(container), 1);
    }
    peak.raise_to(&running);
    peak
}

fn requests_in(resources: &Option<ResourceRequirements>) -> Option<&Quantities> {
    resources.as_ref()?.requests.as_ref()
}

pub(crate) fn is_sidecar(init_container: &Container) -> bool {
    init_container.restart_policy.as_deref() == Some("Always")
}
