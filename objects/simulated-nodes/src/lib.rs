//! Simulated nodes: they register, send heartbeats, and do what the fields of their pods say,
//! without containers. `docs/reference/simulated-nodes.md` has what users may rely on.
//!
//! Invariants: what a pod does next follows from the pod as the server has it and from the time, so
//! that a restart of this process loses nothing; a deleted node is not registered again; a node
//! that is not marked as simulated is never touched. On a node that a user stopped nothing happens
//! until it is started again.
//!
//! Must not know: who made the pods, or how they were scheduled.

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

/// How many pods or nodes are worked on at the same time: one process stands for many kubelets.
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
