//! Tests the Job controller's decisions for given specs and pods, and that every pod is counted
//! exactly once under any order of events.

use std::collections::HashSet;

use jiff::Timestamp;
use proptest::prelude::*;
use serde_json::Value;

use super::backoff::FailureStreak;
use super::view::{FAILURES, FINALIZER, INDEX};
use super::*;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(1_000_000 + second).expect("a time")
}

fn job(own: Value) -> Job {
    let mut spec = json!({"backoffLimit": 6, "parallelism": 1,
        "template": {"spec": {"restartPolicy": "Never", "containers": []}}});
    spec.as_object_mut().expect("a map").extend(own.as_object().expect("a map").clone());
    let job = json!({"metadata": {"name": "j", "uid": "j"}, "spec": spec});
    serde_json::from_value(job).expect("a Job")
}

/// Builds a pod that exited with the code `exit`, or a running pod if `exit` is `None`.
fn pod(uid: &str, exit: Option<i32>, ended: i64) -> Value {
    let (phase, state) = match exit {
        None => ("Running", json!({"running": {}})),
        Some(code) => (
            if code == 0 { "Succeeded" } else { "Failed" },
            json!({"terminated": {"exitCode": code, "finishedAt": at(ended).to_string()}}),
        ),
    };
    let container = json!({"name": "main", "image": "x", "imageID": "", "ready": exit.is_none(),
        "restartCount": 0, "state": state});
    json!({"metadata": {"name": uid, "uid": uid, "finalizers": [FINALIZER]},
        "status": {"phase": phase, "containerStatuses": [container]}})
}

fn with_index(mut pod: Value, index: i32, failures: i32) -> Value {
    let annotations = json!({INDEX: index.to_string(), FAILURES: failures.to_string()});
    pod["metadata"]["annotations"] = annotations;
    pod
}

fn deleted(mut pod: Value) -> Value {
    pod["metadata"]["deletionTimestamp"] = json!(at(0).to_string());
    pod
}

fn typed(pods: &[Value]) -> Vec<Arc<Pod>> {
    pods.iter().map(|pod| Arc::new(serde_json::from_value(pod.clone()).expect("a pod"))).collect()
}

/// The result of one reconciliation of a Job: the indexes of new pods (a dash for a pod without an
/// index), the names of deleted pods, the reason why the Job finishes, and the status.
#[derive(Debug)]
struct SyncSummary {
    created: Vec<String>,
    deleted: Vec<String>,
    reason: String,
    status: JobStatus,
    released: Vec<String>,
    requeue_after: Option<u64>,
}

fn reconcile_once(job: &Job, pods: &[Value], second: i64) -> SyncSummary {
    let (pods, now) = (typed(pods), at(second));
    let spec = job.spec.as_ref().expect("a specification");
    let view = JobView::new(job, spec, &pods, &HashSet::new());
    let streak = view.earlier_streak().after(&view.newly_succeeded, &view.newly_failed);
    let end = outcome::decide(&view, now);
    let changes = plan::next(&view, end.as_ref(), true, streak, now);
    let names = |pods: &[Arc<Pod>]| pods.iter().map(|pod| pod.name_any()).collect();
    let index = |new: &plan::NewPod| new.index.map_or("-".to_owned(), |index| index.to_string());
    let created: Vec<_> = changes.create.iter().map(index).collect();
    let (deleted, requeue_after) =
        (names(&changes.delete), changes.requeue_after.map(|wait| wait.as_secs()));
    let reason = end.as_ref().map(|end| end.reason.clone()).unwrap_or_default();
    let progress = JobProgress {
        end,
        is_current: true,
        has_failures: false,
        created: created.len(),
        deleted: changes.delete,
    };
    let update = status::compute(&view, progress, now);
    let released = names(&update.counted);
    SyncSummary { created, deleted, reason, status: update.status, released, requeue_after }
}

fn true_conditions(status: &JobStatus) -> Vec<(&str, &str)> {
    let conditions = status.conditions.iter().flatten().filter(|c| c.status == "True");
    conditions.map(|c| (c.type_.as_str(), c.reason.as_deref().unwrap_or_default())).collect()
}

