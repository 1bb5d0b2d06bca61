//! Tests Jobs whose controller is killed midway and replaced, from kube-controller-manager to
//! Engram and in the other direction.
//!
//! Invariant: a handover passes if no work is lost or repeated. Each Job ends with the same pods
//! and counts as without the handover, and a Job started by the first controller can be deleted
//! under the second.
//!
//! Must not know: how the controllers work.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use serde_json::{Value, json};

use crate::pause;
use crate::process::Programs;
use crate::sides::{Api, Side, Store};
use crate::swap::{ControllerChoice, start_controllers};
use crate::workload::{NAMESPACE, get, pods};

const TIMEOUT: Duration = Duration::from_secs(90);
const NODES: usize = 3;

/// The controllers that run before and after a handover.
#[derive(Debug, Clone, Copy)]
pub struct JobHandover {
    /// A description of the handover.
    pub name: &'static str,
    /// The controllers that start the Jobs.
    pub first: ControllerChoice,
    /// The controllers that finish the Jobs.
    pub second: ControllerChoice,
}

/// The handovers in both directions.
pub const HANDOVERS: &[JobHandover] = &[
    JobHandover {
        name: "Jobs begun by kube-controller-manager, finished by Engram",
        first: ControllerChoice::Upstream,
        second: ControllerChoice::Engram,
    },
    JobHandover {
        name: "Jobs begun by Engram, finished by kube-controller-manager",
        first: ControllerChoice::Engram,
        second: ControllerChoice::Upstream,
    },
];

/// Runs one handover and returns a summary of the final state.
pub async fn run(programs: &Programs, folder: &Path, handover: &JobHandover) -> Result<String> {
    let mut side =
        Side::start(programs, folder, "handover", Api::Engram, Store::Engram, &[]).await?;
    let servers = side.processes.len();
    start_controllers(&mut side, programs, handover.first, NODES)?;
    begin(&side).await.with_context(|| side.logs())?;
    // Kill the controllers in the middle of their work.
    side.processes.truncate(servers);
    start_controllers(&mut side, programs, handover.second, NODES)?;
    end(&side).await.with_context(|| side.logs())
}

/// Starts four Jobs (many completions, indexed, failing and endless) and waits until each has made
/// progress.
async fn begin(side: &Side) -> Result<()> {
    let many = json!({"completions": 12, "parallelism": 3});
    create(side, "many", "sleep 2", &many).await?;
    let indexed = json!({"completions": 9, "parallelism": 2, "completionMode": "Indexed"});
    create(side, "indexed", "sleep 2", &indexed).await?;
    create(side, "failing", "sleep 1; exit 1", &json!({"backoffLimit": 1})).await?;
    create(side, "endless", "sleep infinity", &json!({"parallelism": 2})).await?;
    let at_work = |job: &'static str, counter: &'static str, least: u64| {
        wait_for_status(side, job, format!("{counter} is {least} or more"), move |status| {
            status[counter].as_u64() >= Some(least)
        })
    };
    at_work("failing", "failed", 1).await?;
    at_work("endless", "active", 2).await?;
    at_work("indexed", "succeeded", 3).await?;
    at_work("many", "succeeded", 4).await?;
    Ok(())
}

async fn end(side: &Side) -> Result<String> {
    let mut found = Vec::new();
    for (job, end, counts, made) in [
        ("many", "Complete", (12, 0), 12),
        ("indexed", "Complete", (9, 0), 9),
        ("failing", "Failed", (0, 2), 2),
    ] {
        let has_ended = move |status: &Value| {
            let conditions = status["conditions"].as_array();
            conditions.into_iter().flatten().any(|c| c["type"] == end && c["status"] == "True")
        };
        let status = wait_for_status(side, job, format!("it is {end}"), has_ended).await?;
        let count = |name: &str| status[name].as_u64().unwrap_or_default();
        let seen = (count("succeeded"), count("failed"));
        let pods = pods_of(side, job).await?;
        ensure!(seen == counts && pods.len() == made, "{job}: {} pods, {status}", pods.len());
        let held = pods.iter().find(|pod| pod["metadata"].get("finalizers").is_some());
        ensure!(held.is_none(), "{job}: a counted pod is still held: {held:?}");
        found.push(format!("{job}: {made} pods"));
    }
    let options = Bytes::from(json!({"propagationPolicy": "Foreground"}).to_string());
    let json = [("Content-Type", "application/json")];
    let response = side.client.send("DELETE", &path("endless"), &json, options).await?;
    ensure!(response.status.is_success(), "the deletion was rejected: {}", response.status);
    pause::until("the deleted Job and its pods are gone", TIMEOUT, async || {
        let left = pods_of(side, "endless").await.map_err(|error| format!("{error:#}"))?;
        let job = side.client.send("GET", &path("endless"), &[], Bytes::new()).await;
        let job = job.map_err(|error| format!("{error:#}"))?.status;
        if left.is_empty() && job == 404 { Ok(()) } else { Err(format!("{job}, {left:?}")) }
    })
    .await?;
    found.push("endless: deleted".to_owned());
    Ok(found.join(", "))
}

async fn create(side: &Side, name: &str, script: &str, own: &Value) -> Result<()> {
    let container = json!({"name": "main", "image": "demo:1", "command": ["sh", "-c", script]});
    let mut spec = json!({"template":
        {"spec": {"restartPolicy": "Never", "containers": [container]}}});
    for (field, value) in own.as_object().into_iter().flatten() {
        spec[field] = value.clone();
    }
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name},
        "spec": spec});
    let json = [("Content-Type", "application/json")];
    let response = side.client.send("POST", &path(""), &json, Bytes::from(job.to_string())).await?;
    let message = String::from_utf8_lossy(&response.body);
    ensure!(response.status.is_success(), "{name} was rejected: {message}");
    Ok(())
}

/// Waits until a Job's status satisfies `holds`, and returns the status.
async fn wait_for_status(
    side: &Side,
    job: &str,
    what: String,
    holds: impl Fn(&Value) -> bool,
) -> Result<Value> {
    pause::until(&format!("of the Job {job}, {what}"), TIMEOUT, async || {
        let object = get(&side.client, &path(job)).await.map_err(|error| format!("{error:#}"))?;
        let status = &object["status"];
        if holds(status) { Ok(status.clone()) } else { Err(status.to_string()) }
    })
    .await
}

async fn pods_of(side: &Side, job: &str) -> Result<Vec<Value>> {
    let list = get(&side.client, &format!("{}?labelSelector=job-name%3D{job}", pods())).await?;
    Ok(list["items"].as_array().cloned().unwrap_or_default())
}

fn path(job: &str) -> String {
    let jobs = format!("/apis/batch/v1/namespaces/{NAMESPACE}/jobs");
    if job.is_empty() { jobs } else { format!("{jobs}/{job}") }
}
