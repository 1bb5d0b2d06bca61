//! Occasional shortages of space: an operator raises the NOSPACE alarm and disarms it, or the disks
//! of some members fill up and are freed.
//!
//! While the alarm is active, no client may add data. The observers check this rule when entries
//! are applied. Full disks end without a command, so the cluster must then settle by itself.
//!
//! Must not know: which faults are active.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, AlarmType};

use crate::clock;
use crate::cluster::SimCluster;
use crate::features::Feature;
use crate::operator_client::{OperatorClient, OperatorTask, Pause, RETRY_INTERVAL};
use crate::plan::SimPlan;

/// Starts the operator if the run has alarms or full disks.
pub(crate) fn start(cluster: &Arc<SimCluster>, plan: &SimPlan) -> OperatorTask<OperatorClient> {
    let operator = OperatorClient::new(cluster, "alarms");
    let is_on = cluster.world.has(Feature::Alarms) || cluster.world.has(Feature::FullDisks);
    let interval_ms = plan.between_alarms_ms;
    OperatorTask::start(is_on.then_some(move |pause| toggle_alarm(operator, pause, interval_ms)))
}

/// Disarms any alarm that is still active. A majority must be healthy.
pub(crate) async fn finish(alarms: OperatorTask<OperatorClient>) {
    if let Some(mut operator) = alarms.join().await {
        operator.disarm().await;
    }
}

async fn toggle_alarm(
    mut operator: OperatorClient,
    pause: Pause,
    (low, high): (u64, u64),
) -> OperatorClient {
    loop {
        clock::pass(operator.dice.millis(low, high)).await;
        if pause.is_on() {
            return operator;
        }
        let has = |feature| operator.cluster.world.has(feature);
        if !has(Feature::Alarms) || (has(Feature::FullDisks) && operator.dice.chance(400)) {
            operator.fill_disks().await;
            continue;
        }
        operator.send_alarm(AlarmAction::Activate).await;
        clock::pass(operator.dice.millis(200, 5_000)).await;
        operator.disarm().await;
    }
}

impl OperatorClient {
    /// Fills the disks of about half of the members for a while. A restart frees a disk.
    async fn fill_disks(&mut self) {
        let mut filled = Vec::new();
        for member in self.cluster.running() {
            if let Some(process) = self.cluster.process(member).filter(|_| self.dice.chance(500)) {
                process.volume.fill(&mut self.dice);
                let space = process.volume.measure();
                self.cluster.world.note(format_args!("m{member} is short of space: {space:?}"));
                process.observer.was_short.store(true, Ordering::Relaxed);
                filled.push(process);
            }
        }
        clock::pass(self.dice.millis(200, 5_000)).await;
        filled.iter().for_each(|process| process.volume.free());
    }

    /// Disarms the alarm, retrying until a member confirms it.
    async fn disarm(&mut self) {
        while !self.send_alarm(AlarmAction::Deactivate).await {
            clock::pass(RETRY_INTERVAL).await;
        }
    }

    async fn send_alarm(&mut self, action: AlarmAction) -> bool {
        let request = AlarmRequest {
            action: action.into(),
            // A repair changes the ID, but the operator must disarm the alarm that it has raised.
            member_id: self.cluster.victim_id(0).unwrap_or(self.cluster.id(0)).0,
            alarm: AlarmType::Nospace.into(),
        };
        let call = self.call(action.as_str_name(), |process| {
            let mut client = process.maintenance();
            async move { client.alarm(request).await }
        });
        matches!(call.await, Some(Ok(_)))
    }
}
