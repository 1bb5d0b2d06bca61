//! Decides whether a Job finishes, with which outcome and for which reason.
//!
//! Compat: the order of the checks and the messages are those of Kubernetes. An earlier decision is
//! final. Next come the failure criteria, and then the criteria for early success.

use controller_runtime::objects::pods;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::SuccessPolicyRule;
use k8s_openapi::api::core::v1::Pod;

use super::failure_policy::PodFailure;
use super::indexes::IndexSet;
use super::status;
use super::view::JobView;

/// The outcome of a Job, with its reason and message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct JobEnd {
    pub(super) succeeded: bool,
    pub(super) reason: String,
    pub(super) message: String,
}

impl JobEnd {
    fn success(reason: &str, message: impl Into<String>) -> Self {
        Self { succeeded: true, reason: reason.into(), message: message.into() }
    }

    fn failure(reason: &str, message: impl Into<String>) -> Self {
        Self { succeeded: false, reason: reason.into(), message: message.into() }
    }

    /// Returns the outcome of a Job that has reached its required number of completions.
    pub(super) fn completed() -> Self {
        Self::success("CompletionsReached", "Reached expected number of succeeded pods")
    }
}

/// Returns the Job's outcome if the Job should finish now. Reaching all completions is not checked
/// here, because pods may still be running at that point.
pub(super) fn decide(view: &JobView, now: Timestamp) -> Option<JobEnd> {
    earlier_decision(view)
        .or_else(|| by_failure_policy(view))
        .or_else(|| by_limits(view, now))
        .or_else(|| by_failed_indexes(view))
        .or_else(|| by_success_policy(view))
}

fn earlier_decision(view: &JobView) -> Option<JobEnd> {
    [("SuccessCriteriaMet", true), ("FailureTarget", false)].into_iter().find_map(
        |(type_, succeeded)| {
            let condition =
                status::condition(&view.status, type_).filter(|c| c.status == "True")?;
            let reason = condition.reason.clone().unwrap_or_default();
            let message = condition.message.clone().unwrap_or_default();
            Some(JobEnd { succeeded, reason, message })
        },
    )
}

fn by_failure_policy(view: &JobView) -> Option<JobEnd> {
    let policy = view.spec.pod_failure_policy.as_ref();
    let mut failed = view.pods.iter().filter(|pod| policy.is_some() && view.has_failed(pod));
    failed.find_map(|pod| match view.failure(pod) {
        PodFailure::FailsJob(message) => Some(JobEnd::failure("PodFailurePolicy", message)),
        _ => None,
    })
}

fn by_limits(view: &JobView, now: Timestamp) -> Option<JobEnd> {
    let limit = view.spec.backoff_limit.unwrap_or(6);
    if view.failed > limit || restarts_exceed(view, limit) {
        let message = "Job has reached the specified backoff limit";
        return Some(JobEnd::failure("BackoffLimitExceeded", message));
    }
    deadline_left(view, now).filter(SignedDuration::is_zero).map(|_| {
        let message = "Job was active longer than specified deadline";
        JobEnd::failure("DeadlineExceeded", message)
    })
}

/// Returns whether container restarts have reached the backoff limit. With `restartPolicy:
/// OnFailure` a pod never fails, so restarts are counted instead.
fn restarts_exceed(view: &JobView, limit: i32) -> bool {
    let pod = view.spec.template.spec.as_ref();
    if pod.and_then(|spec| spec.restart_policy.as_deref()) != Some("OnFailure") {
        return false;
    }
    let running = view.pods.iter().filter(|pod| matches!(pods::phase(pod), "Pending" | "Running"));
    let restarts = running.map(|pod| restarts(pod)).fold(0, i32::saturating_add);
    // Compat: a limit of 0 behaves like a limit of 1. Both are reached by the first restart.
    restarts >= limit.max(1)
}

fn restarts(pod: &Pod) -> i32 {
    let Some(status) = &pod.status else { return 0 };
    let containers = status.container_statuses.iter().flatten();
    let all = containers.chain(status.init_container_statuses.iter().flatten());
    all.map(|container| container.restart_count).fold(0, i32::saturating_add)
}

/// Returns the time until the Job's active deadline, if it has one. The result is never negative.
pub(super) fn deadline_left(view: &JobView, now: Timestamp) -> Option<SignedDuration> {
    let allowed = SignedDuration::from_secs(view.spec.active_deadline_seconds?);
    let used = now.duration_since(view.started(now)?);
    Some(allowed.saturating_sub(used).max(SignedDuration::ZERO))
}

fn by_failed_indexes(view: &JobView) -> Option<JobEnd> {
    let indexes = view.indexes.as_ref()?;
    let failed = indexes.failed.as_ref()?.len();
    if view.spec.max_failed_indexes.is_some_and(|most| failed > most) {
        let message = "Job has exceeded the specified maximal number of failed indexes";
        return Some(JobEnd::failure("MaxFailedIndexesExceeded", message));
    }
    let all_ended = failed.saturating_add(indexes.succeeded.len()) >= view.completions();
    (failed > 0 && all_ended).then(|| JobEnd::failure("FailedIndexes", "Job has failed indexes"))
}

fn by_success_policy(view: &JobView) -> Option<JobEnd> {
    let rules = &view.spec.success_policy.as_ref()?.rules;
    let succeeded = &view.indexes.as_ref()?.succeeded;
    let met = |rule: &SuccessPolicyRule| is_met(rule, succeeded, view.completions());
    let at = rules.iter().position(met).filter(|_| succeeded.len() > 0)?;
    Some(JobEnd::success("SuccessPolicy", format!("Matched rules at index {at}")))
}

fn is_met(rule: &SuccessPolicyRule, succeeded: &IndexSet, completions: i32) -> bool {
    let enough = |count: i32| rule.succeeded_count.is_some_and(|wanted| count >= wanted);
    let Some(text) = &rule.succeeded_indexes else { return enough(succeeded.len()) };
    let required = IndexSet::parse(text, completions);
    let shared = required.intersection_len(succeeded);
    required.len() > 0 && (shared == required.len() || enough(shared))
}
