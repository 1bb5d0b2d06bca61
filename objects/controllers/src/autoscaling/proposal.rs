//! Computes the replica count that a single metric proposes, for each of the five types of metric
//! source.

use std::collections::HashMap;
use std::sync::Arc;

use controller_runtime::clock::Clock;
use controller_runtime::objects::pods;
use controller_runtime::objects::selector::format_like_go;
use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricStatus, ExternalMetricSource, ExternalMetricStatus, MetricIdentifier,
    MetricSpec, MetricStatus, MetricTarget, MetricValueStatus, ObjectMetricSource,
    ObjectMetricStatus, PodsMetricSource, PodsMetricStatus, ResourceMetricStatus,
};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::AutoscalerSettings;
use super::error::{MetricError, MetricFailure};
use super::estimate::{Estimator, PodLoad, PodTarget};
use super::samples::{self, PodSample, quantity, thousandths};
use super::sources::MetricSources;

pub(super) struct MetricProposal {
    pub(super) replicas: i32,
    /// The name of the metric as it appears in conditions and events.
    pub(super) description: String,
    pub(super) status: MetricStatus,
}

/// The workload that an autoscaler scales.
pub(super) struct ScaleTarget<'a> {
    pub(super) clock: Clock,
    pub(super) sources: &'a MetricSources,
    pub(super) settings: &'a AutoscalerSettings,
    pub(super) namespace: &'a str,
    pub(super) selector: String,
    pub(super) pods: Vec<Arc<Pod>>,
    /// The `status.replicas` of the target's scale subresource.
    pub(super) existing: i32,
    pub(super) estimator: Estimator,
}

/// A proposed replica count and the metric value from which it was computed.
type Measurement = Result<(i32, MetricValueStatus), MetricError>;

