//! Pauses members and starves their tasks, independently of the other faults.
//!
//! Invariant checked: a paused process applies no entry, which would show that one of its tasks has
//! escaped the schedule.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use crate::clock;
use crate::cluster::SimCluster;
use crate::features::Feature;
use crate::rare::RareState;

/// Disturbs the schedules of all processes for `span`. No pause or starvation lasts longer.
pub(crate) async fn disturb(cluster: &SimCluster, span: Duration) {
    let end = Instant::now() + span;
    cluster.world.is_disturbed.store(true, Ordering::Relaxed);
    tokio::join!(pause_members(cluster, end), starve_tasks(cluster, end), clock::until(end));
    cluster.world.is_disturbed.store(false, Ordering::Relaxed);
}

async fn pause_members(cluster: &SimCluster, end: Instant) {
    let world = &cluster.world;
    let mut dice = world.dice("pauses");
    while world.has(Feature::Pauses) && pass_before(end, dice.millis(50, 6_000)).await {
        let leader = cluster.leader().filter(|_| dice.chance(600));
        let member = leader.unwrap_or_else(|| dice.below(cluster.size()));
        let Some(process) = cluster.process(member) else { continue };
        let span_max_ms = *dice.pick(&[500, 3_000, 5_000]);
        let span = dice.millis(2, span_max_ms).min(end - Instant::now());
        let applied = process.reader().applied_index();
        let terms = world.ledger.lock().terms();
        process.observer.schedule.pause(span);
        let last_instant = span.saturating_sub(Duration::from_millis(1));
        if tokio::time::timeout(last_instant, process.observer.schedule.resumed.notified())
            .await
            .is_ok()
        {
            continue;
        }
        if process.reader().applied_index() != applied {
            world.report(format_args!("m{member} applied an entry while it was paused"));
        }
        if leader.is_some() && world.ledger.lock().terms() > terms {
            world.reach(RareState::PausedLeaderReplaced);
        }
        let revision = world.ledger.lock().newest();
        world.wait_for_progress(revision, end).await;
    }
}

async fn starve_tasks(cluster: &SimCluster, end: Instant) {
    let mut dice = cluster.world.dice("starvation");
    while cluster.world.has(Feature::Starvation) && pass_before(end, dice.millis(1, 1_000)).await {
        let Some(process) = cluster.process(dice.below(cluster.size())) else { continue };
        process.observer.schedule.redraw_lags(None);
        let span_max_ms = *dice.pick(&[50, 500, 3_000]);
        process.observer.schedule.starve(dice.millis(1, span_max_ms).min(end - Instant::now()));
    }
}

/// Lets `span` pass, but stops at `end`. Returns whether any time is left.
pub(crate) async fn pass_before(end: Instant, span: Duration) -> bool {
    clock::until(end.min(Instant::now() + span)).await;
    Instant::now() < end
}
