//! The arithmetic from a metric and its target to a number of replicas.
//!
//! Invariant: pods without a usable sample can weaken a change, but never cause or reverse one.
//! *Units*: all values are thousandths. Must not know: the API, the clock.

use std::ops::RangeInclusive;

use k8s_openapi::api::autoscaling::v2::{HPAScalingRules, HorizontalPodAutoscalerSpec};

use super::samples::thousandths;

/// What is known about the load of one pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PodLoad {
    Value(i64),
    /// It should have a sample, and has none.
    Unknown,
    /// It does not carry its share yet.
    Startup,
}

/// What the average pod should use.
#[derive(Debug, Clone, Copy)]
pub(super) enum PodTarget {
    Value(i64),
    /// A percentage of the requests.
    Utilization(i32),
}

/// The result for a metric that each pod has.
#[derive(Debug)]
pub(super) struct PodEstimate {
    pub(super) replicas: i32,
    pub(super) average: i64,
    pub(super) utilization: Option<i32>,
}

/// Computes sizes for one target.
pub(super) struct Estimator {
    current: i32,
    /// The ratios of value to target that change nothing.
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

    /// `pods` has the load and the request of each pod. Returns none if there is nothing to divide
    /// by: no pod has a value, or those that have one request nothing.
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
        // Assume what speaks against the change: idle pods on the way up, busy ones going down.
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

    /// For a value that more pods bring down, such as a latency. Returns none if it takes the
    /// number of ready pods and that is unknown.
    pub(super) fn by_value(&self, value: i64, target: i64, ready: Option<usize>) -> Option<i32> {
        let ratio = value as f64 / target as f64;
        match self.current {
            0 => Some(round_up(ratio)),
            current if self.tolerance.contains(&ratio) => Some(current),
            _ => Some(round_up(ratio * ready? as f64)),
        }
    }

    /// For a total that the `existing` pods share, such as the length of a queue.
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

/// The cast saturates, so an absurd metric asks for the most replicas and not for a negative count.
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

    /// Each pod requests 100 and should use half of it.
    fn size(loads: &[PodLoad]) -> Option<i32> {
        let pods: Vec<_> = loads.iter().map(|load| (*load, 100)).collect();
        Some(estimator(loads.len() as i32).by_pods(&pods, PodTarget::Utilization(50))?.replicas)
    }

    #[test]
    fn the_size_follows_the_load_outside_of_the_tolerance() {
        assert_eq!(size(&[Value(90); 2]), Some(4));
        assert_eq!(size(&[Value(55); 2]), Some(2));
        assert_eq!(size(&[Value(56); 2]), Some(3));
        assert_eq!(size(&[Value(10); 6]), Some(2));
        assert!(size(&[Value(i64::MAX); 3]) > Some(1_000_000));
    }

    #[test]
    fn pods_without_a_sample_weaken_a_change() {
        assert_eq!(size(&[Value(90), Startup, Startup]), Some(3));
        assert_eq!(size(&[Value(200), Unknown]), Some(4));
        assert_eq!(size(&[Value(5), Value(5), Value(5), Unknown]), Some(3));
        assert_eq!(size(&[Value(40), Unknown]), Some(2));
        assert_eq!(size(&[Startup, Unknown]), None);
    }

    #[test]
    fn a_metric_from_outside_scales_to_zero_and_back() {
        assert_eq!(estimator(3).by_share(0, 10, 3), 0);
        assert_eq!(estimator(0).by_share(0, 10, 0), 0);
        assert_eq!(estimator(0).by_share(25, 10, 0), 3);
        assert_eq!(estimator(0).by_value(15, 10, None), Some(2));
        assert_eq!(estimator(4).by_value(20, 10, Some(3)), Some(6));
        assert_eq!(estimator(4).by_value(-20, 10, Some(3)), Some(0));
    }
}
