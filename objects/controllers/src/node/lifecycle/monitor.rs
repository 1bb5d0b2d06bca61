//! The periodic check of all nodes, which finds overdue nodes and decides whose pods are evicted
//! next.
//!
//! Invariant: nothing is decided in a period in which the API server did not respond.

use std::sync::atomic::Ordering;

use controller_runtime::health::supervise;
use controller_runtime::key::ObjectKey;
use tokio::time::{Instant, MissedTickBehavior};

use super::zones::{ClusterChange, Zones};
use super::{EvictionTaint, NodeLifecycleController, taints};

/// Monitors the nodes until shutdown.
pub(super) async fn run(controller: &NodeLifecycleController) {
    tokio::select! {
        () = controller.context.shutdown.cancelled() => {}
        () = monitor_loop(controller) => {}
    }
}

async fn monitor_loop(controller: &NodeLifecycleController) {
    let mut zones = Zones::new(controller.settings.clone());
    let mut periods = tokio::time::interval(controller.settings.monitor_period);
    periods.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let health = supervise::current();
    loop {
        let turn = zones.next_turn();
        tokio::select! {
            _ = periods.tick() => {
                health.guard_async(&"all nodes", controller.review(&mut zones)).await
            }
            () = until(turn) => {
                health.guard_async(&"a zone", controller.taint_next_node(&mut zones)).await
            }
        };
    }
}

async fn until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}

impl NodeLifecycleController {
    async fn review(&self, zones: &mut Zones) {
        if !self.is_server_responsive().await {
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
                self.heartbeats.lock().reset_timers(Instant::now());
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
    async fn is_server_responsive(&self) -> bool {
        let (nodes, now) = (self.nodes.list(), Instant::now());
        let new_heartbeats = nodes.iter().filter(|node| self.record_heartbeat(node, now)).count();
        let quietest = {
            let mut heartbeats = self.heartbeats.lock();
            heartbeats.retain(|node| self.nodes.get(&ObjectKey::new("", node)).is_some());
            if new_heartbeats > 0 {
                heartbeats.record_server_response(now);
                return true;
            }
            heartbeats.quietest().map(str::to_owned)
        };
        let Some(quietest) = quietest else { return true };
        let request = self.check_lease_watch(&quietest);
        match tokio::time::timeout(self.settings.monitor_period, request).await {
            Ok(Ok(())) => true,
            Ok(Err(error)) => {
                tracing::debug!(%error, "cannot read a node's Lease from the API server");
                false
            }
            Err(_) => false,
        }
    }

    /// Adds the NoExecute taint to the next lost node that is due for eviction.
    async fn taint_next_node(&self, zones: &mut Zones) {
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
