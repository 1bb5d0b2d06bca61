//! Annotates nodes with how long kubelets may cache Secrets and ConfigMaps. The TTL grows with the
//! cluster's size.

use std::sync::Arc;

use controller_runtime::api::requests::patch;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, queue_changes, reconcile_keys};
use controller_runtime::error::ReconcileResult;
use controller_runtime::informer::Informer;
use controller_runtime::key::ObjectKey;
use controller_runtime::queue::Queue;
use futures::FutureExt;
use k8s_openapi::api::core::v1::Node;
use kube::{Client, ResourceExt};
use parking_lot::Mutex;
use serde_json::json;

const TTL: &str = "node.alpha.kubernetes.io/ttl";
/// Pairs of a node count and the TTL in seconds that applies above that count. *Source*:
/// kube-controller-manager 1.37.
const STEPS: [(usize, u32); 4] = [(2000, 300), (1000, 60), (500, 30), (100, 15)];

/// Runs the TTL controller until shutdown. A node gets a new TTL only when it next changes, which
/// spreads out the writes.
pub async fn run(context: Context) {
    let (client, nodes) = (context.client.clone(), context.informer());
    let it = Arc::new(TtlAnnotator { client, nodes, seconds: Mutex::new(0) });
    if !all_synced!(context, it.nodes) {
        return;
    }
    let queue = Queue::new();
    queue_changes(&it.nodes, &queue, |_| true);
    reconcile_keys(&context, "ttl", 1, &queue, &it, |it, key| it.reconcile(key).boxed()).await;
}

struct TtlAnnotator {
    client: Client,
    nodes: Informer<Node>,
    seconds: Mutex<u32>,
}

impl TtlAnnotator {
    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let seconds = ttl_seconds(self.nodes.count(), *self.seconds.lock());
        *self.seconds.lock() = seconds;
        let text = seconds.to_string();
        if let Some(node) =
            self.nodes.get(key).filter(|it| it.annotations().get(TTL) != Some(&text))
        {
            patch(&self.client, &*node, json!({"metadata": {"annotations": {TTL: text}}})).await?;
        }
        Ok(None)
    }
}

/// Returns the TTL for a cluster size. Once a step is reached, it is kept until the cluster shrinks
/// to 10% below its threshold.
fn ttl_seconds(nodes: usize, before: u32) -> u32 {
    let holds = |&(size, seconds): &(usize, u32)| {
        nodes > size || (before >= seconds && nodes * 10 >= size * 9)
    };
    STEPS.into_iter().find(holds).map_or(0, |(_, seconds)| seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ttl_does_not_flap_when_the_cluster_size_is_near_a_threshold() {
        let mut seconds = 0;
        for (nodes, expected) in
            [(100, 0), (101, 15), (90, 15), (89, 0), (95, 0), (3000, 300), (460, 30)]
        {
            seconds = ttl_seconds(nodes, seconds);
            assert_eq!(seconds, expected, "{nodes}");
        }
    }
}
