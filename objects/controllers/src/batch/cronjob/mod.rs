//! The CronJob controller, which creates a Job at each scheduled time.
//!
//! Invariants: a Job's name contains its scheduled time, and prevents a second run until the
//! CronJob's status records that time. From then on the status prevents it, so the controller reads
//! the status from the server before each start. If several start times were missed, only the
//! latest one gets a Job.

mod due;

use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, queue_changes, reconcile_keys};
use controller_runtime::error::{
    Error, ReconcileResult, is_already_exists, is_namespace_terminating, message_of,
};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::{
    controller_of, controller_reference, is_being_deleted, is_controlled_by,
};
use controller_runtime::queue::Queue;
use controller_runtime::recorder::{Recorder, reference_to};
use futures::FutureExt as _;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use k8s_openapi::api::batch::v1::{CronJob, CronJobStatus, Job};
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::api::{DeleteParams, PostParams, Preconditions};
use kube::{Client, Resource, ResourceExt};
use serde_json::json;
use values::cron::Schedule;

use crate::own_writes::OwnWrites;
use due::Due;

/// The margin added to the requeue delay, so that the scheduled time has certainly passed when the
/// CronJob is reconciled.
const REQUEUE_MARGIN: Duration = Duration::from_millis(100);

/// The annotation that holds the time for which a Job was scheduled.
const SCHEDULED_TIME: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

/// Runs the CronJob controller until shutdown.
pub async fn run(context: Context) {
    let controller = Arc::new(CronJobs {
        clock: context.clock,
        client: context.client.clone(),
        recorder: context.recorder("cronjob-controller"),
        cron_jobs: context.informer(),
        jobs: context.informer(),
        own: OwnWrites::default(),
        written: OwnWrites::default(),
        queue: Queue::new(),
    });
    if !all_synced!(context, controller.cron_jobs, controller.jobs) {
        return;
    }
    queue_changes(&controller.cron_jobs, &controller.queue, |_| true);
    on_change(&controller.jobs, &controller, CronJobs::job_changed);
    reconcile_keys(
        &context,
        "cronjob",
        context.workers,
        &controller.queue,
        &controller,
        |it, key| it.reconcile(key).boxed(),
    )
    .await;
}

struct CronJobs {
    client: Client,
    recorder: Recorder,
    cron_jobs: Informer<CronJob>,
    jobs: Informer<Job>,
    own: OwnWrites,
    written: OwnWrites,
    queue: Queue<ObjectKey>,
    clock: Clock,
}