impl ScaleTarget<'_> {
    pub(super) async fn propose(
        &self,
        metric: &MetricSpec,
    ) -> Result<MetricProposal, MetricFailure> {
        let (subject, result) = if let Some(it) = &metric.resource {
            (format!("{} resource", it.name), self.by_resource(&it.name, None, &it.target).await)
        } else if let Some(it) = &metric.container_resource {
            let result = self.by_resource(&it.name, Some(&it.container), &it.target).await;
            (format!("{} container", it.container), result)
        } else if let Some(it) = &metric.pods {
            ("pods".to_owned(), self.by_pods(it).await)
        } else if let Some(it) = &metric.object {
            ("object".to_owned(), self.by_object(it).await)
        } else if let Some(it) = &metric.external {
            (format!("{} external", it.metric.name), self.by_external(it).await)
        } else {
            (metric.type_.clone(), Err(MetricError::UnknownType(metric.type_.clone())))
        };
        let mut proposal = result.map_err(|cause| MetricFailure {
            reason: format!("FailedGet{}Metric", metric.type_),
            context: format!("failed to get {subject} metric value{}", failure_detail(metric)),
            cause,
        })?;
        proposal.status.type_ = metric.type_.clone();
        Ok(proposal)
    }

    async fn by_resource(
        &self,
        name: &str,
        container: Option<&str>,
        target: &MetricTarget,
    ) -> Result<MetricProposal, MetricError> {
        let value = target.average_value.as_ref().and_then(thousandths);
        let (target, measure, description) = match (value, target.average_utilization) {
            (Some(value), _) => (PodTarget::Value(value), "usage", format!("{name} resource")),
            (None, Some(percent)) => {
                let scope = if container.is_some() { "container resource" } else { "resource" };
                let description = format!("{name} {scope} utilization (percentage of request)");
                (PodTarget::Utilization(percent), "utilization", description)
            }
            (None, None) => return Err(MetricError::NoResourceTarget),
        };
        let samples = self.sources.resource(self.namespace, &self.selector, name, container).await;
        let (replicas, current) = samples
            .map_err(|cause| cause.for_metric(format!("metrics for resource {name}")))
            .and_then(|samples| self.measure_pods(&samples, target, name, container))
            .map_err(|cause| MetricError::Resource {
                resource: name.to_owned(),
                measure,
                cause: Box::new(cause),
            })?;
        let (mut status, name) = (MetricStatus::default(), name.to_owned());
        match container.map(str::to_owned) {
            Some(container) => {
                status.container_resource =
                    Some(ContainerResourceMetricStatus { container, current, name })
            }
            None => status.resource = Some(ResourceMetricStatus { current, name }),
        }
        Ok(MetricProposal { replicas, description, status })
    }

    async fn by_pods(&self, source: &PodsMetricSource) -> Result<MetricProposal, MetricError> {
        let PodsMetricSource { metric, target } = source.clone();
        let target = target.average_value.as_ref().and_then(thousandths);
        let target = target.ok_or(MetricError::NoPodsTarget)?;
        let samples = self.sources.pods_metric(self.namespace, &self.selector, &metric).await;
        let samples =
            samples.map_err(|cause| cause.for_metric(format!("metric {}", metric.name)))?;
        let (replicas, current) =
            self.measure_pods(&samples, PodTarget::Value(target), "", None)?;
        let description = format!("pods metric {}", metric.name);
        let status =
            MetricStatus { pods: Some(PodsMetricStatus { current, metric }), ..Default::default() };
        Ok(MetricProposal { replicas, description, status })
    }

    async fn by_object(&self, source: &ObjectMetricSource) -> Result<MetricProposal, MetricError> {
        let ObjectMetricSource { described_object, metric, target } = source.clone();
        let (namespace, kind) = (self.namespace, &described_object.kind);
        let is_shared = target.type_ == "AverageValue";
        let goal = goal(&target, is_shared, "object")?;
        let value =
            self.sources.object_metric(namespace, &described_object, &metric).await.map_err(
                |cause| {
                    let object = format!("{kind} {namespace}/{}", described_object.name);
                    cause.for_metric(format!("metric {} on {object}", metric.name))
                },
            )?;
        let (replicas, current) = self.measure_total(value, goal, is_shared)?;
        // Compat: Kubernetes describes an object metric with an `AverageValue` target as an
        // external metric.
        let description = if is_shared {
            external_description(&metric)
        } else {
            format!("{kind} metric {}", metric.name)
        };
        let object = Some(ObjectMetricStatus { current, described_object, metric });
        Ok(MetricProposal {
            replicas,
            description,
            status: MetricStatus { object, ..Default::default() },
        })
    }

    async fn by_external(
        &self,
        source: &ExternalMetricSource,
    ) -> Result<MetricProposal, MetricError> {
        let ExternalMetricSource { metric, target } = source.clone();
        let is_shared = target.average_value.is_some();
        let goal = goal(&target, is_shared, "external")?;
        let value = self.sources.external(self.namespace, &metric).await.map_err(|cause| {
            let name = format!(
                "{}/{}/{}",
                self.namespace,
                metric.name,
                format_like_go(metric.selector.as_ref())
            );
            cause.for_metric(format!("external metric {name}"))
        })?;
        let (replicas, current) = self.measure_total(value, goal, is_shared)?;
        let description = external_description(&metric);
        let external = Some(ExternalMetricStatus { current, metric });
        Ok(MetricProposal {
            replicas,
            description,
            status: MetricStatus { external, ..Default::default() },
        })
    }

    fn measure_pods(
        &self,
        samples: &HashMap<String, PodSample>,
        target: PodTarget,
        resource: &str,
        container: Option<&str>,
    ) -> Measurement {
        let now = self.clock.now();
        let load = |pod: &Pod| samples::load(pod, samples.get(&pod.name_any()), self.settings, now);
        if !self.pods.iter().any(|pod| matches!(load(pod), Some(PodLoad::Value(_)))) {
            return Err(if self.pods.is_empty() {
                MetricError::NoPods
            } else {
                MetricError::NoSamples
            });
        }
        let mut loads = Vec::new();
        for pod in &self.pods {
            let request = match target {
                PodTarget::Utilization(_) => samples::request(pod, resource, container)?,
                PodTarget::Value(_) => 0,
            };
            loads.extend(load(pod).map(|load| (load, request)));
        }
        let estimate =
            self.estimator.by_pods(&loads, target).ok_or(MetricError::NoMatchingSamples)?;
        let current = MetricValueStatus {
            average_utilization: estimate.utilization,
            average_value: Some(quantity(estimate.average, resource == "memory")),
            value: None,
        };
        Ok((estimate.replicas, current))
    }

    fn measure_total(&self, value: i64, goal: i64, is_shared: bool) -> Measurement {
        let mut current = MetricValueStatus::default();
        if is_shared {
            let share = (value as f64 / f64::from(self.existing.max(1))).ceil();
            current.average_value = Some(quantity(share as i64, false));
            return Ok((self.estimator.by_share(value, goal, self.existing), current));
        }
        current.value = Some(quantity(value, false));
        let ready =
            self.pods.iter().filter(|pod| pods::phase(pod) == "Running" && pods::is_ready(pod));
        let replicas =
            self.estimator.by_value(value, goal, (!self.pods.is_empty()).then(|| ready.count()));
        Ok((replicas.ok_or(MetricError::NoReadyPods)?, current))
    }
}

fn goal(target: &MetricTarget, is_shared: bool, kind: &'static str) -> Result<i64, MetricError> {
    let goal = if is_shared { &target.average_value } else { &target.value };
    goal.as_ref().and_then(thousandths).ok_or(MetricError::NoValueTarget { kind })
}

/// Returns the suffix for a metric's failure message. Compat: for some sources, Kubernetes repeats
/// the metric's name in the summary.
fn failure_detail(metric: &MetricSpec) -> String {
    match (&metric.object, &metric.external) {
        (Some(it), _) if it.target.type_ == "AverageValue" => {
            format!(": failed to get {} object metric", it.metric.name)
        }
        (_, Some(it)) if it.target.average_value.is_some() => {
            format!(": failed to get {} external metric", it.metric.name)
        }
        (_, Some(it)) => format!(": failed to get external metric {}", it.metric.name),
        _ => String::new(),
    }
}

fn external_description(metric: &MetricIdentifier) -> String {
    format!("external metric {}({})", metric.name, format_like_go(metric.selector.as_ref()))
}
