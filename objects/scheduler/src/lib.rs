//! The scheduler: assigns each unscheduled pod to the most suitable node.
//!
//! One loop owns the `queue` and the `snapshot`. It applies the changes that the `watches` have
//! sent (`inputs`), pops a pod and chooses a node (`framework`). Separate tasks write the outcome
//! (`binding`, `failure`) while the loop continues, and report back to the loop.
//!
//! Invariants: each decision sees all earlier decisions, even those not yet written. At most one
//! task works on a pod's scheduling attempt, and the next attempt begins after that task reports.
//! Whatever a write may have taken stays reserved until a watch shows what became of the write.
//!
//! Must not know: who created the pod, or how its node runs it.

mod binding;
mod devices;
mod events;
mod failure;
mod framework;
mod inputs;
mod metrics;
mod pod_metrics;
mod quantity;
mod queue;
mod snapshot;
#[cfg(test)]
mod tests;
mod watches;
mod write_error;
#[cfg(test)]
mod write_tests;
mod writer;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use controller_runtime::context::Context;
use controller_runtime::health::supervise;
use controller_runtime::key::ObjectKey;
use controller_runtime::metrics::count_busy_time;
use framework::cycle::{Cycle, SchedulingFailure};
use framework::placement::Placement;
use framework::plugins::dynamic_resources;
use framework::plugins::volume_binding::VolumeReservations;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::devices::inventory::DeviceInventory;
use binding::ReservingWrites;
use failure::FailureReport;
use queue::{PodQueue, Trigger};
use snapshot::{PodInfo, Snapshot, UnseenWrites};
use watches::SchedulerInput;
use write_error::{BindingError, WriteError};
use writer::SchedulerWriter;

pub use framework::config::error::ConfigFieldError;
pub use framework::config::{SchedulerConfig, SchedulerConfigError};
pub use pod_metrics::render_pod_metrics;

/// Runs the scheduler until shutdown.
pub async fn run(context: Context, config: SchedulerConfig) {
    for field in config.process_fields.keys() {
        tracing::warn!(field, "this field of the scheduler's configuration has no effect");
    }
    metrics::register();
    let (runtime, stop) = (tokio::runtime::Handle::current(), context.shutdown.child_token());
    let _stops_when_dropped = stop.clone().drop_guard();
    // Scheduling is CPU-bound, and device allocation can take seconds, so the scheduler gets its
    // own thread.
    let health = supervise::current();
    let thread = tokio::task::spawn_blocking(move || {
        runtime.block_on(health.supervise(async {
            let work = Scheduler::new(context, config).work();
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = count_busy_time("scheduler", "pods", work) => {}
            }
        }));
    });
    if let Err(error) = thread.await {
        tracing::error!(%error, "the scheduler has stopped");
    }
}

struct Scheduler {
    config: SchedulerConfig,
    inbox: UnboundedReceiver<SchedulerInput>,
    writer: Arc<SchedulerWriter>,
    queue: PodQueue,
    snapshot: Snapshot,
    volumes: VolumeReservations,
    devices: DeviceInventory,
    /// The bindings in progress that wait for volumes or devices, by pod UID.
    slow_bindings: HashMap<String, Arc<Placement>>,
    /// The UIDs of the pods that have reservations in `volumes` or `devices`.
    reserving: HashSet<String>,
    /// The earlier writes of queued pods, by pod UID.
    unseen: HashMap<String, UnseenWrites>,
    search_start: usize,
}

impl Scheduler {
    fn new(context: Context, mut config: SchedulerConfig) -> Self {
        let (sender, inbox) = unbounded_channel();
        // Each run connects to the extenders anew, because a client ends with its runtime.
        config.extenders = config.extenders.iter().cloned().collect();
        let writer = Arc::new(SchedulerWriter::new(context, config.extenders.clone(), sender));
        writer.spawn(binding::take_over_devices);
        Self {
            inbox,
            writer,
            queue: PodQueue::new(config.backoff_first, config.backoff_max, config.parked_max),
            snapshot: Snapshot::default(),
            volumes: VolumeReservations::default(),
            devices: DeviceInventory::default(),
            slow_bindings: HashMap::new(),
            reserving: HashSet::new(),
            unseen: HashMap::new(),
            search_start: 0,
            config,
        }
    }