#[test]
fn active_pods_are_limited_by_parallelism_and_remaining_completions() {
    let counted = |succeeded: i32, own: Value| {
        let mut job = job(own);
        job.status = Some(JobStatus { succeeded: Some(succeeded), ..JobStatus::default() });
        job
    };
    let running = |count: usize| -> Vec<_> {
        (0..count).map(|number| pod(&number.to_string(), None, 0)).collect()
    };
    let five = json!({"completions": 5, "parallelism": 2});
    let queue = json!({"parallelism": 3});
    for (done, own, active, created, deleted) in [
        (0, &five, 0, 2, 0),
        (2, &five, 1, 1, 0),
        (4, &five, 0, 1, 0),
        (4, &five, 2, 0, 1),
        (0, &json!({"completions": 5, "parallelism": 0}), 2, 0, 2),
        (0, &queue, 0, 3, 0),
        // Without `completions`, no pods are created or deleted after the first success.
        (1, &queue, 2, 0, 0),
    ] {
        let summary = reconcile_once(&counted(done, own.clone()), &running(active), 0);
        let seen = (summary.created.len(), summary.deleted.len());
        assert_eq!(seen, (created, deleted), "{own} after {done} with {active}");
    }
}

#[test]
fn finished_pods_that_are_deleted_stay_counted() {
    let mut job = job(json!({"completions": 3}));
    let first = reconcile_once(&job, &[pod("a", Some(0), 0)], 0);
    assert_eq!((first.released, first.created.len()), (vec!["a".to_owned()], 1));
    let uncounted = first.status.uncounted_terminated_pods.clone().unwrap_or_default();
    assert_eq!((first.status.succeeded, uncounted.succeeded), (Some(0), Some(vec!["a".into()])));
    job.status = Some(first.status);
    let second = reconcile_once(&job, &[pod("b", None, 0)], 0);
    assert_eq!((second.status.succeeded, second.created.len()), (Some(1), 0));
}

#[test]
fn finished_pods_without_a_finalizer_from_an_older_release_are_counted() {
    let untracked = |uid: &str, exit: i32| {
        let mut pod = pod(uid, Some(exit), 0);
        pod["metadata"]["finalizers"] = json!([]);
        pod
    };
    let pods = [untracked("a", 0), untracked("b", 0), untracked("c", 1), pod("d", Some(0), 0)];
    let summary = reconcile_once(&job(json!({"completions": 3})), &pods, 0);
    let counters = (summary.status.succeeded, summary.status.failed);
    assert_eq!((summary.created.len(), counters), (0, (Some(2), Some(1))));
}

#[test]
fn container_restarts_count_towards_backoff_limit_with_on_failure_policy() {
    let own = |limit: i32| {
        job(json!({"backoffLimit": limit,
            "template": {"spec": {"restartPolicy": "OnFailure", "containers": []}}}))
    };
    let restarted = |times: i32| {
        let mut pod = pod("a", None, 0);
        pod["status"]["containerStatuses"][0]["restartCount"] = json!(times);
        vec![pod]
    };
    for (limit, restarts, reason) in
        [(2, 1, ""), (2, 2, "BackoffLimitExceeded"), (0, 0, ""), (0, 1, "BackoffLimitExceeded")]
    {
        let summary = reconcile_once(&own(limit), &restarted(restarts), 0);
        assert_eq!(summary.reason, reason, "{restarts} restarts with a limit of {limit}");
    }
}

#[test]
fn pod_failures_delay_the_next_pod_and_fail_the_job_past_the_backoff_limit() {
    let two = job(json!({"backoffLimit": 2}));
    let failed = |count: i64| -> Vec<_> {
        (1..=count).map(|number| pod(&number.to_string(), Some(1), number)).collect()
    };
    let waits = reconcile_once(&two, &failed(2), 7);
    assert_eq!((waits.created.len(), waits.requeue_after), (0, Some(15)));
    assert_eq!(reconcile_once(&two, &failed(2), 22).created.len(), 1);
    let ended = reconcile_once(&two, &failed(3), 22);
    assert_eq!(true_conditions(&ended.status), [("FailureTarget", "BackoffLimitExceeded")]);
}