impl CronJobs {
    fn job_changed(&self, change: &Change<Job>) {
        let job = change.object();
        let owner = controller_of(job.meta()).filter(|of| of.kind == "CronJob");
        if let Some(owner) = owner {
            self.queue.add(ObjectKey::new(job.namespace().unwrap_or_default(), &owner.name));
        }
    }

    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        // Order: check for unobserved writes before reading the CronJob. Otherwise the copy that is
        // used could be older than the copy that was checked.
        let unseen = self.own.unseen(key, |k| self.cron_jobs.get(k));
        let Some(cron_job) = self.cron_jobs.try_get(key)? else {
            self.own.forget(key);
            self.written.forget(key);
            return Ok(None);
        };
        if let Some(object) = unseen.or_else(|| self.written.unseen(key, |k| self.jobs.get(k))) {
            return Err(Error::Behind(object.to_string()));
        }
        self.jobs.check_controlled_by(&cron_job.metadata)?;
        let mut jobs = self.jobs.controlled_by(&cron_job.metadata);
        jobs.sort_by_key(|job| start_time(job));
        let before = cron_job.status.clone().unwrap_or_default();
        let mut status = before.clone();
        let controlled = jobs.len();
        self.add_listed_jobs(key, &status, &mut jobs).await?;
        self.update_active_jobs(&cron_job, &jobs, &mut status);
        // An old Job that cannot be deleted must not keep new Jobs from starting.
        self.clean_up(&cron_job, &jobs[..controlled]).await;
        let result = self.sync_jobs(key, &cron_job, &jobs, &mut status).await;
        if status != before {
            self.write_status(key, &cron_job, &status).await?;
        }
        result
    }

    /// Adds the active Jobs that exist, but that the cache does not show as controlled. An
    /// undeleted Job gets its owner only after the CronJob is back.
    async fn add_listed_jobs(
        &self,
        key: &ObjectKey,
        status: &CronJobStatus,
        jobs: &mut Vec<Arc<Job>>,
    ) -> Result<(), Error> {
        let api = Api::<Job>::namespaced(self.client.clone(), &key.namespace);
        for ObjectReference { name, uid, .. } in status.active.iter().flatten() {
            let is_unknown = jobs.iter().all(|job| job.metadata.uid != *uid);
            if let Some(name) = name
                .as_deref()
                .filter(|it| is_unknown && values::formats::dns_subdomain(it).is_empty())
            {
                jobs.extend(
                    api.get_opt(name).await?.filter(|it| it.metadata.uid == *uid).map(Arc::new),
                );
            }
        }
        Ok(())
    }

    /// Updates the list of active Jobs and the last successful time in the status.
    fn update_active_jobs(
        &self,
        cron_job: &CronJob,
        jobs: &[Arc<Job>],
        status: &mut CronJobStatus,
    ) {
        let mut active = status.active.take().unwrap_or_default();
        for job in jobs {
            let is_listed = active.iter().any(|r| r.uid == job.metadata.uid);
            match finished_condition(job) {
                // A manually created Job does not block scheduled Jobs and is not replaced by them.
                None if !is_listed => {
                    let prefix = "Saw a job that the controller did not create or forgot";
                    self.recorder.warning(
                        cron_job,
                        "UnexpectedJob",
                        format!("{prefix}: {}", job.name_any()),
                    );
                }
                Some(outcome) => {
                    if is_listed {
                        let name = job.name_any();
                        let message = format!("Saw completed job: {name}, condition: {outcome}");
                        self.recorder.normal(cron_job, "SawCompletedJob", message);
                    }
                    active.retain(|r| r.uid != job.metadata.uid);
                    let completed = job.status.as_ref().and_then(|s| s.completion_time.clone());
                    if outcome == "Complete" && completed > status.last_successful_time {
                        status.last_successful_time = completed;
                    }
                }
                None => {}
            }
        }
        active.retain(|reference| {
            let known = jobs.iter().any(|job| job.metadata.uid == reference.uid);
            if !known {
                let name = reference.name.as_deref().unwrap_or_default();
                let message = format!("Active job went missing: {name}");
                self.recorder.normal(cron_job, "MissingJob", message);
            }
            known
        });
        status.active = (!active.is_empty()).then_some(active);
    }

    async fn sync_jobs(
        &self,
        key: &ObjectKey,
        cron_job: &CronJob,
        jobs: &[Arc<Job>],
        status: &mut CronJobStatus,
    ) -> ReconcileResult {
        let spec = &cron_job.spec;
        if is_being_deleted(cron_job.meta()) || spec.suspend.unwrap_or_default() {
            return Ok(None);
        }
        let Some((schedule, zone)) = self.schedule(cron_job) else { return Ok(None) };
        let now = self.clock.now();
        let Some(next) = schedule.next(now, &zone) else {
            // Compat: kube-controller-manager reports a schedule that never fires with this
            // message.
            let cause = "time difference between two schedules is less than 1 second";
            let message = format!("invalid schedule: {} : {cause}", spec.schedule);
            self.recorder.warning(cron_job, "InvalidSchedule", message);
            return Ok(None);
        };
        match due::due(cron_job, &schedule, &zone, now) {
            Due::Not => {}
            Due::TooLate(at) => {
                let at = at.strftime("%a, %d %b %Y %H:%M:%S +0000");
                let message = format!("Missed scheduled time to start a job: {at}");
                self.recorder.warning(cron_job, "MissSchedule", message);
            }
            Due::At { time, many_missed } => {
                if many_missed {
                    let message = "too many missed start times. Set or decrease \
                                   .spec.startingDeadlineSeconds or check clock skew";
                    self.recorder.warning(cron_job, "TooManyMissedTimes", message);
                }
                self.start(key, cron_job, jobs, status, (time, &zone)).await?;
            }
        }
        Ok(Some(next.duration_since(now).unsigned_abs() + REQUEUE_MARGIN))
    }

    /// Parses the CronJob's schedule and time zone. If either is invalid, records a warning event
    /// and returns `None`.
    fn schedule(&self, cron_job: &CronJob) -> Option<(Schedule, TimeZone)> {
        let line = &cron_job.spec.schedule;
        // The empty name stands for UTC.
        let name = cron_job.spec.time_zone.as_deref().unwrap_or_default();
        let zone = values::zone::find(name).inspect_err(|cause| {
            let message = format!("invalid timeZone: {name:?}: {cause}");
            self.recorder.warning(cron_job, "UnknownTimeZone", message);
        });
        let zone = zone.ok()?;
        if line.contains("TZ") {
            let message = format!(
                "CRON_TZ or TZ used in schedule {line:?} is not officially supported, see \
                 https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more \
                 details"
            );
            self.recorder.warning(cron_job, "UnsupportedSchedule", message);
        }
        match Schedule::parse(line) {
            Ok(schedule) => Some((schedule, zone)),
            Err(cause) => {
                let message = format!("unparseable schedule: {line:?} : {cause}");
                self.recorder.warning(cron_job, "UnparseableSchedule", message);
                None
            }
        }
    }

    async fn start(
        &self,
        key: &ObjectKey,
        cron_job: &CronJob,
        jobs: &[Arc<Job>],
        status: &mut CronJobStatus,
        (time, zone): (Timestamp, &TimeZone),
    ) -> Result<(), Error> {
        let policy = cron_job.spec.concurrency_policy.as_deref();
        let running = status.active.clone().unwrap_or_default();
        let job = job_for(cron_job, time, zone);
        if running.iter().any(|it| it.name == job.metadata.name) {
            return Ok(());
        }
        if policy == Some("Forbid") && !running.is_empty() {
            let message = "Not starting job because prior execution is running and concurrency \
                           policy is Forbid";
            self.recorder.normal(cron_job, "JobAlreadyActive", message);
            return Ok(());
        }
        self.confirm_last_run(key, cron_job).await?;
        if policy == Some("Replace") {
            let uids: Vec<_> = running.iter().map(|r| r.uid.clone()).collect();
            for job in jobs.iter().filter(|job| uids.contains(&job.metadata.uid)) {
                self.delete(cron_job, job).await?;
            }
            status.active = None;
        }
        let Some(job) = self.create(cron_job, &job).await? else {
            return Ok(());
        };
        self.written.wrote(key, &job);
        let active = status.active.get_or_insert_default();
        if !active.iter().any(|r| r.uid == job.metadata.uid) {
            active.push(ObjectReference { field_path: None, ..reference_to(&job) });
        }
        status.last_schedule_time = Some(Time(time));
        Ok(())
    }

    /// Checks that the server records the same last run as the cached CronJob. The cache can lack a
    /// status write whose outcome was unknown, because the controller cannot wait for such a write.
    async fn confirm_last_run(&self, key: &ObjectKey, cached: &CronJob) -> Result<(), Error> {
        let api = Api::<CronJob>::namespaced(self.client.clone(), &key.namespace);
        match api.get_opt(&key.name).await? {
            Some(live) if live.uid() == cached.uid() && last_run(&live) == last_run(cached) => {
                Ok(())
            }
            _ => Err(Error::Behind(key.to_string())),
        }
    }

    /// Creates the Job, or fetches it if it already exists. Returns `None` if the existing Job does
    /// not belong to this CronJob.
    async fn create(&self, cron_job: &CronJob, job: &Job) -> Result<Option<Job>, Error> {
        let namespace = cron_job.namespace().unwrap_or_default();
        let api = Api::<Job>::namespaced(self.client.clone(), &namespace);
        match api.create(&PostParams::default(), job).await {
            Ok(created) => {
                let message = format!("Created job {}", created.name_any());
                self.recorder.normal(cron_job, "SuccessfulCreate", message);
                Ok(Some(created))
            }
            Err(error) if is_already_exists(&error) => {
                let found = api.get_opt(&job.name_any()).await?;
                Ok(found.filter(|found| is_controlled_by(found.meta(), cron_job)))
            }
            Err(error) => {
                if !is_namespace_terminating(&error) {
                    let message = format!("Error creating job: {}", message_of(&error));
                    self.recorder.warning(cron_job, "FailedCreate", message);
                }
                Err(error.into())
            }
        }
    }

    /// Deletes the oldest finished Jobs that exceed the history limits, except those whose run the
    /// CronJob's status does not record yet.
    async fn clean_up(&self, cron_job: &CronJob, jobs: &[Arc<Job>]) {
        let spec = &cron_job.spec;
        let limits = [
            ("Complete", spec.successful_jobs_history_limit),
            ("Failed", spec.failed_jobs_history_limit),
        ];
        for (outcome, limit) in limits {
            let Some(limit) = limit.and_then(|l| usize::try_from(l).ok()) else { continue };
            let of_kind: Vec<_> = jobs
                .iter()
                .filter(|job| {
                    finished_condition(job) == Some(outcome) && !is_being_deleted(job.meta())
                })
                .collect();
            let surplus = of_kind.iter().take(of_kind.len().saturating_sub(limit));
            for job in surplus.filter(|job| !is_unrecorded(cron_job, job)) {
                // An event reports a failure, and the next reconciliation tries again.
                let _ = self.delete(cron_job, job).await;
            }
        }
    }

    async fn delete(&self, cron_job: &CronJob, job: &Job) -> Result<(), Error> {
        let namespace = cron_job.namespace().unwrap_or_default();
        let api = Api::<Job>::namespaced(self.client.clone(), &namespace);
        let params = DeleteParams::background()
            .preconditions(Preconditions { uid: job.uid(), resource_version: None });
        let deleted = api.delete(&job.name_any(), &params).await;
        match api.ignore_if_gone(job.meta(), deleted).await {
            Ok(_) => {
                let message = format!("Deleted job {}", job.name_any());
                self.recorder.normal(cron_job, "SuccessfulDelete", message);
                Ok(())
            }
            Err(error) => {
                let message = format!("Deleted job: {}", message_of(&error));
                self.recorder.warning(cron_job, "FailedDelete", message);
                Err(error.into())
            }
        }
    }

    async fn write_status(
        &self,
        key: &ObjectKey,
        cron_job: &CronJob,
        status: &CronJobStatus,
    ) -> Result<(), Error> {
        let fields = json!({
            "metadata": {
                "uid": cron_job.meta().uid,
                "resourceVersion": cron_job.meta().resource_version,
            },
            "status": {
                "active": status.active,
                "lastScheduleTime": status.last_schedule_time,
                "lastSuccessfulTime": status.last_successful_time,
            },
        });
        let api = Api::<CronJob>::namespaced(self.client.clone(), &key.namespace);
        let written = api.update_fields(&key.name, Some("status"), &fields).await;
        if let Some(written) = api.ignore_if_gone(cron_job.meta(), written).await? {
            self.own.wrote(key, &written);
        }
        Ok(())
    }
}

