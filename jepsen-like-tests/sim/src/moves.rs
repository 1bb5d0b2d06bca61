//! Switches between a cluster and its source again and again, while both have faults.
//!
//! Invariants checked: the clients see one store, and both clusters end with the same history. No
//! write is lost that either cluster has acknowledged. A primary gives up the way back only for a
//! reason that the reference names.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use proto::admin::follow_request::Action;
use proto::admin::follow_state::Phase;
use proto::admin::{FollowRequest, FollowState};
use tokio::time::{Instant, timeout};

use crate::cluster::{SimCluster, SimSource};
use crate::faults::Nemesis;
use crate::features::Feature;
use crate::plan::SimPlan;
use crate::random::Dice;
use crate::rare::RareState;
use crate::stalls::pass_before;
use crate::verdict::{LIVENESS_TIMEOUT, eventually, write_through};
use crate::{clock, operator, repair, space_alarms};

/// Lets the cluster copy its source at once, if the run needs users or members before its faults.
/// In other runs, the faults strike the first copy.
pub(crate) async fn prepare(cluster: &Arc<SimCluster>, plan: &SimPlan) {
    let Some(source) = &cluster.source else { return };
    cluster.world.leases.lock().has_source = true;
    *cluster.world.source.lock() = Some(Arc::clone(&source.cluster.world));
    let has = |feature| cluster.world.has(feature);
    if has(Feature::Users)
        || has(Feature::Growth)
        || plan.has_spare
        || repair::destroys_data(cluster)
    {
        start_source(&source.cluster).await;
        let is_copied = || state(cluster).phase() == Phase::Following;
        eventually(cluster, Instant::now() + LIVENESS_TIMEOUT, "there is no copy", is_copied).await;
    }
}

/// Runs the source, its faults and the operator for the time of the faults.
///
/// Returns the work that remains for the source's operators, which clients could starve.
pub(crate) async fn run(
    cluster: &Arc<SimCluster>,
    plan: &SimPlan,
) -> Option<impl Future<Output = ()>> {
    let source = cluster.source.as_ref()?;
    let mut dice = cluster.world.dice("moves");
    if source.cluster.running().is_empty() {
        source.lost_per_mille.store(1000, Ordering::Relaxed);
        start_source(&source.cluster).await;
    }
    source.lost_per_mille.store(*dice.pick(&[0, 0, 2, 10]), Ordering::Relaxed);
    let faults = operate_source(source, dice.chance(400));
    let switches = timeout(plan.chaos, async {
        // Many runs lose the way back, so the source's own clients need time before that.
        clock::pass(plan.chaos * *dice.pick(&[0, 1, 2]) / 4).await;
        loop {
            let action = *dice.pick(&[Action::Switch, Action::SwitchBack]);
            drop(tokio::join!(request(cluster, action, &mut dice), interrupt_switch(cluster)));
            // Some roles must outlast the fence.
            if dice.chance(300) {
                clock::pass(dice.millis(2_000, 10_000)).await;
            }
        }
    });
    let end = Instant::now() + plan.chaos;
    let (remaining, ..) = tokio::join!(faults, switches, cut_members(cluster, source, end));
    source.lost_per_mille.store(0, Ordering::Relaxed);
    cluster.network.restore_all_links();
    remaining
}

/// Changes the members and alarms of the source for the time of the faults.
async fn operate_source(
    SimSource { cluster, plan, .. }: &SimSource,
    has_faults: bool,
) -> Option<impl Future<Output = ()>> {
    let changes = operator::start(cluster, plan).await;
    let alarms = space_alarms::start(cluster, plan);
    let mut nemesis = Nemesis::new(cluster, plan);
    match has_faults {
        true => nemesis.inject_faults().await,
        false => clock::pass(plan.chaos).await,
    }
    changes.pause();
    alarms.pause();
    nemesis.heal().await;
    Some(async {
        space_alarms::finish(alarms).await;
        operator::finish(changes).await;
    })
}

/// Cuts one member at a time off from the source.
pub(crate) async fn cut_members(cluster: &SimCluster, source: &SimSource, end: Instant) {
    let mut dice = cluster.world.dice(&format!("cuts from the source {}", cluster.world.moment()));
    while cluster.world.has(Feature::Partitions)
        && pass_before(end, dice.millis(2_000, 20_000)).await
    {
        let member = dice.below(cluster.size());
        cluster.world.note(format_args!("m{member} is cut off from the source"));
        source.cut_members.lock().insert(member);
        pass_before(end, dice.millis(100, 8_000)).await;
        source.cut_members.lock().clear();
    }
}

/// Starts the members of a source, and waits until they serve.
pub(crate) async fn start_source(source: &Arc<SimCluster>) {
    source.start(&source.members()).await;
    write_through(source, 0, Instant::now() + LIVENESS_TIMEOUT).await;
}

/// Cuts off a member in the middle of some switches, which are too short for random faults to hit.
async fn interrupt_switch(cluster: &SimCluster) {
    let mut dice = cluster.world.dice(&format!("interruption {}", cluster.world.moment()));
    for _ in 0..dice.below(3) / 2 * 200 {
        clock::pass(dice.millis(5, 15)).await;
        if state(cluster).phase().before_switch().is_some() {
            let member = dice.below(cluster.size());
            for is_cut in [true, false] {
                for other in (0..cluster.size()).filter(|other| *other != member) {
                    cluster.network.set_cut(member, other, is_cut);
                    cluster.network.set_cut(other, member, is_cut);
                }
                clock::pass(dice.millis(500, 6_000) * u32::from(is_cut)).await;
            }
            return;
        }
    }
}

