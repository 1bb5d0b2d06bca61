//! The periodic check of all nodes, which finds overdue nodes and decides whose pods are evicted
//! next.
//!
//! Invariant: nothing is decided in a period in which the API server did not respond.

use std::sync::atomic::Ordering;

use controller_runtime::health::supervise;
use controller_runtime::key::ObjectKey;
use tokio::time::{Instant, MissedTickBehavior};

use super::zones::{ClusterChange, Zones};
use super::{EvictionTaint, NodeKeeper, taints};

/// Monitors the nodes until shutdown.
pub(super) async fn run(keeper: &NodeKeeper) {
    tokio::select! {
        () = keeper.context.shutdown.cancelled() => {}
        () = look_again_and_again(keeper) => {}
    }
}

async fn look_again_and_again(keeper: &NodeKeeper) {
    let mut zones = Zones::new(keeper.settings.clone());
    let mut periods = tokio::time::interval(keeper.settings.monitor_period);
    periods.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let health = supervise::current();
    loop {
        let turn = zones.next_turn();
        tokio::select! {
            _ = periods.tick() => health.guard_async(&"all nodes", keeper.review(&mut zones)).await,
            () = until(turn) => health.guard_async(&"a zone", keeper.take_next(&mut zones)).await,
        };
    }
}

async fn until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}

impl NodeKeeper {
    async fn review(&self, zones: &mut Zones) {
        if !self.server_answers().await {
            return;
        }
        let nodes = self.nodes.list();
        let change = zones.review(nodes.iter().map(|node| &**node), Instant::now());
        self.all_lost.store(zones.all_lost(), Ordering::Relaxed);
        match change {
            Some(ClusterChange::AllLost) => {
                tracing::warn!("all nodes look lost: evictions are paused");
            }
            Some(ClusterChange::SomeBack) => {
                tracing::info!("some nodes are ready again: evictions resume");
                self.heartbeats.lock().begin_anew(Instant::now());
            }
            None => {}
        }
        for node in nodes {
            let may_not_evict = zones.all_lost() && taints::has_eviction(&node);
            let is_lost = taints::readiness(&node) == "Unknown";
            if may_not_evict || (!is_lost && self.is_overdue(&node)) {
                self.queue.add(ObjectKey::of(&*node));
            }
        }
    }

    /// Records the heartbeats of all nodes and returns whether the API server is responsive. A new
    /// heartbeat in the watch proves that it is; otherwise the server is queried.
    async fn server_answers(&self) -> bool {
        let (nodes, now) = (self.nodes.list(), Instant::now());
        let news = nodes.iter().filter(|node| self.hear(node, now)).count();
        let quietest = {
            let mut heartbeats = self.heartbeats.lock();
            heartbeats.retain(|node| self.nodes.get(&ObjectKey::new("", node)).is_some());
            if news > 0 {
                heartbeats.server_answered(now);
                return true;
            }
            heartbeats.quietest().map(str::to_owned)
        };
        let Some(quietest) = quietest else { return true };
        let asked = self.ask_for_lease(&quietest);
        match tokio::time::timeout(self.settings.monitor_period, asked).await {
            Ok(Ok(())) => true,
            Ok(Err(error)) => {
                tracing::debug!(%error, "cannot read a node's Lease from the API server");
                false
            }
            Err(_) => false,
        }
    }

    /// Adds the NoExecute taint to the next lost node that is due for eviction.
    async fn take_next(&self, zones: &mut Zones) {
        let Some(name) = zones.take(Instant::now()) else { return };
        let Some(node) = self.nodes.get(&ObjectKey::new("", name.as_str())) else { return };
        if !taints::lacks_eviction(&node) {
            return;
        }
        match self.taint(&node, EvictionTaint::Add).await {
            Ok(()) => {
                tracing::info!(node = name, "is lost: evicting the pods that do not tolerate it")
            }
            // The next periodic check queues the node for eviction again.
            Err(error) => tracing::debug!(node = name, %error, "cannot taint the node"),
        }
    }
}