#[test]
fn replacement_policy_decides_when_a_terminating_pod_is_replaced() {
    let leaving = [deleted(pod("a", None, 0))];
    let usual = reconcile_once(&job(json!({})), &leaving, 11);
    assert_eq!((usual.created.len(), usual.released.len()), (1, 1), "though it may still run");
    let wait_for_failure = job(json!({"podReplacementPolicy": "Failed"}));
    let waits = reconcile_once(&wait_for_failure, &leaving, 11);
    assert_eq!((waits.created.len(), waits.released.len()), (0, 0));
    assert_eq!(waits.status.terminating, Some(1));
    assert_eq!(
        reconcile_once(&wait_for_failure, &[deleted(pod("a", Some(137), 0))], 11).created.len(),
        1
    );
}

#[test]
fn job_gets_failure_target_first_and_failed_once_all_pods_have_stopped() {
    let mut failing = job(json!({"parallelism": 2, "backoffLimit": 0}));
    let mut pods = vec![pod("a", Some(1), 0), pod("b", None, 0)];
    let first = reconcile_once(&failing, &pods, 0);
    assert_eq!((first.deleted, first.released.len()), (vec!["b".to_owned()], 2));
    assert_eq!(true_conditions(&first.status), [("FailureTarget", "BackoffLimitExceeded")]);
    failing.status = Some(first.status);
    pods.iter_mut().for_each(|pod| pod["metadata"]["finalizers"] = json!([]));
    pods[1] = deleted(pods[1].clone());
    let second = reconcile_once(&failing, &pods, 1);
    assert_eq!((second.status.failed, second.status.terminating), (Some(2), Some(1)));
    assert_eq!(true_conditions(&second.status).len(), 1, "one may still run");
    failing.status = Some(second.status);
    let last = reconcile_once(&failing, &pods[..1], 2).status;
    let reason = "BackoffLimitExceeded";
    assert_eq!(true_conditions(&last), [("FailureTarget", reason), ("Failed", reason)]);
    assert_eq!(last.completion_time, None);
}

#[test]
fn suspending_a_job_does_not_count_its_deleted_pods_and_resets_the_deadline() {
    let mut job = job(json!({"activeDeadlineSeconds": 20}));
    let running = [pod("a", None, 0)];
    let first = reconcile_once(&job, &running, 0);
    assert_eq!((first.requeue_after, &first.status.start_time), (Some(20), &Some(k8s_time(0))));
    job.status = Some(first.status);
    let spec = job.spec.as_mut().expect("a specification");
    spec.suspend = Some(true);
    let stopped = reconcile_once(&job, &running, 5);
    assert_eq!((stopped.deleted.len(), stopped.released.len()), (1, 0));
    assert_eq!((&stopped.status.start_time, stopped.status.active), (&None, Some(0)));
    assert_eq!(status::patch(&stopped.status)["startTime"], Value::Null, "the patch removes it");
    // An older controller keeps `startTime` in the status of a suspended Job.
    let mut kept = stopped.status;
    kept.start_time = Some(k8s_time(0));
    job.status = Some(kept);
    job.spec.as_mut().expect("a specification").suspend = Some(false);
    let resumed = reconcile_once(&job, &[], 100);
    assert_eq!((resumed.reason.as_str(), resumed.requeue_after), ("", Some(20)));
    assert_eq!(resumed.status.start_time, Some(k8s_time(100)));
    assert_eq!(true_conditions(&resumed.status), []);
}

fn k8s_time(second: i64) -> k8s_openapi::apimachinery::pkg::apis::meta::v1::Time {
    k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(at(second))
}

