//! The final checks of a run: waits for the cluster to settle, checks liveness and agreement, and
//! runs the checkers on the recorded history.
//!
//! Must not know: which faults were injected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use checkers::history::{ClientAction, Operation, StoreChange};
use checkers::linear::{self, LinearizabilityError};
use checkers::revision;
use proto::etcdserverpb::RangeRequest;
use raft_proto::log::command::Request;
use store::Revision;
use tokio::time::Instant;

use crate::clients::check_renewals_are_answered;
use crate::clock;
use crate::cluster::SimCluster;
use crate::features::Feature;
use crate::requests;
use crate::watchers::Watchers;

/// The time that a healed cluster has to elect a leader, accept writes and converge.
pub(crate) const LIVENESS_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval at which a condition is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns the time that a healed cluster has to serve a write after the clients have stopped.
pub(crate) fn timeout_after_load(cluster: &SimCluster) -> Duration {
    // With one command in each round trip, a distant leader needs longer to empty its queue.
    let is_slow = cluster.world.has(Feature::SmallLimits) && cluster.world.has(Feature::Distances);
    LIVENESS_TIMEOUT * if is_slow { 3 } else { 1 }
}

/// Waits until a healed cluster serves requests and its members have converged. Reports a finding
/// for any step that times out.
pub(crate) async fn settle(cluster: &SimCluster, watchers: &Watchers) {
    let deadline = Instant::now() + timeout_after_load(cluster);
    let has_leader =
        eventually(cluster, deadline, "there is no leader", || cluster.leader().is_some());
    if !has_leader.await {
        return;
    }
    let failure = "the running members are not the voters of the cluster";
    if !eventually(cluster, deadline, failure, || running_members_are_voters(cluster)).await {
        return;
    }
    for member in cluster.running() {
        if !write_through(cluster, member, deadline).await {
            return;
        }
    }
    let rest = deadline - Instant::now();
    check_renewals_are_answered(cluster).await;
    let deadline = Instant::now() + rest;
    // Wait for all leases to expire before comparing the members, because each expiry changes the
    // state.
    let ended = || cluster.world.leases.lock().living().is_none();
    if !eventually(cluster, deadline, "a lease did not expire", ended).await {
        return;
    }
    if !eventually(cluster, deadline, "members did not agree", || members_converged(cluster)).await
    {
        return;
    }
    let newest = cluster.world.ledger.lock().newest();
    let failure = "watchers did not receive all events";
    if !eventually(cluster, deadline, failure, || watchers.have_all(newest, &cluster.running()))
        .await
    {
        let reached = watchers.reached();
        cluster.world.report(format_args!("watchers reached {reached:?} of {newest}"));
    }
    let compacted = || {
        cluster.running().into_iter().all(|member| {
            cluster.process(member).is_some_and(|process| {
                let reader = process.reader();
                reader.physically_compacted_revision() == reader.compacted_revision()
            })
        })
    };
    eventually(cluster, deadline, "compaction did not end", compacted).await;
}

/// Returns whether all running members have applied the same entries and have the same state.
pub(crate) fn members_converged(cluster: &SimCluster) -> bool {
    let states = cluster
        .running()
        .into_iter()
        .map(|member| cluster.process(member).map(|process| process.reader().digest_at_applied()));
    let states: Vec<_> = states.collect();
    states.iter().all(|state| state.is_some() && *state == states[0])
}

/// Returns whether the running members are exactly the voters. A removed member must have stopped,
/// a started member must be a voter, and a member that was added but never started must not be a
/// voter.
fn running_members_are_voters(cluster: &SimCluster) -> bool {
    let Some(leader) = cluster.leader().and_then(|leader| cluster.process(leader)) else {
        return false;
    };
    let members = leader.consensus().members();
    let voters = members.iter().filter(|member| !member.is_learner && !member.is_pending);
    let mut voters: Vec<_> = voters.map(|member| cluster.with_id(member.id)).collect();
    voters.sort_unstable();
    let running: Vec<_> = cluster.running().into_iter().map(Some).collect();
    voters == running
}

