//! Moves the leadership again and again, each time with pending writes and with other slow tasks
//! on the leader. The other faults change the leader only a few times in a run, which is too seldom
//! for the races between the end of one term and the beginning of the next.
//!
//! Must not know: the tasks of a member.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::clients::SimLoad;
use crate::clock;
use crate::cluster::SimCluster;
use crate::features::Feature;
use crate::stalls::pass_before;

/// The share of the leader's tasks that are slow during a handover, in thousandths.
const SLOW_PER_MILLE: u32 = 350;
const WRITES: usize = 3;
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);

/// Requests handovers for `span`.
pub(crate) async fn hand_over_repeatedly(
    cluster: &SimCluster,
    load: &Arc<SimLoad>,
    span: Duration,
) {
    let end = Instant::now() + span;
    let mut dice = cluster.world.dice("churn");
    while cluster.world.has(Feature::Churn) && pass_before(end, dice.millis(50, 500)).await {
        let Some(leader) = cluster.leader().and_then(|it| cluster.process(it)) else { continue };
        let schedule = &leader.observer.schedule;
        cluster.world.note(format_args!("{} hands over", leader.observer.process));
        schedule.redraw_lags(Some(SLOW_PER_MILLE));
        for _ in 0..WRITES {
            let write = Arc::clone(load).write_once(Arc::clone(&leader));
            tokio::spawn(timeout_at(end, write));
        }
        let transfer = schedule.run(Box::pin(leader.consensus().transfer_leader(None)));
        let handover = async {
            let _ = leader.await_response(HANDOVER_TIMEOUT, transfer).await;
            clock::pass(Duration::from_millis(300)).await;
        };
        drop(timeout_at(end, handover).await);
        schedule.redraw_lags(None);
    }
}