fn last_run(cron_job: &CronJob) -> Option<Timestamp> {
    Some(cron_job.status.as_ref()?.last_schedule_time.as_ref()?.0)
}

/// Returns whether a Job was scheduled for a later time than the last run that the status records.
/// A manually created Job has no such time.
fn is_unrecorded(cron_job: &CronJob, job: &Job) -> bool {
    let time = job.annotations().get(SCHEDULED_TIME).and_then(|it| it.parse::<Timestamp>().ok());
    time.is_some_and(|time| last_run(cron_job).is_none_or(|last| time > last))
}

fn start_time(job: &Job) -> Option<Timestamp> {
    let start = job.status.as_ref().and_then(|s| s.start_time.as_ref());
    start.or(job.metadata.creation_timestamp.as_ref()).map(|t| t.0)
}

/// Returns `Complete` or `Failed` if the Job has finished.
fn finished_condition(job: &Job) -> Option<&str> {
    let conditions = job.status.as_ref()?.conditions.as_deref()?;
    let is_end = |type_: &str| matches!(type_, "Complete" | "Failed");
    let end = conditions.iter().find(|c| is_end(&c.type_) && c.status == "True")?;
    Some(&end.type_)
}

/// Builds the Job for a scheduled time. The Job's name ends with that time in minutes since the
/// Unix epoch.
fn job_for(cron_job: &CronJob, time: Timestamp, zone: &TimeZone) -> Job {
    let template = cron_job.spec.job_template.clone();
    let of_template = template.metadata.unwrap_or_default();
    let mut annotations = of_template.annotations.unwrap_or_default();
    let at = due::rfc3339(time, zone);
    annotations.insert(SCHEDULED_TIME.into(), at);
    Job {
        metadata: ObjectMeta {
            name: Some(format!("{}-{}", cron_job.name_any(), time.as_second() / 60)),
            namespace: cron_job.namespace(),
            labels: of_template.labels,
            annotations: Some(annotations),
            owner_references: Some(vec![controller_reference(cron_job)]),
            ..ObjectMeta::default()
        },
        spec: template.spec,
        status: None,
    }
}
