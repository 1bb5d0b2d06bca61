//! Runs a Deployment's lifecycle on three members with three API servers. The store's leader is
//! killed during a rollout, and then an API server is killed.
//!
//! Invariants: the checks use a watch on a separate API server, from before the Deployment is
//! created until after it is gone. Once all pods are available, availability never drops below the
//! Deployment's limit. No pod is on two nodes, no name or UID is reused, and no pod is left over.
//!
//! Must not know: how the servers find the new leader.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::Value;

use crate::client::{Client, WatchStream};
use crate::cluster::ApiCluster;
use crate::pause;
use crate::process::Programs;
use crate::sides::{Api, Side, Store};
use crate::workload::{Deployment, get, is_available, pods};

/// The number of API servers, one per store member.
const SERVERS: usize = 3;
const REPLICAS: usize = 6;
const TIMEOUT: Duration = Duration::from_secs(90);

/// The results of a scenario's checks.
#[derive(Debug, Default)]
pub struct WalkOutcome {
    /// Descriptions of the checks that passed.
    pub passed: Vec<String>,
    /// Descriptions of the checks that failed.
    pub failed: Vec<String>,
}

/// Runs the scenario.
///
/// *Errors*: a step did not complete.
pub async fn run(
    programs: &Programs,
    folder: &Path,
    api: Api,
    store: Store,
) -> Result<WalkOutcome> {
    let mut cluster = ApiCluster::start(programs, folder, api, store, SERVERS, &[]).await?;
    for side in &mut cluster.sides[..2] {
        side.start_engram_controllers(programs, &["--leader-elect"])?;
    }
    let walked = walk(&mut cluster, programs).await;
    walked.with_context(|| {
        let logs: Vec<_> = cluster.sides.iter().map(Side::logs).collect();
        logs.join("\n")
    })
}

async fn walk(cluster: &mut ApiCluster, programs: &Programs) -> Result<WalkOutcome> {
    let mut walked = WalkOutcome::default();
    let [first, second, third] = [0, 1, 2].map(|side| cluster.sides[side].client.another());
    let watched = format!("{}?watch=true&labelSelector=app%3Dweb", pods());
    let watch = third.watch(&watched, &[("Accept", "application/json")]).await?;
    let web = Deployment::new(&first, "web", TIMEOUT);
    // Set `minReadySeconds` to 1, so that the rollout lasts long enough to be interrupted.
    web.create_slow(REPLICAS, "demo:1", 1).await?;
    web.settled(REPLICAS).await.context("create")?;
    let full_at = watch.count().0;
    // A write on one server is read on another.
    Deployment::new(&second, "web", TIMEOUT).settled(REPLICAS).await.context("read elsewhere")?;
    walked.passed.push("a Deployment declared on one server is ready on another".to_owned());

    let leader = cluster.leader(programs).await?;
    Deployment::new(&second, "web", TIMEOUT).set_image("demo:2").await?;
    wait_for_rollout_start(&first).await?;
    cluster.members[leader].kill()?;
    let killed = Instant::now();
    web.settled(REPLICAS).await.context("the rollout with the leader killed")?;
    walked.passed.push(format!(
        "member {leader}, the leader, was killed in the rollout; it ended {} ms later",
        killed.elapsed().as_millis()
    ));
    let pods_then = web.pods().await?;
    check_pods(&pods_then, &mut walked);
    let served = [&first, &second, &third];
    for (number, client) in served.into_iter().enumerate() {
        let seen = Deployment::new(client, "web", TIMEOUT).pods().await?.len();
        note(&mut walked, seen == REPLICAS, &format!("server {number} lists {seen} pods"));
    }
    let settled_at = watch.count().0;
    cluster.sides[0].processes[0].kill()?;
    walked.passed.push(without_the_first(&second, &third).await?);
    let web = Deployment::new(&second, "web", TIMEOUT);
    web.delete().await?;
    web.gone().await.context("delete")?;
    walked.passed.push("nothing is left after the delete".to_owned());
    let all_seen = async || match deleted(&watch) {
        true => Ok(()),
        false => Err("the watch has not seen the end of every pod".to_owned()),
    };
    pause::until("the watch sees every pod's end", TIMEOUT, all_seen).await?;
    check_watch(&watch, full_at, settled_at, &mut walked);
    Ok(walked)
}