    async fn work(mut self) {
        self.writer.objects.synced().await;
        let _published = pod_metrics::publish(&self.writer.objects.pods);
        let pool = supervise::current().add_pool(1);
        self.apply_first_lists();
        loop {
            let busy = pool.mark_busy(0);
            while let Ok(input) = self.inbox.try_recv() {
                self.apply_guarded(input);
            }
            if let Some(pod) = self.queue.pop() {
                self.schedule_guarded(pod).await;
                // Yield, so that `run` can notice a shutdown.
                tokio::task::yield_now().await;
                continue;
            }
            drop(busy);
            let input = match self.queue.next_timer() {
                Some(due) => tokio::time::timeout_at(due, self.inbox.recv()).await.ok().flatten(),
                None => self.inbox.recv().await,
            };
            if let Some(input) = input {
                self.apply_guarded(input);
            }
        }
    }

    /// Schedules a pod. If scheduling panics, the pod is retried after its backoff.
    async fn schedule_guarded(&mut self, pod: Arc<PodInfo>) {
        if let Some(unseen) = self.unseen.get(&pod.uid) {
            unseen.remove_placeholders(&pod, &mut self.snapshot);
        }
        if supervise::current().guard_async(&pod.key, self.schedule(pod.clone())).await.is_none() {
            self.queue.park(&pod.uid, &[]);
        }
        if let Some(unseen) = self.unseen.get(&pod.uid) {
            unseen.add_placeholders(&pod, &mut self.snapshot);
        }
    }

    async fn schedule(&mut self, pod: Arc<PodInfo>) {
        match self.decide(&pod).await {
            Ok(Some(placement)) => self.start_binding(Arc::new(placement)),
            Ok(None) => {
                self.queue.park(&pod.uid, &[Trigger::Devices]);
                self.queue.count_gated(&pod.uid);
            }
            Err(failure) => self.fail(pod, failure),
        }
    }

    /// Chooses a placement for the pod. Returns `None` if the pod's ResourceClaims do not exist
    /// yet, or if its last attempt still reserves volumes or devices.
    async fn decide(&mut self, pod: &Arc<PodInfo>) -> Result<Option<Placement>, SchedulingFailure> {
        if self.reserving.contains(&pod.uid) {
            return Ok(None);
        }
        let profile = self.config.profiles.get(pod.scheduler_name());
        let profile = profile.expect("only pods with a profile enter the queue");
        let cycle = Cycle {
            now: self.writer.context.clock.now(),
            pod,
            profile,
            snapshot: &self.snapshot,
            objects: &self.writer.objects,
            volumes: &self.volumes,
            devices: &self.devices,
            unseen: self.unseen.get(&pod.uid),
            extenders: self.config.extenders.iter().filter(|it| it.is_interested_in(pod)).collect(),
        };
        if profile.waits_for_claims && dynamic_resources::claims_of(&cycle).is_none() {
            return Ok(None);
        }
        let attempt = self.queue.begin_attempt(&pod.uid);
        let node = cycle.decide(&mut self.search_start).await;
        attempt.record_search();
        let placement = Placement::new(&cycle, pod.clone(), profile.clone(), node?);
        Ok(Some(placement?))
    }

    fn start_binding(&mut self, placement: Arc<Placement>) {
        self.place(placement.pod.clone(), &placement.node);
        for choice in &placement.volumes {
            self.volumes.reserve(choice, &placement.node);
        }
        for (claim, allocation) in &placement.devices.claims {
            if allocation.is_some() {
                self.devices.set_pending(ObjectKey::of(&**claim), allocation.as_ref());
            }
        }
        if placement.is_slow() {
            self.reserving.insert(placement.pod.uid.clone());
            self.slow_bindings.insert(placement.pod.uid.clone(), placement.clone());
        }
        let health = supervise::current();
        let attempt = self.queue.entry(&placement.pod.uid).and_then(|entry| entry.attempt);
        self.writer.spawn(|writer| async move {
            let mut writes = ReservingWrites::new(&writer);
            let outcome =
                health.guard_async(&placement.pod.key, placement.write(&mut writes)).await;
            let outcome = outcome.unwrap_or(Err(BindingError::Panicked));
            if let (Ok(()), Some(attempt)) = (&outcome, attempt) {
                attempt.record_binding(placement.pod.scheduler_name());
            }
            writer.send(SchedulerInput::BindingEnd(placement.clone(), outcome));
            if placement.is_slow() {
                writes.settle().await;
                writer.send(SchedulerInput::WritesSettled(placement));
            }
        });
    }

