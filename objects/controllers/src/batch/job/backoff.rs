//! Computes how long a Job waits before creating new pods after failures.
//!
//! Compat: the delay is ten seconds after the first failure and doubles with each further failure,
//! up to ten minutes. A success resets it.

use std::sync::Arc;
use std::time::Duration;

use controller_runtime::objects::pods;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};

const WAIT_MIN: Duration = Duration::from_secs(10);
const WAIT_MAX: Duration = Duration::from_secs(600);

/// The failures of a Job since its last success.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct FailureStreak {
    failures: i32,
    last: Option<Timestamp>,
}

impl FailureStreak {
    /// Creates a streak of `failures` failures, the last of which happened at `last`.
    pub(super) fn new(failures: i32, last: Timestamp) -> Self {
        Self { failures, last: Some(last) }
    }

    /// Returns the streak updated with these newly finished pods.
    pub(super) fn after(self, succeeded: &[Arc<Pod>], failed: &[Arc<Pod>]) -> Self {
        let success = succeeded.iter().map(|pod| ended_at(pod)).max();
        let before = if success.is_some() { Self::default() } else { self };
        let ends = failed.iter().map(|pod| ended_at(pod));
        ends.filter(|end| success.is_none_or(|success| *end > success)).fold(
            before,
            |streak, end| Self {
                failures: streak.failures.saturating_add(1),
                last: streak.last.max(Some(end)),
            },
        )
    }

    /// Returns the remaining backoff delay before new pods may be created, if any.
    pub(super) fn wait(self, now: Timestamp) -> Option<Duration> {
        let doublings = u32::try_from(self.failures.checked_sub(1)?).ok()?.min(16);
        let wait = WAIT_MIN.saturating_mul(1 << doublings).min(WAIT_MAX);
        let waited = now.duration_since(self.last?).max(SignedDuration::ZERO).unsigned_abs();
        wait.checked_sub(waited).filter(|left| !left.is_zero())
    }
}

/// Returns the time at which a pod finished: when its last container terminated, or else when it
/// became unready, or else when it was deleted.
pub(super) fn ended_at(pod: &Pod) -> Timestamp {
    let by_containers = last_container_end(pod);
    let by_condition = || {
        let condition = pods::condition(pod, "Ready").filter(|c| c.status == "False")?;
        condition.last_transition_time.as_ref().map(|time| time.0)
    };
    let by_deletion = || {
        let grace = pod.metadata.deletion_grace_period_seconds.unwrap_or_default();
        let deleted = pod.metadata.deletion_timestamp.as_ref()?.0;
        deleted.checked_sub(SignedDuration::from_secs(grace)).ok()
    };
    let created = || pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
    let end = by_containers.or_else(by_condition).or_else(by_deletion).or_else(created);
    end.unwrap_or(Timestamp::UNIX_EPOCH)
}

/// Returns when the pod's last container terminated, or `None` if any is still running. Sidecars,
/// which stop last, are included.
fn last_container_end(pod: &Pod) -> Option<Timestamp> {
    let status = pod.status.as_ref()?;
    let all = status.container_statuses.iter().flatten().chain(pods::sidecar_statuses(pod));
    let end = |container: &ContainerStatus| {
        Some(container.state.as_ref()?.terminated.as_ref()?.finished_at.as_ref()?.0)
    };
    all.map(end).collect::<Option<Vec<_>>>()?.into_iter().max()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_000_000 + second).expect("a time")
    }

    fn ended(second: i64) -> Arc<Pod> {
        let state = json!({"terminated": {"exitCode": 1, "finishedAt": at(second).to_string()}});
        let container = json!({"name": "c", "image": "x", "imageID": "", "ready": false,
            "restartCount": 0, "state": state});
        let pod = json!({"status": {"containerStatuses": [container]}});
        Arc::new(serde_json::from_value(pod).expect("a pod"))
    }

    fn wait(streak: FailureStreak, second: i64) -> Option<u64> {
        streak.wait(at(second)).map(|wait| wait.as_secs())
    }

    #[test]
    fn backoff_doubles_with_each_failure_and_resets_on_success() {
        let one = FailureStreak::default().after(&[], &[ended(0)]);
        assert_eq!((wait(one, 3), wait(one, 10)), (Some(7), None));
        let three = one.after(&[], &[ended(20), ended(30)]);
        assert_eq!((wait(three, 30), wait(three, 70)), (Some(40), None));
        let later = three.after(&[ended(40)], &[ended(35), ended(50)]);
        assert_eq!(wait(later, 50), Some(10), "only failures after the success count");
        assert_eq!(wait(three.after(&[ended(40)], &[]), 40), None);
        assert_eq!(wait(FailureStreak::new(100, at(0)), 0), Some(600));
    }

    #[test]
    fn finish_time_falls_back_to_deletion_time_without_container_statuses() {
        let deleted = json!({"metadata": {"deletionTimestamp": at(30).to_string(),
            "deletionGracePeriodSeconds": 30, "creationTimestamp": at(-9).to_string()}});
        let pod: Pod = serde_json::from_value(deleted).expect("a pod");
        assert_eq!(ended_at(&pod), at(0));
    }
}