#[test]
fn failed_index_is_retried_up_to_its_limit_while_other_indexes_continue() {
    let own = json!({"completionMode": "Indexed", "completions": 3, "parallelism": 3,
        "backoffLimit": i32::MAX, "backoffLimitPerIndex": 1});
    let per_index = job(own.clone());
    let first = |failures| with_index(pod("a", Some(1), 0), 0, failures);
    let others = [with_index(pod("b", Some(0), 0), 1, 0), with_index(pod("c", None, 0), 2, 0)];
    let with_others = |pod: Value| [&[pod], others.as_slice()].concat();
    let waits = reconcile_once(&per_index, &with_others(first(0)), 4);
    assert_eq!((waits.created.len(), waits.requeue_after), (0, Some(6)));
    assert_eq!(waits.released, ["b"], "the failed pod is kept until its replacement exists");
    assert_eq!(reconcile_once(&per_index, &with_others(first(0)), 10).created, ["0"]);
    let given_up = reconcile_once(&per_index, &with_others(first(1)), 10);
    assert_eq!((given_up.created.len(), given_up.reason.as_str()), (0, ""));
    let status = &given_up.status;
    assert_eq!(status.failed_indexes.as_deref(), Some("0"));
    assert_eq!(status.completed_indexes.as_deref(), Some("1"));
    let all_ended = [first(1), others[0].clone(), with_index(pod("c", Some(0), 0), 2, 0)];
    assert_eq!(reconcile_once(&per_index, &all_ended, 10).reason, "FailedIndexes");
    let mut strict = own;
    strict["maxFailedIndexes"] = json!(0);
    assert_eq!(
        reconcile_once(&job(strict), &with_others(first(1)), 10).reason,
        "MaxFailedIndexesExceeded"
    );
}

#[test]
fn pod_failure_policy_fails_the_job_or_ignores_the_failure() {
    let own = |action: &str| {
        let codes = json!({"operator": "In", "values": [42]});
        job(json!({"backoffLimit": 0, "podReplacementPolicy": "Failed",
            "podFailurePolicy": {"rules": [{"action": action, "onExitCodes": codes}]}}))
    };
    let failed = [pod("a", Some(42), 0)];
    let ended = reconcile_once(&own("FailJob"), &failed, 0);
    assert_eq!(true_conditions(&ended.status), [("FailureTarget", "PodFailurePolicy")]);
    let ignored = reconcile_once(&own("Ignore"), &failed, 10);
    assert_eq!((ignored.reason.as_str(), ignored.created.len()), ("", 1));
    assert_eq!(ignored.released, ["a"]);
    let uncounted = ignored.status.uncounted_terminated_pods.unwrap_or_default();
    assert_eq!((ignored.status.failed, uncounted.failed), (Some(0), None));
    assert_eq!(reconcile_once(&own("Count"), &failed, 10).reason, "BackoffLimitExceeded");
}

#[test]
fn met_success_policy_deletes_remaining_pods_without_counting_them_as_failed() {
    let own = |rule: Value| {
        job(json!({"completionMode": "Indexed", "completions": 4, "parallelism": 4,
            "successPolicy": {"rules": [{"succeededIndexes": "3"}, rule]}}))
    };
    let pods = [with_index(pod("a", Some(0), 0), 0, 0), with_index(pod("b", None, 0), 1, 0)];
    for (rule, met) in [
        (json!({"succeededIndexes": "0"}), true),
        (json!({"succeededIndexes": "0,1"}), false),
        (json!({"succeededIndexes": "0-2", "succeededCount": 1}), true),
        (json!({"succeededCount": 1}), true),
        (json!({"succeededCount": 2}), false),
    ] {
        let summary = reconcile_once(&own(rule.clone()), &pods, 0);
        assert_eq!(summary.reason == "SuccessPolicy", met, "{rule}");
        if met {
            assert_eq!(true_conditions(&summary.status), [("SuccessCriteriaMet", "SuccessPolicy")]);
            assert!(summary.deleted.is_empty(), "the outcome is stored first");
            assert_eq!(summary.released, ["a", "b"]);
            let stored = Job { status: Some(summary.status), ..own(rule) };
            let summary = reconcile_once(&stored, &pods, 0);
            let uncounted = summary.status.uncounted_terminated_pods.unwrap_or_default();
            assert_eq!((summary.deleted, uncounted.failed), (vec!["b".to_owned()], None));
        }
    }
}

#[test]
fn met_success_policy_releases_all_remaining_pods_at_once() {
    let job = job(json!({"completionMode": "Indexed", "completions": 1200, "parallelism": 1200,
        "successPolicy": {"rules": [{"succeededCount": 1}]}}));
    let exit = |index| (index == 0).then_some(0);
    let pods = (0..1200).map(|index| with_index(pod(&index.to_string(), exit(index), 0), index, 0));
    assert_eq!(reconcile_once(&job, &Vec::from_iter(pods), 0).released.len(), 1200);
}

