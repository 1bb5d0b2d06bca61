//! Writes the results of a failed scheduling attempt: the pod's condition and event, and the
//! deletion of its preemption victims.
//!
//! Invariants: a pod that has a node never gets `PodScheduled=False`. The nomination is stored
//! before a victim is deleted, so a restarted scheduler keeps the freed capacity for the same pod.

use std::sync::Arc;

use controller_runtime::api::disrupt::delete_with_condition;
use controller_runtime::error::is_rejected;
use controller_runtime::health::TaskHealth;
use controller_runtime::objects::pods;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::binding::free_claim;
use crate::events::PodEvent;
use crate::framework::cycle::SchedulingFailure;
use crate::framework::plugins::default_preemption::VICTIM_REASON;
use crate::snapshot::{PodInfo, VictimDeletion, nominated_node};
use crate::watches::SchedulerInput;
use crate::write_error::WriteError;
use crate::writer::SchedulerWriter;

pub(super) struct FailureReport {
    pub(super) pod: Arc<PodInfo>,
    pub(super) failure: SchedulingFailure,
    /// Pods of lower priority that lose their nomination for the same node.
    pub(super) displaced: Vec<Arc<PodInfo>>,
    /// The count for the `FailedScheduling` event, or `None` if the same event was written
    /// recently.
    pub(super) event_count: Option<u32>,
}

impl FailureReport {
    pub(super) async fn write(mut self, writer: Arc<SchedulerWriter>, health: Arc<TaskHealth>) {
        let result = health.guard_async(&self.pod.key, self.try_write(&writer)).await;
        if let Err(error) = result.unwrap_or(Err(WriteError::ReportPanicked)) {
            tracing::info!(controller = "scheduler", key = %self.pod.key, %error, "requeuing");
            self.failure.triggers.clear();
        }
        writer.send(SchedulerInput::Park(self.pod.uid.clone(), self.failure.triggers));
    }

    async fn try_write(&self, writer: &SchedulerWriter) -> Result<(), WriteError> {
        let pod = &*self.pod;
        let stored = writer
            .edit(writer.api(pod), &*pod.object, &|it| {
                Ok(self.patch(it, writer.context.clock.now()))
            })
            .await?;
        if pods::node_name(&stored).is_some() {
            return Ok(());
        }
        if let Some(count) = self.event_count {
            let event = PodEvent::new(pod, "FailedScheduling", "Scheduling", &self.failure.message);
            writer.events.record(event.with_count(count));
        }
        if let Some(claim) = &self.failure.claim_to_free {
            Box::pin(free_claim(writer, pod, claim)).await?;
        }
        for other in &self.displaced {
            writer.write_nomination(other, None).await;
        }
        let Some(preemption) = &self.failure.preemption else { return Ok(()) };
        let mut deletions = Vec::new();
        for victim in preemption.victims.iter().filter(|victim| !victim.is_terminating()) {
            deletions.push(self.preempt(writer, victim, &preemption.node));
        }
        futures::future::join_all(deletions).await.into_iter().collect()
    }

    fn patch(&self, pod: &Pod, now: Timestamp) -> Option<Value> {
        let SchedulingFailure { message, triggers, preemption, .. } = &self.failure;
        let node = preemption.as_ref().map(|preemption| preemption.node.as_str());
        let old = pods::condition(pod, "PodScheduled").filter(|old| old.status == "False");
        // A new message is always written, because the cached pod may not show the previous message
        // yet.
        let is_current = self.event_count != Some(1)
            && nominated_node(pod) == node
            && old.is_some_and(|old| {
                old.message.as_ref() == Some(message)
                    && old.observed_generation == pod.metadata.generation
            });
        if is_current || pods::node_name(pod).is_some() {
            return None;
        }
        let since = old.and_then(|old| old.last_transition_time.as_ref());
        Some(json!({ "status": { "nominatedNodeName": node, "conditions": [{
            "type": "PodScheduled",
            "status": "False",
            "reason": if triggers.is_empty() { "SchedulerError" } else { "Unschedulable" },
            "message": message,
            "observedGeneration": pod.metadata.generation,
            "lastTransitionTime": values::time::text(since.map_or(now, |it| it.0)),
        }] } }))
    }

    async fn preempt(
        &self,
        writer: &SchedulerWriter,
        victim: &PodInfo,
        node: &str,
    ) -> Result<(), WriteError> {
        let _permit = writer.begin_call().await;
        let profile = self.pod.scheduler_name();
        let cause = json!({
            "reason": VICTIM_REASON,
            "message": format!("{profile}: preempting to accommodate a higher priority pod"),
            "observedGeneration": victim.object.metadata.generation,
        });
        let deleted = delete_with_condition(
            &writer.context.client,
            &victim.object,
            cause,
            writer.context.clock.now(),
        )
        .await;
        writer.send(SchedulerInput::Preempted {
            preemptor: self.pod.uid.clone(),
            victim: victim.stored_uid().to_owned(),
            deletion: match &deleted {
                Ok(_) => VictimDeletion::Accepted,
                Err(error) if is_rejected(error) => VictimDeletion::Rejected,
                Err(_) => VictimDeletion::Unknown,
            },
        });
        if deleted? {
            let note = format!("Preempted by pod {} on node {node}", self.pod.uid);
            let event = PodEvent::new(victim, "Preempted", "Preempting", note);
            writer.events.record(event.caused_by(&self.pod));
        }
        Ok(())
    }
}
