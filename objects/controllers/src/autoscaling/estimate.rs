//! Calculates a replica count from a metric and its target value.
//!
//! Invariant: pods without a usable sample can dampen a scale change, but never cause or reverse
//! one. *Units*: all values are thousandths. Must not know: the API, the clock.

use std::ops::RangeInclusive;

use k8s_openapi::api::autoscaling::v2::{HPAScalingRules, HorizontalPodAutoscalerSpec};

use super::samples::thousandths;

/// The metric sample of one pod, or the reason why it has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PodLoad {
    Value(i64),
    /// The pod should have a sample, but the sample is missing.
    Unknown,
    /// The pod is still starting and does not take its share of the load yet.
    Startup,
}

/// The target for the average metric value per pod.
#[derive(Debug, Clone, Copy)]
pub(super) enum PodTarget {
    Value(i64),
    /// A percentage of the pods' resource requests.
    Utilization(i32),
}

/// The replica count and the measured averages for a per-pod metric.
#[derive(Debug)]
pub(super) struct PodEstimate {
    pub(super) replicas: i32,
    pub(super) average: i64,
    pub(super) utilization: Option<i32>,
}

/// Computes replica counts for one scale target.
pub(super) struct Estimator {
    current: i32,
    /// The range of ratios of metric value to target value that cause no scaling.
    tolerance: RangeInclusive<f64>,
}

impl Estimator {
    pub(super) fn new(
        spec: &HorizontalPodAutoscalerSpec,
        default_tolerance: f64,
        current: i32,
    ) -> Self {
        let tolerance = |rules: Option<HPAScalingRules>| {
            let own = rules.and_then(|rules| thousandths(&rules.tolerance?));
            own.map_or(default_tolerance, |own| own as f64 / 1000.0)
        };
        let behavior = spec.behavior.clone().unwrap_or_default();
        Self {
            current,
            tolerance: 1.0 - tolerance(behavior.scale_down)..=1.0 + tolerance(behavior.scale_up),
        }
    }

    /// Computes the replica count for a per-pod metric. `pods` holds the load and the resource
    /// request of each pod. Returns `None` if the divisor is zero: no pod has a sample, or the pods
    /// with samples request no resources.
    pub(super) fn by_pods(
        &self,
        pods: &[(PodLoad, i64)],
        target: PodTarget,
    ) -> Option<PodEstimate> {
        let mut sums = LoadSums::default();
        for (load, request) in pods {
            if let PodLoad::Value(value) = load {
                sums.add(i128::from(*value), *request);
            }
        }
        let (measured, ratio) = (sums, sums.ratio(target)?);
        // Be conservative about pods without a sample: assume that they are idle when scaling up
        // and busy when scaling down.
        for (load, request) in pods {
            match load {
                PodLoad::Unknown | PodLoad::Startup if ratio > 1.0 => sums.add(0, *request),
                PodLoad::Unknown if ratio < 1.0 => sums.add(target.busy(*request), *request),
                _ => {}
            }
        }
        let cautious = sums.ratio(target)?;
        let size = round_up(cautious * sums.pods as f64);
        let replicas = if self.tolerance.contains(&cautious) || (ratio > 1.0) != (cautious > 1.0) {
            self.current
        } else if sums.pods == measured.pods {
            size
        } else if ratio > 1.0 {
            size.max(self.current)
        } else {
            size.min(self.current)
        };
        Some(PodEstimate {
            replicas,
            average: measured.average()?,
            utilization: measured.utilization(),
        })
    }

    /// Computes the replica count for a metric that falls as pods are added, such as latency.
    /// Returns `None` if the number of ready pods is needed but unknown.
    pub(super) fn by_value(&self, value: i64, target: i64, ready: Option<usize>) -> Option<i32> {
        let ratio = value as f64 / target as f64;
        match self.current {
            0 => Some(round_up(ratio)),
            current if self.tolerance.contains(&ratio) => Some(current),
            _ => Some(round_up(ratio * ready? as f64)),
        }
    }