#[test]
fn a_released_pod_that_fails_after_the_success_of_its_job_is_not_counted() {
    let mut job = job(json!({"completionMode": "Indexed", "completions": 2, "parallelism": 2,
        "successPolicy": {"rules": [{"succeededCount": 1}]}}));
    let mut pods = [with_index(pod("a", Some(0), 0), 0, 0), with_index(pod("b", None, 0), 1, 0)];
    job.status = Some(reconcile_once(&job, &pods, 0).status);
    pods[1] = with_index(pod("b", Some(1), 0), 1, 0);
    pods.iter_mut().for_each(|pod| pod["metadata"]["finalizers"] = json!([]));
    assert_eq!(reconcile_once(&job, &pods, 0).status.failed, Some(0));
}

#[test]
fn an_index_is_never_both_failed_and_completed() {
    let indexes = |stored: Value, pods: &[Value]| {
        let mut job =
            job(json!({"completionMode": "Indexed", "completions": 2, "backoffLimitPerIndex": 0}));
        job.status = serde_json::from_value(stored).expect("a status");
        let status = reconcile_once(&job, pods, 0).status;
        [status.completed_indexes, status.failed_indexes].map(Option::unwrap_or_default)
    };
    let pods = [pod("a", Some(0), 0), pod("b", Some(1), 0)].map(|pod| with_index(pod, 0, 0));
    assert_eq!(indexes(json!({"failedIndexes": "0"}), &pods[..1]), ["", "0"]);
    assert_eq!(indexes(json!({"completedIndexes": "0"}), &pods[1..]), ["0", ""]);
    assert_eq!(indexes(json!({}), &pods), ["0", ""]);
}

#[test]
fn only_the_most_advanced_pod_of_each_index_is_kept() {
    let indexed = job(json!({"completionMode": "Indexed", "completions": 2, "parallelism": 2}));
    let mut pending = with_index(pod("late", None, 0), 0, 0);
    pending["status"]["phase"] = json!("Pending");
    let pods =
        [pending, with_index(pod("early", None, 0), 0, 0), with_index(pod("out", None, 0), 2, 0)];
    let mut deleted = reconcile_once(&indexed, &pods, 0).deleted;
    deleted.sort();
    assert_eq!(deleted, ["late", "out"]);
}

/// A simulated Job on a server. Its controller can stop at any moment, and its pods can finish or
/// be deleted at any moment.
#[derive(Debug)]
struct JobWorld {
    job: Job,
    pods: Vec<Value>,
    /// The UIDs of the pods that succeeded and of the pods that failed.
    ended: [HashSet<String>; 2],
    second: i64,
    /// The pods whose finalizer was removed but still appears in the current controller's cache.
    released: HashSet<String>,
    created_count: usize,
}

/// One event in the simulation.
#[derive(Debug, Clone, Copy)]
enum JobEvent {
    /// The controller reconciles the Job and is stopped after `calls` API calls.
    Reconcile { calls: usize },
    /// The controller's cache catches up with its writes.
    CacheSynced,
    /// The controller restarts or kube-controller-manager takes over, so all in-memory state is
    /// lost.
    Restart,
    /// A running pod exits with this code.
    End { pod: usize, code: i32 },
    /// Another client deletes a pod.
    Delete { pod: usize },
}