/// Writes through `member`, retrying until the write succeeds. Reports a finding and returns false
/// if the deadline passes.
pub(crate) async fn write_through(cluster: &SimCluster, member: usize, deadline: Instant) -> bool {
    let key = format!("settled{member}");
    loop {
        let Some(process) = cluster.process(member) else {
            cluster.world.report(format_args!("m{member} is not running after healing"));
            return false;
        };
        let put = Request::Put(requests::put(&key, "settled", 0));
        let outcome = tokio::time::timeout_at(deadline, requests::send(&process, put)).await;
        match outcome {
            Ok(Ok(_)) => return true,
            Err(_) => {
                let leadership = process.member.leadership();
                cluster
                    .world
                    .report(format_args!("no write through m{member} in time: {leadership:?}"));
                return false;
            }
            Ok(Err(status)) => {
                let text = status.message();
                cluster.world.note(format_args!("m{member} settles: {text}"));
                clock::pass(POLL_INTERVAL).await;
            }
        }
    }
}

/// Waits for a condition to hold. Reports a finding and returns false if the deadline passes.
pub(crate) async fn eventually(
    cluster: &SimCluster,
    deadline: Instant,
    failure_message: &str,
    mut holds: impl FnMut() -> bool,
) -> bool {
    let limit = (deadline - Instant::now()).max(LIVENESS_TIMEOUT);
    while !holds() {
        if Instant::now() >= deadline {
            cluster.world.report(format_args!("{failure_message} within {limit:?}"));
            return false;
        }
        clock::pass(POLL_INTERVAL).await;
    }
    true
}

/// Checks all client operations and member states against the authoritative history.
pub(crate) fn check_history(cluster: &SimCluster, operations: &[Operation], rejected: &[String]) {
    let world = &cluster.world;
    let changes = world.ledger.lock().changes();
    let order = match revision::Order::new(&changes) {
        Ok(order) => order,
        Err(gap) => return world.report(format_args!("the history has a gap: {gap}")),
    };
    for failure in revision::check(&order, operations) {
        world.report(format_args!("{failure}"));
    }
    if let Some((value, first, second)) = find_duplicate_write(&changes) {
        world.report(format_args!("{value:?} was written at {first} and once more at {second}"));
    }
    for value in rejected {
        if let Some(revision) = order.wrote(value) {
            world.report(format_args!("{value:?} was rejected, but revision {revision} wrote it"));
        }
    }
    for failure in check_linearizability(&order, &resolve_deletions(&changes, operations)) {
        world.report(format_args!("{failure}"));
    }
    check_member_states(cluster);
}

/// Finds a value that was written at two revisions, which means that a command was applied twice.
/// Clients never write the same value twice: each of their values has a dash and a number.
fn find_duplicate_write(changes: &[StoreChange]) -> Option<(&str, i64, i64)> {
    let mut written: BTreeMap<&str, i64> = BTreeMap::new();
    changes.iter().find_map(|change| {
        let value = change.value.as_deref().filter(|value| value.contains('-'))?;
        let first = *written.entry(value).or_insert(change.revision);
        (first != change.revision).then_some((value, first, change.revision))
    })
}