    /// Computes the replica count for a total that is divided among the `existing` pods, such as a
    /// queue length.
    pub(super) fn by_share(&self, total: i64, share: i64, existing: i32) -> i32 {
        let ratio = total as f64 / (share as f64 * f64::from(existing));
        if self.tolerance.contains(&ratio) {
            existing
        } else {
            round_up(total as f64 / share as f64)
        }
    }
}

impl PodTarget {
    fn busy(self, request: i64) -> i128 {
        match self {
            Self::Value(value) => value.into(),
            Self::Utilization(percent) => i128::from(request) * i128::from(percent.max(100)) / 100,
        }
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct LoadSums {
    pods: i128,
    values: i128,
    requests: i128,
}

impl LoadSums {
    fn add(&mut self, value: i128, request: i64) {
        self.pods += 1;
        self.values += value;
        self.requests += i128::from(request);
    }

    fn average(self) -> Option<i64> {
        self.values.checked_div(self.pods)?.try_into().ok()
    }

    fn utilization(self) -> Option<i32> {
        (self.values * 100).checked_div(self.requests)?.clamp(0, i32::MAX.into()).try_into().ok()
    }

    fn ratio(self, target: PodTarget) -> Option<f64> {
        Some(match target {
            PodTarget::Value(value) => self.average()? as f64 / value as f64,
            PodTarget::Utilization(percent) => f64::from(self.utilization()?) / f64::from(percent),
        })
    }
}

/// Rounds up to a replica count. The cast saturates, so an absurdly large metric yields the maximum
/// count instead of a negative one.
fn round_up(replicas: f64) -> i32 {
    (replicas.ceil() as i32).max(0)
}

#[cfg(test)]
mod tests {
    use super::PodLoad::{Startup, Unknown, Value};
    use super::*;

    fn estimator(current: i32) -> Estimator {
        Estimator::new(&HorizontalPodAutoscalerSpec::default(), 0.1, current)
    }

    /// Returns the replica count for pods that each request 100 and have a utilization target of
    /// 50%.
    fn size(loads: &[PodLoad]) -> Option<i32> {
        let pods: Vec<_> = loads.iter().map(|load| (*load, 100)).collect();
        Some(estimator(loads.len() as i32).by_pods(&pods, PodTarget::Utilization(50))?.replicas)
    }

    #[test]
    fn replica_count_follows_load_outside_the_tolerance() {
        assert_eq!(size(&[Value(90); 2]), Some(4));
        assert_eq!(size(&[Value(55); 2]), Some(2));
        assert_eq!(size(&[Value(56); 2]), Some(3));
        assert_eq!(size(&[Value(10); 6]), Some(2));
        assert!(size(&[Value(i64::MAX); 3]) > Some(1_000_000));
    }

    #[test]
    fn pods_without_a_sample_dampen_scaling() {
        assert_eq!(size(&[Value(90), Startup, Startup]), Some(3));
        assert_eq!(size(&[Value(200), Unknown]), Some(4));
        assert_eq!(size(&[Value(5), Value(5), Value(5), Unknown]), Some(3));
        assert_eq!(size(&[Value(40), Unknown]), Some(2));
        assert_eq!(size(&[Startup, Unknown]), None);
    }

    #[test]
    fn external_metric_scales_to_zero_and_back() {
        assert_eq!(estimator(3).by_share(0, 10, 3), 0);
        assert_eq!(estimator(0).by_share(0, 10, 0), 0);
        assert_eq!(estimator(0).by_share(25, 10, 0), 3);
        assert_eq!(estimator(0).by_value(15, 10, None), Some(2));
        assert_eq!(estimator(4).by_value(20, 10, Some(3)), Some(6));
        assert_eq!(estimator(4).by_value(-20, 10, Some(3)), Some(0));
    }
}
