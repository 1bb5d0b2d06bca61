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
use crate::operator_client::{OperatorClient, OperatorTask, Pause, RETRY_INTERVAL};
use crate::plan::SimPlan;

/// Starts the operator if the plan includes alarms.
pub(crate) fn start(cluster: &Arc<SimCluster>, plan: &SimPlan) -> OperatorTask<OperatorClient> {
    let operator = OperatorClient::new(cluster, "alarms");
    OperatorTask::start(
        plan.between_alarms_ms
            .map(|interval_ms| move |pause| toggle_alarm(operator, pause, interval_ms)),
    )
}

/// Disarms any alarm that is still active. All faults must have been healed first.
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
        operator.send_alarm(AlarmAction::Activate).await;
        clock::pass(operator.dice.millis(200, 5_000)).await;
        operator.disarm().await;
    }
}

impl OperatorClient {
    /// Disarms the alarm, retrying until a member confirms it.
    async fn disarm(&mut self) {
        while !self.send_alarm(AlarmAction::Deactivate).await {
            clock::pass(RETRY_INTERVAL).await;
        }
    }

    async fn send_alarm(&mut self, action: AlarmAction) -> bool {
        let request = AlarmRequest {
            action: action.into(),
            member_id: self.cluster.id(0).0,
            alarm: AlarmType::Nospace.into(),
        };
        let call = self.call(action.as_str_name(), |process| {
            let mut client = process.maintenance();
            async move { client.alarm(request).await }
        });
        matches!(call.await, Some(Ok(_)))
    }
}