/// Checks that a scale-up takes effect after the first API server is killed, which cuts off its
/// controllers.
async fn without_the_first(second: &Client, third: &Client) -> Result<String> {
    let killed = Instant::now();
    Deployment::new(second, "web", TIMEOUT).scale(REPLICAS + 1).await?;
    let settled = Deployment::new(third, "web", TIMEOUT).settled(REPLICAS + 1).await;
    settled.context("a write after an API server was killed")?;
    let took_ms = killed.elapsed().as_millis();
    Ok(format!("an API server was killed; a write on another took effect {took_ms} ms later"))
}

/// Waits until the rollout is in its middle: some pods are new, some are not.
async fn wait_for_rollout_start(client: &Client) -> Result<()> {
    pause::until("the rollout is under way", TIMEOUT, async || {
        let path = "/apis/apps/v1/namespaces/default/deployments/web";
        let object = get(client, path).await.map_err(|error| format!("{error:#}"))?;
        match object["status"]["updatedReplicas"].as_u64() {
            Some(updated) if updated > 0 => Ok(()),
            _ => Err(object["status"].to_string()),
        }
    })
    .await
}

/// Records a check as passed or failed.
pub(crate) fn note(walked: &mut WalkOutcome, holds: bool, what: &str) {
    let list = if holds { &mut walked.passed } else { &mut walked.failed };
    list.push(what.to_owned());
}

fn check_pods(pods: &[Value], walked: &mut WalkOutcome) {
    let of = |path: &str| -> Vec<String> {
        let values = pods.iter().filter_map(|pod| pod.pointer(path)?.as_str());
        values.map(str::to_owned).collect()
    };
    for (what, path) in
        [("names", "/metadata/name"), ("uids", "/metadata/uid"), ("addresses", "/status/podIP")]
    {
        let all = of(path);
        let distinct: BTreeSet<_> = all.iter().collect();
        let text = format!("{} pods have {} {what}", pods.len(), distinct.len());
        note(walked, distinct.len() == REPLICAS && pods.len() == REPLICAS, &text);
    }
    let images: BTreeSet<_> = of("/spec/containers/0/image").into_iter().collect();
    note(walked, images == BTreeSet::from(["demo:2".to_owned()]), &format!("images: {images:?}"));
}

fn events(watch: &WatchStream) -> Vec<Value> {
    let (lines, _) = watch.seen();
    lines.iter().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

fn deleted(watch: &WatchStream) -> bool {
    let mut alive = BTreeSet::new();
    for event in events(watch) {
        let name = event["object"]["metadata"]["uid"].to_string();
        match event["type"].as_str() {
            Some("DELETED") => alive.remove(&name),
            _ => alive.insert(name),
        };
    }
    alive.is_empty()
}

/// Replays the watch and checks its events. Pod counts are checked between the events `full_at` and
/// `settled_at`.
fn check_watch(watch: &WatchStream, full_at: usize, settled_at: usize, walked: &mut WalkOutcome) {
    let mut pods: BTreeMap<String, Value> = BTreeMap::new();
    let mut nodes: BTreeMap<String, String> = BTreeMap::new();
    let (mut added, mut moved, mut wrong) = (BTreeSet::new(), 0, 0);
    let (mut fewest, mut most) = (usize::MAX, 0);
    for (number, event) in events(watch).into_iter().enumerate() {
        let object = &event["object"];
        let uid = object["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
        if let Some(node) = object["spec"]["nodeName"].as_str() {
            let before = nodes.insert(uid.clone(), node.to_owned());
            moved += usize::from(before.is_some_and(|before| before != node));
        }
        match event["type"].as_str() {
            Some("ADDED") => {
                wrong += usize::from(!added.insert(uid.clone()));
                pods.insert(uid, object.clone());
            }
            Some("MODIFIED") => drop(pods.insert(uid, object.clone())),
            Some("DELETED") => drop(pods.remove(&uid)),
            _ => wrong += 1,
        }
        if number + 1 >= full_at && number < settled_at {
            fewest = fewest.min(pods.values().filter(|pod| is_available(pod)).count());
            let live = |pod: &&Value| pod["metadata"].get("deletionTimestamp").is_none();
            most = most.max(pods.values().filter(live).count());
        }
    }
    // maxUnavailable of 25 % is rounded down, maxSurge of 25 % up.
    let (allowed, surge) = (REPLICAS - REPLICAS / 4, REPLICAS + REPLICAS.div_ceil(4));
    note(walked, fewest >= allowed, &format!("never under {fewest} available; {allowed} allowed"));
    note(walked, most <= surge, &format!("never over {most} pods; {surge} allowed"));
    note(walked, moved == 0, &format!("{moved} pods changed their node"));
    note(walked, wrong == 0, &format!("{wrong} events that a watch must not have"));
}