impl JobWorld {
    fn apply(&mut self, event: JobEvent) {
        self.second += 700;
        match event {
            JobEvent::Reconcile { calls } => self.reconcile(calls),
            JobEvent::CacheSynced | JobEvent::Restart => self.released.clear(),
            JobEvent::End { pod, code } => {
                let running = |pod: &&mut Value| pod["status"]["phase"] == "Running";
                let mut running: Vec<_> = self.pods.iter_mut().filter(running).collect();
                let count = running.len();
                if let Some(ending) = running.get_mut(pod % count.max(1)) {
                    let uid = ending["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
                    let is_deleted = ending["metadata"].get("deletionTimestamp").is_some();
                    let code = if is_deleted { 137 } else { code };
                    ending["status"] = self::pod("", Some(code), self.second)["status"].clone();
                    self.ended[usize::from(code != 0)].insert(uid);
                }
            }
            JobEvent::Delete { pod } => {
                let count = self.pods.len();
                if let Some(pod) = self.pods.get_mut(pod % count.max(1)) {
                    if pod["status"]["phase"] == "Running" {
                        let uid = pod["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
                        self.ended[1].insert(uid);
                    }
                    pod["metadata"]["deletionTimestamp"] = json!(at(self.second).to_string());
                }
            }
        }
        // A deleted pod without the finalizer disappears.
        self.pods.retain(|pod| {
            let is_held = pod["metadata"]["finalizers"] == json!([FINALIZER]);
            is_held || pod["metadata"].get("deletionTimestamp").is_none()
        });
    }

    fn reconcile(&mut self, calls: usize) {
        if has_ended(&self.job) {
            return;
        }
        let mut seen = self.pods.clone();
        for pod in &mut seen {
            if self.released.contains(pod["metadata"]["uid"].as_str().unwrap_or_default()) {
                pod["metadata"]["finalizers"] = json!([FINALIZER]);
            }
        }
        let (job, pods, now) = (self.job.clone(), typed(&seen), at(self.second));
        let spec = job.spec.as_ref().expect("a specification");
        let view = JobView::new(&job, spec, &pods, &self.released);
        let end = outcome::decide(&view, now);
        let changes = plan::next(&view, end.as_ref(), true, FailureStreak::default(), now);
        let mut calls = std::iter::repeat_n((), calls);
        for _ in &changes.create {
            if calls.next().is_none() {
                return;
            }
            self.created_count += 1;
            self.pods.push(pod(&format!("pod-{}", self.created_count), None, 0));
        }
        assert!(changes.delete.is_empty(), "no pod should be deleted: {changes:?}");
        let created = changes.create.len();
        let progress = JobProgress { end, is_current: true, created, ..JobProgress::default() };
        let update = status::compute(&view, progress, now);
        if calls.next().is_none() {
            return;
        }
        self.job.status = Some(update.status);
        for pod in update.counted {
            if calls.next().is_none() {
                return;
            }
            let uid = pod.metadata.uid.clone().unwrap_or_default();
            let of_uid = |pod: &&mut Value| pod["metadata"]["uid"] == uid.as_str();
            if let Some(pod) = self.pods.iter_mut().find(of_uid) {
                pod["metadata"]["finalizers"] = json!([]);
            }
            self.released.insert(uid);
        }
    }
}

fn job_events() -> impl Strategy<Value = Vec<JobEvent>> {
    let event = prop_oneof![
        3 => (0..9usize).prop_map(|calls| JobEvent::Reconcile { calls }),
        1 => Just(JobEvent::CacheSynced),
        1 => Just(JobEvent::Restart),
        3 => (0..9usize, 0..2i32).prop_map(|(pod, code)| JobEvent::End { pod, code }),
        2 => (0..9usize).prop_map(|pod| JobEvent::Delete { pod }),
    ];
    prop::collection::vec(event, 0..60)
}

proptest! {
    #[test]
    fn each_pod_is_counted_once_even_if_the_controller_stops_at_any_point(
        happenings in job_events(),
    ) {
        let own = json!({"completions": 6, "parallelism": 3, "backoffLimit": i32::MAX});
        let mut world = JobWorld {
            job: job(own), pods: Vec::new(), ended: <_>::default(), second: 0,
            released: HashSet::new(), created_count: 0,
        };
        for happening in happenings {
            world.apply(happening);
        }
        for _ in 0..20 {
            world.apply(JobEvent::Reconcile { calls: usize::MAX });
            world.apply(JobEvent::CacheSynced);
            world.apply(JobEvent::End { pod: 0, code: 0 });
        }
        let status = world.job.status.clone().unwrap_or_default();
        prop_assert!(has_ended(&world.job), "{world:?}");
        prop_assert_eq!(status.succeeded, Some(6), "no work is repeated");
        let ended = world.ended.map(|uids| view::to_count(uids.len()));
        prop_assert_eq!([status.succeeded, status.failed], ended.map(Some));
        prop_assert!(world.pods.iter().all(|pod| pod["metadata"]["finalizers"] == json!([])));
    }
}
