//! Distinguishes simulated nodes and pods from real ones.
//!
//! Simulated addresses are made up and may belong to real hosts on the server's network, so the
//! server never connects to them.

use api_base::status::Status;
use api_base::tables::read::{items, text};
use registry::Registry;
use schema::Value;

/// Returns whether a Node is simulated.
pub fn is_simulated(node: &Value) -> bool {
    node["metadata"]["annotations"]["engram.dev/simulated"].is_string()
}

/// Returns whether a user has stopped a simulated Node.
pub fn is_stopped(node: &Value) -> bool {
    node["metadata"]["annotations"]["engram.dev/kubelet"] == "stopped"
}

/// Returns whether a pod is simulated, so that its IP address is made up.
pub async fn is_simulated_pod(registry: &Registry, pod: &Value) -> Result<bool, Status> {
    // A pod can outlive its node for a while, but its container IDs still show which runtime ran
    // them.
    let statuses = items(pod, "status.containerStatuses");
    let runtime = statuses.iter().find_map(|it| text(it, "containerID").split_once("://"));
    match (runtime, text(pod, "spec.nodeName")) {
        (Some((runtime, _)), _) => Ok(runtime == "simulated"),
        (None, "") => Ok(false),
        (None, name) => {
            let node = registry.get_referenced(("", "v1", "nodes"), "", name).await?;
            node.as_ref().map(is_simulated).ok_or_else(|| Status::not_found("", "nodes", name))
        }
    }
}
