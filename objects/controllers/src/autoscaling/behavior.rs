//! Computes the next replica count from the count that the metrics recommend. It applies the
//! stabilization windows first, then the rate policies and the replica bounds.
//!
//! Must not know: the API, the clock.

use std::time::Duration;

use k8s_openapi::api::autoscaling::v2::{HPAScalingRules, HorizontalPodAutoscalerSpec};
use tokio::time::Instant;

/// The longest scaling policy period that the API allows.
const PERIOD_MAX: Duration = Duration::from_secs(1800);

/// The reason and the message of a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ScalingNote {
    pub(super) reason: &'static str,
    pub(super) message: &'static str,
}

const fn note(reason: &'static str, message: &'static str) -> ScalingNote {
    ScalingNote { reason, message }
}

const STEADY: ScalingNote = note("ReadyForNewScale", "recommended size matches current size");
const SCALE_UP_STABILIZED: ScalingNote = note(
    "ScaleUpStabilized",
    "recent recommendations were lower than current one, applying the lowest recent recommendation",
);
const SCALE_DOWN_STABILIZED: ScalingNote = note(
    "ScaleDownStabilized",
    "recent recommendations were higher than current one, applying the highest recent \
     recommendation",
);
const IN_RANGE: ScalingNote =
    note("DesiredWithinRange", "the desired count is within the acceptable range");
const TOO_MANY: ScalingNote =
    note("TooManyReplicas", "the desired replica count is more than the maximum replica count");
const TOO_FEW: ScalingNote =
    note("TooFewReplicas", "the desired replica count is less than the minimum replica count");
const RISES_TOO_FAST: ScalingNote = note(
    "ScaleUpLimit",
    "the desired replica count is increasing faster than the maximum scale rate",
);
const FALLS_TOO_FAST: ScalingNote = note(
    "ScaleDownLimit",
    "the desired replica count is decreasing faster than the maximum scale rate",
);

/// The next replica count, with the reasons why it differs from the recommendation.
#[derive(Debug)]
pub(super) struct ScalingStep {
    pub(super) replicas: i32,
    pub(super) stabilization: ScalingNote,
    pub(super) limit: ScalingNote,
}

impl ScalingStep {
    pub(super) fn is_limited(&self) -> bool {
        self.limit != IN_RANGE
    }
}

/// The recent recommendations and scale changes of one autoscaler.
#[derive(Debug, Default)]
pub(super) struct ScalingHistory {
    recommendations: Vec<(Instant, i32)>,
    /// The time and size of each recent scale change. The size is negative for a scale-down.
    changes: Vec<(Instant, i32)>,
    /// The old and the new replica count of a change with an unknown outcome.
    attempt: Option<(i32, i32)>,
}

impl ScalingHistory {
    /// Records the target's current replica count as the first recommendation, if there is none
    /// yet. An attempt whose replica count the target now has counts as a change.
    pub(super) fn start(&mut self, current: i32, now: Instant) {
        if let Some((from, to)) = self.attempt.take().filter(|(_, to)| *to == current) {
            self.record_change(from, to, now);
        }
        if self.recommendations.is_empty() {
            self.recommendations.push((now, current));
        }
    }

    pub(super) fn record_attempt(&mut self, from: i32, to: i32) {
        self.attempt = Some((from, to));
    }

    pub(super) fn record_change(&mut self, from: i32, to: i32, now: Instant) {
        self.changes.retain(|(at, _)| now - *at < PERIOD_MAX);
        self.changes.push((now, to - from));
    }

    /// Records a recommendation and returns the replica count after stabilization and limits are
    /// applied.
    pub(super) fn next_step(
        &mut self,
        spec: &HorizontalPodAutoscalerSpec,
        default_window: Duration,
        current: i32,
        recommended: i32,
        now: Instant,
    ) -> ScalingStep {
        let behavior = spec.behavior.as_ref();
        let (up, down) = (
            behavior.and_then(|it| it.scale_up.as_ref()),
            behavior.and_then(|it| it.scale_down.as_ref()),
        );
        let window = |rules: &HPAScalingRules| rules.stabilization_window_seconds.map(seconds);
        let up_window = up.and_then(window).unwrap_or_default();
        let down_window = down.and_then(window).unwrap_or(default_window);
        let lowest = recent(&self.recommendations, up_window, now).fold(recommended, i32::min);
        let highest = recent(&self.recommendations, down_window, now).fold(recommended, i32::max);
        self.recommendations.retain(|(at, _)| now - *at < up_window.max(down_window));
        self.recommendations.push((now, recommended));
        // Compat: without `behavior`, the highest recent recommendation is used, even when scaling
        // up.
        let stable = if behavior.is_some() { current.clamp(lowest, highest) } else { highest };
        let stabilization = match stable.cmp(&recommended) {
            std::cmp::Ordering::Less => SCALE_UP_STABILIZED,
            std::cmp::Ordering::Equal => STEADY,
            std::cmp::Ordering::Greater => SCALE_DOWN_STABILIZED,
        };
        let doubled = current.saturating_mul(2).max(4);
        let ceiling = up.map_or(doubled, |rules| self.rate_limit(rules, 1.0, current, now));
        let floor = down.map_or(0, |rules| self.rate_limit(rules, -1.0, current, now));
        let (min, max) = (spec.min_replicas.unwrap_or(1), spec.max_replicas);
        let upper = if ceiling < max { (ceiling, RISES_TOO_FAST) } else { (max, TOO_MANY) };
        let lower = if floor > min { (floor, FALLS_TOO_FAST) } else { (min, TOO_FEW) };
        let (replicas, limit) = if stable < lower.0 {
            lower
        } else if stable > upper.0 {
            upper
        } else {
            (stable, IN_RANGE)
        };
        ScalingStep { replicas, stabilization, limit }
    }

