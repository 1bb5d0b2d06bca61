//! A Job counts each pod exactly once, and runs no more pods than it needs. A CronJob runs once for
//! each time.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use super::super::objects::{
    PREFIX, State, find_condition, find_created, find_deleted, has_finished, has_job_ended,
    is_tracked, name, number, owner_uid, text,
};
use super::Audit;
use crate::histories::perturb::log::Knowledge;
use crate::histories::perturb::target::Verb;
use crate::histories::store::{Change, elements, is_terminating, uid};

/// The pods of one Job so far.
#[derive(Debug, Default)]
struct JobTally<'a> {
    created: usize,
    /// The creations with an unknown outcome, each of which may cause a spare pod.
    doubts: usize,
    /// The UIDs of the succeeded pods, or their indexes in an indexed Job.
    succeeded: HashSet<&'a str>,
    /// The UIDs of the pods that failed, or were deleted before they finished.
    failed: HashSet<&'a str>,
    /// The UIDs of the pods that the controller has given up without counting them.
    discarded: HashSet<&'a str>,
    /// The UIDs of the pods that have the tracking finalizer.
    tracked: HashSet<&'a str>,
}

/// Follows the pods and the status of each Job.
pub(super) fn check_jobs(audit: &Audit<'_>) {
    let [pods, jobs] = ["pods", "jobs"].map(|resource| format!("{resource}/{PREFIX}"));
    let mut tallies: HashMap<&str, JobTally<'_>> = HashMap::new();
    for change in audit.store.changes() {
        let Some(object) = change.after.as_deref().or(change.before.as_deref()) else { continue };
        if change.key.starts_with(&pods)
            && object["metadata"]["ownerReferences"][0]["kind"] == "Job"
        {
            tallies.entry(owner_uid(object)).or_default().follow_pod(audit, change, object);
        } else if change.key.starts_with(&jobs) && change.after.is_some() {
            tallies.entry(uid(object)).or_default().check_status(audit, change, object);
        }
    }
}

impl<'a> JobTally<'a> {
    fn follow_pod(&mut self, audit: &Audit<'_>, change: &Change, pod: &'a Value) {
        if pod["status"]["phase"] == "Succeeded" {
            self.succeeded.insert(index_of(pod).unwrap_or(uid(pod)));
        } else if has_finished(pod) || find_deleted(change).is_some() {
            self.failed.insert(uid(pod));
        }
        let is_released = if change.after.as_deref().is_some_and(is_tracked) {
            self.tracked.insert(uid(pod));
            false
        } else {
            self.tracked.remove(uid(pod))
        };
        let job = State::after(audit.store, change).find_owner(pod);
        let Some(job) = job.filter(|it| !is_ending(it)) else { return };
        if is_released && !is_recorded(job, pod) {
            self.discarded.insert(uid(pod));
            if self.discarded.len() > self.doubts {
                audit.report("job-counts", change, "the Job gives the pod up without counting it");
            }
        }
        if find_created(change).is_some() {
            self.created += 1;
            self.doubts += usize::from(audit.is_in_doubt(Verb::Create, change));
            let completions = number(&job["spec"]["completions"]).max(1);
            let replaced = self.failed.union(&self.discarded).count();
            if self.created > completions + replaced + self.doubts {
                let Self { created, doubts, .. } = self;
                let problem = format!(
                    "{created} pods for {completions} completions, after {replaced} lost pods and \
                     {doubts} unknown creations"
                );
                audit.report("spare-pods", change, &problem);
            }
        }
    }

    fn check_status(&self, audit: &Audit<'_>, change: &Change, job: &Value) {
        let before = change.before.as_deref().unwrap_or(&Value::Null);
        let report = |problem: String| audit.report("job-counts", change, &problem);
        let (succeeded, failed) = (self.succeeded.len(), self.failed.len());
        let counted = number(&job["status"]["succeeded"]);
        if counted > number(&before["status"]["succeeded"]) && counted > succeeded {
            report(format!("the Job counts {counted} successes of {succeeded}"));
        }
        // A Job that ends also counts its running pods as failed.
        let counted = number(&job["status"]["failed"]);
        if counted > number(&before["status"]["failed"]) && counted > failed && !is_ending(job) {
            report(format!("the Job counts {counted} failures of {failed}"));
        }
        // A restart would find the finalizer, and count the pod again.
        let uncounted = list_uncounted(job);
        for pod in list_uncounted(before).into_iter().filter(|it| !uncounted.contains(it)) {
            if self.tracked.contains(pod) {
                report(format!("the Job counts the pod {pod}, which still has its finalizer"));
            }
        }
        if has_job_ended(job) && !has_job_ended(before) {
            audit.counts.add("finished Jobs checked", 1);
            let is_complete = find_condition(job, "Complete").is_some();
            if is_complete && succeeded < number(&job["spec"]["completions"]).max(1) {
                report(format!("the Job is complete after {succeeded} successes"));
            } else if !is_complete && failed <= number(&job["spec"]["backoffLimit"]) {
                report(format!("the Job has failed after {failed} failures"));
            }
        }
    }
}

fn index_of(pod: &Value) -> Option<&str> {
    pod["metadata"]["annotations"]["batch.kubernetes.io/job-completion-index"].as_str()
}

fn is_ending(job: &Value) -> bool {
    let conditions = ["SuccessCriteriaMet", "FailureTarget", "Complete", "Failed"];
    is_terminating(job) || conditions.iter().any(|kind| find_condition(job, kind).is_some())
}

fn list_uncounted(job: &Value) -> Vec<&str> {
    let uncounted = &job["status"]["uncountedTerminatedPods"];
    elements(&uncounted["succeeded"])
        .iter()
        .chain(elements(&uncounted["failed"]))
        .map(text)
        .collect()
}

/// Returns whether the Job's status records the end of a pod.
fn is_recorded(job: &Value, pod: &Value) -> bool {
    let index = index_of(pod).and_then(|it| it.parse::<u32>().ok());
    let mut ranges = text(&job["status"]["completedIndexes"]).split(',').filter_map(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(first.parse::<u32>().ok()?..=last.parse().ok()?)
    });
    list_uncounted(job).contains(&uid(pod))
        || index.is_some_and(|index| ranges.any(|range| range.contains(&index)))
}

/// A CronJob does not repeat a run that its status records. Kubernetes promises only about one Job
/// for each time.
pub(super) fn check_cron_jobs(audit: &Audit<'_>) {
    let mut runs = HashSet::new();
    for change in audit.list_changes("jobs") {
        let Some(job) = find_created(change) else { continue };
        let Some(cron_job) = State::after(audit.store, change).find_owner(job) else { continue };
        audit.counts.add("runs of CronJobs checked", 1);
        let time =
            &job["metadata"]["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"];
        if !runs.insert((uid(cron_job), name(job)))
            && cron_job["status"]["lastScheduleTime"] == *time
            && audit.classify(Verb::Create, "jobs", change) == Knowledge::Certain
        {
            let problem = format!("the run of {time} is repeated");
            audit.report_if_promised(false, "cron-runs", change, &problem);
        }
    }
}