    fn release_reservations(&mut self, placement: &Placement) {
        self.reserving.remove(&placement.pod.uid);
        for choice in &placement.volumes {
            self.volumes.release(choice);
            self.queue.wake(Trigger::Storage);
        }
        for (claim, _) in placement.devices.claims.iter().filter(|(_, new)| new.is_some()) {
            self.devices.set_pending(ObjectKey::of(&**claim), None);
            self.apply(SchedulerInput::ResourceClaim(ObjectKey::of(&**claim)));
        }
    }

    fn end_binding(&mut self, placement: &Placement, outcome: Result<(), BindingError>) {
        let uid = &placement.pod.uid;
        self.slow_bindings.remove(uid);
        if placement.abort.is_cancelled() {
            // If the abort came too late, the preemptor has to choose its victims again.
            self.queue.wake(Trigger::Capacity);
        }
        if matches!(outcome, Err(BindingError::VolumeWaitAborted))
            && placement.preemptor.get().is_none()
        {
            let pod = placement.pod.key.name.clone();
            let note = BindingError::VolumeWait(WriteError::PodDeleted { pod });
            let event =
                events::PodEvent::new(&placement.pod, "FailedScheduling", "Scheduling", note);
            self.writer.events.record(event);
        }
        // A pod that is not in the queue any more was deleted, or was bound despite the error.
        if let (Err(error), Some(entry)) = (outcome, self.queue.entry(uid)) {
            let pod = entry.pod.clone();
            self.snapshot.remove(uid);
            let unseen = self.unseen.entry(uid.clone()).or_default();
            if error.may_be_bound() {
                unseen.record_binding(&placement.node);
            } else if let Some(preemptor) = placement.preemptor.get() {
                let note = format!(
                    "Preempted by pod {} on node {} (in kube-scheduler memory).",
                    preemptor.uid, placement.node
                );
                let event = events::PodEvent::new(&pod, "Preempted", "Preempting", note);
                self.writer.events.record(event.caused_by(preemptor));
            }
            unseen.add_placeholders(&pod, &mut self.snapshot);
            self.queue.wake(Trigger::Capacity);
            self.fail(pod, error.into());
        }
    }

    fn fail(&mut self, pod: Arc<PodInfo>, mut failure: SchedulingFailure) {
        let mut displaced = Vec::new();
        if let Some(preemption) = failure.preemption.as_mut().filter(|it| !it.victims.is_empty()) {
            let nominees =
                self.snapshot.node(&preemption.node).into_iter().flat_map(|it| &it.nominees);
            displaced.extend(nominees.filter(|other| other.priority < pod.priority).cloned());
            // A victim that is not bound yet goes back to the queue and need not be deleted.
            preemption.victims.retain(|victim| {
                let Some(binding) = self.slow_bindings.get(&victim.uid) else { return true };
                binding.preemptor.get_or_init(|| pod.clone());
                binding.abort.cancel();
                false
            });
        }
        for other in &displaced {
            self.nominate(other, None);
        }
        self.nominate(&pod, failure.preemption.as_ref().map(|it| it.node.as_str()));
        let Some(entry) = self.queue.entry(&pod.uid) else { return };
        if let Some(attempt) = entry.attempt {
            attempt.record_failure(pod.scheduler_name(), failure.triggers.is_empty());
        }
        let event_count = entry.series.count(&failure.message);
        let report = FailureReport { pod, failure, displaced, event_count };
        self.writer.spawn(|writer| report.write(writer, supervise::current()));
    }
}
