//! The command line of each member.
//!
//! Invariant: a member draws the same flags each time, as if they were in its unit file.

use std::collections::BTreeMap;

use server::config::{self, ServerConfig};

use super::source;
use crate::features::Feature;
use crate::network::{member_at, peer_url};
use crate::plan::SimPlan;
use crate::random::Dice;
use crate::world::SimWorld;

/// Returns the initial cluster token, which gives a cluster and its source different IDs.
pub(super) fn token(plan: &SimPlan) -> &'static str {
    if plan.moves { "follower" } else { "simulation" }
}

/// Builds a member's configuration, with itself and the members at `urls` as the initial cluster.
pub(super) fn config(
    world: &SimWorld,
    plan: &SimPlan,
    member: usize,
    urls: &[String],
) -> ServerConfig {
    let own = peer_url(member, 0);
    let initial = urls.iter().filter(|url| **url != own).chain([&own]);
    let mut initial = Vec::from_iter(initial.map(|url| format!("m{}={url}", member_at(url))));
    initial.sort();
    let mut dice = world.dice(&format!("flags of m{member}"));
    let is_mixed = world.has(Feature::MixedFlags);
    let (heartbeat_ms, election_ms) = match is_mixed {
        true => (*dice.pick(&[70, 100, 200]), *dice.pick(&[1_000, 1_000, 1_400, 2_500])),
        false => (100, 1_000),
    };
    let is_strict = plan.strict_changes || (is_mixed && dice.chance(500));
    let repairs = world.has(Feature::Repairs) && !(is_mixed && dice.chance(200));
    let dead_after_s = if plan.spare().is_some() { dice.between(1, 3) } else { 0 };
    let mut pending_dice =
        if is_mixed { Dice::new(dice.seed(), "") } else { world.dice("pending") };
    let pending_writes = match world.has(Feature::SmallLimits) {
        true => *pending_dice.pick(&[1, 4, 8, 32, 65_536, 65_536]),
        false => 65_536,
    };
    let pending_bytes = match world.has(Feature::SmallLimits) {
        true => *pending_dice.pick(&[1, 2_000, 1 << 28, 1 << 28, 1 << 28, 1 << 28]),
        false => 1 << 28,
    };
    let line = format!(
        "--name m{member} --initial-advertise-peer-urls {own} --initial-cluster {initial} \
         --initial-cluster-state {state} --initial-cluster-token {token} \
         --heartbeat-interval {heartbeat_ms} --election-timeout {election_ms} \
         --strict-reconfig-check={is_strict} --max-learners {learners} --auto-repair={repairs} \
         --spare={is_spare} --replace-dead-after {dead_after_s}s --snapshot-count {} \
         --watch-progress-notify-interval {}ms --max-pending-writes {pending_writes} \
         --max-pending-write-bytes {pending_bytes} {follow}",
        plan.retention.keep_entries,
        plan.progress_interval.as_millis(),
        initial = initial.join(","),
        state = if member < plan.members { "new" } else { "existing" },
        token = token(plan),
        learners = if is_mixed { dice.between(1, 3) } else { 1 },
        is_spare = plan.spare() == Some(member),
        follow = if plan.moves { source::FLAGS } else { "" },
    );
    let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    config::read(&args, &BTreeMap::new()).expect("these flags are valid").config
}
