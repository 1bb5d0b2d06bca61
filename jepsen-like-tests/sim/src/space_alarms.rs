//! A simulated operator that occasionally raises the NOSPACE alarm and then disarms it.
//!
//! While the alarm is active, no client may add data. The observers check this rule when entries
//! are applied.
//!
//! Must not know: which faults are active.

use std::sync::Arc;

use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmRequest, AlarmType};

use crate::clock;
use crate::cluster::SimCluster;
use crate::operator_client::{AGAIN, DeskWork, OperatorClient, Pause};
use crate::plan::SimPlan;

/// Starts the operator if the plan includes alarms.
pub(crate) fn start(cluster: &Arc<SimCluster>, plan: &SimPlan) -> DeskWork<OperatorClient> {
    let desk = OperatorClient::new(cluster, "alarms");
    DeskWork::start(plan.between_alarms_ms.map(|between| move |pause| work(desk, pause, between)))
}

/// Disarms any alarm that is still active. All faults must have been healed first.
pub(crate) async fn finish(alarms: DeskWork<OperatorClient>) {
    if let Some(mut desk) = alarms.end().await {
        desk.disarm().await;
    }
}

async fn work(mut desk: OperatorClient, pause: Pause, (low, high): (u64, u64)) -> OperatorClient {
    loop {
        clock::pass(desk.dice.millis(low, high)).await;
        if pause.is_on() {
            return desk;
        }
        desk.alarm(AlarmAction::Activate).await;
        clock::pass(desk.dice.millis(200, 5_000)).await;
        desk.disarm().await;
    }
}

impl OperatorClient {
    /// Disarms the alarm, retrying until a member confirms it.
    async fn disarm(&mut self) {
        while !self.alarm(AlarmAction::Deactivate).await {
            clock::pass(AGAIN).await;
        }
    }

    async fn alarm(&mut self, action: AlarmAction) -> bool {
        let request = AlarmRequest {
            action: action.into(),
            member_id: self.cluster.id(0).0,
            alarm: AlarmType::Nospace.into(),
        };
        let asked = self.ask(action.as_str_name(), |process| {
            let mut client = process.maintenance();
            async move { client.alarm(request).await }
        });
        matches!(asked.await, Some(Ok(_)))
    }
}