    /// Returns the highest or lowest replica count that the rate policies currently allow.
    /// `direction` is 1 for scaling up and -1 for scaling down.
    fn rate_limit(
        &self,
        rules: &HPAScalingRules,
        direction: f64,
        current: i32,
        now: Instant,
    ) -> i32 {
        let current = f64::from(current);
        let distances = rules.policies.iter().flatten().map(|policy| {
            let changes = recent(&self.changes, seconds(policy.period_seconds), now);
            let start = current - changes.map(f64::from).sum::<f64>();
            let step = direction * f64::from(policy.value);
            let end =
                if policy.type_ == "Percent" { start * (1.0 + step / 100.0) } else { start + step };
            (direction * end).ceil() - direction * current
        });
        let distance = match rules.select_policy.as_deref() {
            Some("Disabled") => None,
            Some("Min") => distances.reduce(f64::min),
            _ => distances.reduce(f64::max),
        };
        (current + direction * distance.unwrap_or(0.0).max(0.0)) as i32
    }
}

fn recent(entries: &[(Instant, i32)], window: Duration, now: Instant) -> impl Iterator<Item = i32> {
    entries.iter().filter(move |(at, _)| now - *at < window).map(|(_, value)| *value)
}

fn seconds(count: i32) -> Duration {
    Duration::from_secs(u64::try_from(count).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the replica counts that result from applying one recommendation every ten seconds.
    fn sizes(behavior: Value, mut current: i32, recommendations: &[i32]) -> Vec<i32> {
        let spec = json!({"minReplicas": 2, "maxReplicas": 30, "behavior": behavior});
        let spec = serde_json::from_value(spec).unwrap();
        let (mut history, mut now) = (ScalingHistory::default(), Instant::now());
        history.start(current, now);
        let follow = |recommended: &i32| {
            let next = history.next_step(&spec, seconds(25), current, *recommended, now).replicas;
            history.record_change(current, next, now);
            (current, now) = (next, now + seconds(10));
            next
        };
        recommendations.iter().map(follow).collect()
    }

    #[test]
    fn default_behavior_doubles_immediately_and_scales_down_after_the_window() {
        assert_eq!(sizes(Value::Null, 5, &[i32::MAX; 3]), [10, 20, 30]);
        assert_eq!(sizes(Value::Null, 9, &[0, 6, 0, 0, 0]), [9, 9, 9, 6, 2]);
    }

    #[test]
    fn policies_limit_the_change_within_their_period() {
        let behavior = |select: &str, window: i32| {
            let rules = json!({"selectPolicy": select, "stabilizationWindowSeconds": window,
                "policies": [{"type": "Pods", "value": 1, "periodSeconds": 15},
                    {"type": "Percent", "value": 50, "periodSeconds": 15}]});
            json!({"scaleUp": rules, "scaleDown": rules})
        };
        assert_eq!(sizes(behavior("Max", 0), 5, &[30; 3]), [8, 8, 12]);
        assert_eq!(sizes(behavior("Min", 0), 5, &[30; 3]), [6, 6, 7]);
        assert_eq!(sizes(behavior("Max", 0), 15, &[0; 3]), [7, 7, 3]);
        assert_eq!(sizes(behavior("Min", 0), 15, &[0; 3]), [14, 14, 13]);
        assert_eq!(sizes(behavior("Disabled", 0), 5, &[30, 0]), [5, 5]);
        assert_eq!(sizes(behavior("Max", 15), 5, &[7, 6, 7]), [5, 5, 6]);
    }
}