/// Compares each member's state with the other members' states and with the history.
fn check_member_states(cluster: &SimCluster) {
    let world = &cluster.world;
    let mut hashes = Vec::new();
    for member in cluster.running() {
        let Some(process) = cluster.process(member) else { continue };
        match process.reader().hash_kv(Revision(0)) {
            Ok(hash) => hashes.push(hash),
            Err(error) => world.report(format_args!("m{member} has no HashKV: {error}")),
        }
        let mismatches = process.consensus().metrics().digest_mismatches;
        if mismatches > 0 {
            world.report(format_args!("m{member} counted {mismatches} digest mismatches"));
        }
        let ledger = world.ledger.lock();
        let expected = ledger.range(&[0], &[0], ledger.newest());
        let everything = RangeRequest { range_end: vec![0].into(), ..requests::range("\0") };
        let stored = process.reader().range(&everything).unwrap_or_default().kvs;
        let stored: Vec<_> = stored.iter().filter_map(|kv| kv.decode().ok()).collect();
        let positions = 0..stored.len().max(expected.len());
        let mut pairs = positions.map(|at| (stored.get(at), expected.get(at).copied()));
        if let Some((stored, expected)) = pairs.find(|(stored, expected)| stored != expected) {
            return world.report(format_args!("m{member} ends with {stored:?}, not {expected:?}"));
        }
    }
    if hashes.windows(2).any(|pair| pair[0] != pair[1]) {
        world.report(format_args!("HashKV differs: {hashes:?}"));
    }
}

/// Keeps only as many deletions with an unknown outcome as the history needs, and lets each begin
/// shortly before its revision. Such deletions are interchangeable, so the search would otherwise
/// try all their subsets. A history that is linearizable afterwards was linearizable before.
fn resolve_deletions(changes: &[StoreChange], operations: &[Operation]) -> Vec<Operation> {
    let (mut unknown, mut kept): (Vec<_>, Vec<_>) = operations
        .iter()
        .cloned()
        .partition(|it| it.action == ClientAction::Delete { existed: None });
    unknown.sort_by_key(|operation| operation.invoked_ns);
    let done = ClientAction::Delete { existed: Some(true) };
    for StoreChange { key, revision, .. } in changes.iter().filter(|it| it.value.is_none()) {
        let Some(first) = unknown.iter().position(|it| it.key == *key) else { continue };
        if !operations.iter().any(|it| it.revision == *revision && it.action == done) {
            let deletion = unknown.remove(first);
            let earlier = operations.iter().filter(|it| (1..*revision).contains(&it.revision));
            let invoked_ns = earlier.map(|it| it.invoked_ns).fold(deletion.invoked_ns, u64::max);
            kept.push(Operation { invoked_ns, action: done.clone(), ..deletion });
        }
    }
    kept
}

/// Returns a message for each key whose history could not be shown to be linearizable.
fn check_linearizability(order: &revision::Order, operations: &[Operation]) -> Vec<String> {
    let mut by_key: BTreeMap<&str, Vec<Operation>> = BTreeMap::new();
    for operation in operations {
        // A write that got no response and whose value never appeared did not take effect. Omitting
        // such writes keeps the search small.
        let happened = match &operation.action {
            ClientAction::Write { value } | ClientAction::Swap { value, .. } => {
                operation.returned_ns.is_some() || order.wrote(value).is_some()
            }
            ClientAction::Read { .. } | ClientAction::Delete { .. } => true,
        };
        if happened {
            by_key.entry(&operation.key).or_default().push(operation.clone());
        }
    }
    let violations = by_key.iter().filter_map(|(key, operations)| match linear::check(operations) {
        Ok(()) => None,
        Err(LinearizabilityError::Undecided) => {
            Some(format!("{key}: the search ran out of its budget"))
        }
        Err(LinearizabilityError::Illegal { explained, stuck_at }) => Some(format!(
            "{key} is not linearizable: {explained} of {} operations explained, then {stuck_at}",
            operations.len()
        )),
    });
    violations.collect()
}

/// Describes the state of each member's process, to help diagnose a run that hangs.
pub(crate) fn describe(cluster: &Arc<SimCluster>) -> Vec<String> {
    let members = (0..cluster.size()).map(|member| match cluster.process(member) {
        None => format!("m{member} does not run"),
        Some(process) => format!(
            "{} {:?} of {:?} applied {} {:?}",
            process.observer.process,
            process.member.leadership(),
            process.consensus().members(),
            process.reader().applied(),
            process.consensus().metrics(),
        ),
    });
    members.collect()
}
