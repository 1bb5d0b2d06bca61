//! Simulated nodes: they register, send heartbeats, and act out the specs of their pods without
//! running containers. `docs/reference/simulated-nodes.md` describes the behavior that users may
//! rely on.
//!
//! Invariants: a pod's next step depends only on the stored pod and the time, so a restart of this
//! process loses nothing. A deleted node is not registered again. A node that is not marked as
//! simulated is never modified. Nothing happens on a node that a user stopped until it is started
//! again.
//!
//! Must not know: who created the pods, or how they were scheduled.

mod addresses;
mod capacity;
mod groups;
mod lifecycle;
mod node;
mod pods;
mod program;

use controller_runtime::context::Context;
use controller_runtime::controller::all_synced;
use k8s_openapi::api::core::v1::{Node, Pod};

/// The number of pods or nodes that are reconciled concurrently. One process simulates many
/// kubelets.
const WORKERS: usize = 32;

/// Runs `node-1` to `node-{count}`, and the simulated nodes that users add, until shutdown.
pub async fn run(context: Context, count: usize) {
    let (nodes, pods) = (context.informer::<Node>(), context.informer::<Pod>());
    if all_synced!(context, nodes, pods) {
        tokio::join!(
            node::run(&context, count),
            pods::run(&context, count),
            groups::run(&context, count)
        );
    }
}