/// Crashes all members in the middle of a switch, so that only the next leader can end it.
async fn crash_in_switch(cluster: &Arc<SimCluster>, action: Action, dice: &mut Dice) {
    let delay = dice.millis(0, 20);
    let is_switching = async {
        while state(cluster).phase().before_switch().is_none() {
            clock::pass(std::time::Duration::from_millis(2)).await;
        }
        clock::pass(delay).await;
    };
    tokio::select! {
    _ = request(cluster, action, dice) => return,
    () = is_switching => {}
    }
    for member in cluster.running() {
        cluster.crash(member, dice).await;
    }
    cluster.start(&cluster.down()).await;
}

/// Sends a command to a random member. Only a promotion is not forced.
pub(crate) async fn request(
    cluster: &SimCluster,
    action: Action,
    dice: &mut Dice,
) -> Result<(), String> {
    clock::pass(dice.millis(10, 1_000)).await;
    let process = cluster.process(dice.below(cluster.size())).ok_or("the member is down")?;
    let mut admin = process.admin();
    let force = action != Action::Promote;
    let request = FollowRequest { action: action.into(), force, ..Default::default() };
    let response = process
        .await_response(LIVENESS_TIMEOUT, admin.follow(request))
        .await
        .ok_or("no response")?;
    let pause_us = response.map(|it| it.get_ref().pause_us).map_err(|it| it.message().to_owned());
    cluster.world.note(format_args!("move {action:?}: {pause_us:?}"));
    pause_us.map(drop)
}

/// Returns the newest record of the move that a running member has.
pub(crate) fn state(cluster: &SimCluster) -> FollowState {
    let states =
        (0..cluster.size()).filter_map(|it| Some(cluster.process(it)?.reader().follow_state()));
    states.max_by_key(|state| state.sequence).unwrap_or_default()
}

/// Checks that the healed clusters can switch in both directions, and finishes the move.
pub(crate) async fn finish(cluster: &Arc<SimCluster>, plan: &SimPlan) {
    let Some(source) = &cluster.source else { return };
    let (world, mut dice) = (&cluster.world, cluster.world.dice("end of the move"));
    for action in [Action::Switch, Action::SwitchBack, Action::Switch, Action::Finish] {
        if action != Action::Finish && dice.chance(400) {
            crash_in_switch(cluster, action, &mut dice).await;
        }
        let deadline = Instant::now() + 4 * LIVENESS_TIMEOUT;
        while let Err(error) = request(cluster, action, &mut dice).await {
            let state = state(cluster);
            if action == Action::SwitchBack && may_give_up(cluster, plan, &state) {
                world.reach(RareState::WayBackGivenUp);
                break;
            }
            if Instant::now() > deadline {
                let difference = describe_difference(cluster, &source.cluster);
                return world.report(format_args!(
                    "{action:?} keeps failing in {state:?}: {error}; {difference}"
                ));
            }
        }
        let is_intact = action == Action::SwitchBack && state(cluster).alarm.is_empty();
        let (own, theirs) =
            (world.ledger.lock().changes(), source.cluster.world.ledger.lock().changes());
        if is_intact && !theirs.starts_with(&own) {
            world.report(format_args!("the source has another history after the switch back"));
        }
    }
    let theirs = cluster.fenced_source().map(|it| it.world.ledger.lock().changes());
    if !world.ledger.lock().changes().starts_with(&theirs.unwrap_or_default()) {
        let difference = describe_difference(cluster, &source.cluster);
        world.report(format_args!("the source has writes that the cluster lacks; {difference}"));
    }
}

/// Returns whether a primary has an alarm that the run explains.
fn may_give_up(cluster: &SimCluster, plan: &SimPlan, state: &FollowState) -> bool {
    let (source, has) = (cluster.source.as_deref(), |feature| cluster.world.has(feature));
    let is_explained = if state.alarm.contains("users") {
        has(Feature::Users)
    } else if state.alarm.contains("has compacted") {
        let replayed = source.map_or(0, |it| it.cluster.world.ledger.lock().newest());
        let mut processes = cluster.running().into_iter().filter_map(|it| cluster.process(it));
        processes.any(|it| it.reader().compacted_revision().0 > replayed)
    } else {
        // Short leases can expire in etcd.
        !state.alarm.is_empty() && plan.holders > 0 && source.is_some_and(|it| it.is_etcd)
    };
    state.phase() == Phase::Primary && is_explained
}

/// Describes the first revision that both clusters have, but with different changes.
fn describe_difference(cluster: &SimCluster, source: &SimCluster) -> String {
    let (own, theirs) = (cluster.world.ledger.lock(), source.world.ledger.lock());
    let mut pairs = (1..=own.newest()).filter_map(|it| own.at(it).zip(theirs.at(it)));
    match pairs.find(|(own, theirs)| own != theirs) {
        Some((own, theirs)) => format!("the cluster has {own:?}, and the source has {theirs:?}"),
        None => "the histories are equal".to_owned(),
    }
}
