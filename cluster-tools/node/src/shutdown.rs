//! Stops the containers of a node, each within the grace period of its pod.
//!
//! The kubelet has stopped by then, and the servers may be down, so the periods and hooks come from
//! the annotations that the kubelet gives each container.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use futures::future::join_all;
use rustix::process::Signal;
use serde_json::{Value, json};
use system::help;
use tokio::time::{sleep, timeout};

use super::agent::node_api;
use super::containers::{ctr, list_running};
use super::host::NodeHost;
use super::supervisor::send_signal;

const GRACE_DEFAULT_S: u64 = 30;
/// The packaged units wait a little longer than this.
const GRACE_MAX_S: u64 = 600;
/// The time that a container has after its hook. *Source*: the kubelet's minimum grace period.
const GRACE_MIN: Duration = Duration::from_secs(2);
const KILL_TIMEOUT: Duration = Duration::from_secs(30);
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// The time for the controllers and the other nodes to stop sending new connections.
const DRAIN_DELAY: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Marks the node as lost. Only for that state do the controllers take pods out of their Services.
pub(super) async fn report(host: &NodeHost) {
    let reporting = timeout(REPORT_TIMEOUT, async {
        let api = node_api(host).await?;
        let path = format!("/api/v1/nodes/{}", host.name);
        let now = format!("{:.0}", jiff::Timestamp::now());
        let mark = |node: &mut serde_json::Value| {
            let conditions = node["status"]["conditions"].as_array_mut().into_iter().flatten();
            for condition in conditions.filter(|it| it["type"] == "Ready") {
                *condition = json!({
                    "type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown",
                    "message": "node is shutting down", "lastHeartbeatTime": now,
                    "lastTransitionTime": now,
                });
            }
            true
        };
        anyhow::Ok(api.update(&path, "/status", mark).await?)
    });
    match async { reporting.await? }.await {
        Ok(()) => sleep(DRAIN_DELAY).await,
        Err(error) => tracing::info!(%error, "cannot report the shutdown of the node"),
    }
}

/// Stops all containers. containerd then removes their mounts and their shims.
pub(super) async fn stop_containers() -> Result<()> {
    let table = ctr(&["tasks", "list"]).await?;
    let mut stops = Vec::new();
    for (id, pid) in Vec::from_iter(list_running(&table)) {
        let info = ctr(&["containers", "info", id]).await.unwrap_or_default();
        let info: Value = info.parse().unwrap_or_default();
        // The end of a pod's first process would kill the containers that share its namespace.
        if info["Labels"]["io.cri-containerd.kind"] != "sandbox" {
            stops.push(stop_gracefully(id, pid, read_metadata(&info)));
        }
    }
    let mut stopping = std::pin::pin!(join_all(stops));
    if timeout(REPORT_TIMEOUT, &mut stopping).await.is_err() {
        help::print_error("waiting for pods to stop within their grace periods");
        stopping.await;
    }
    let began = Instant::now();
    while began.elapsed() < KILL_TIMEOUT {
        let table = ctr(&["tasks", "list"]).await?;
        if table.lines().count() <= 1 {
            return Ok(());
        }
        list_running(&table).for_each(|(_, pid)| send_signal(pid, Signal::KILL));
        sleep(POLL_INTERVAL).await;
    }
    bail!("some containers did not stop")
}

fn read_metadata(info: &Value) -> Value {
    let extension = &info["Extensions"]["io.cri-containerd.container.metadata"];
    let bytes = go_text::base64::decode(extension["value"].as_str().unwrap_or_default());
    let decoded: Value = serde_json::from_slice(&bytes.unwrap_or_default()).unwrap_or_default();
    decoded["Metadata"].clone()
}

async fn stop_gracefully(id: &str, pid: u32, metadata: Value) {
    let annotation =
        |name: &str| metadata["Config"]["annotations"][name].as_str().unwrap_or_default();
    let seconds = annotation("io.kubernetes.pod.terminationGracePeriod").parse();
    let grace = Duration::from_secs(seconds.unwrap_or(GRACE_DEFAULT_S).min(GRACE_MAX_S));
    let hook = annotation("io.kubernetes.container.preStopHandler").parse().unwrap_or_default();
    let signal = metadata["StopSignal"].as_str().filter(|it| !it.is_empty());
    let stopping = async {
        let began = Instant::now();
        if let Ok(Err(error)) = timeout(grace, run_hook(id, hook)).await {
            tracing::warn!(%error, id, "the preStop hook of a container failed");
        }
        match signal {
            Some(name) if ctr(&["tasks", "kill", "--signal", name, id]).await.is_ok() => {}
            _ => send_signal(pid, Signal::TERM),
        }
        sleep(grace.saturating_sub(began.elapsed()).max(GRACE_MIN)).await;
        send_signal(pid, Signal::KILL);
    };
    let exit = async {
        while Path::new(&format!("/proc/{pid}")).exists() {
            sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        () = exit => {}
        () = stopping => {}
    }
}

async fn run_hook(id: &str, hook: Value) -> Result<()> {
    ensure!(
        hook["httpGet"].is_null(),
        "only the kubelet runs an httpGet hook; drain the node first"
    );
    sleep(Duration::from_secs(hook["sleep"]["seconds"].as_u64().unwrap_or(0))).await;
    let Some(command) = hook["exec"]["command"].as_array() else { return Ok(()) };
    let mut args = vec!["tasks", "exec", "--exec-id=pre-stop", "--fifo-dir=/run/engram/fifo", id];
    args.extend(command.iter().filter_map(Value::as_str));
    ctr(&args).await.map(drop)
}
