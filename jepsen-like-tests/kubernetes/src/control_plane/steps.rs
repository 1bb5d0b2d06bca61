//! The steps of the scenario with the upstream control plane, each with its expected result.
//!
//! Invariant: every wait has a deadline; a failed check is recorded and the scenario continues.
//!
//! Must not know: which store is under the API server.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;

use super::{PAGE, WAIT_TIMEOUT};
use crate::client::{ApiHttpResponse, Client};
use crate::cluster::{ApiCluster, etcdctl};
use crate::pause;
use crate::process::Programs;
use crate::walk::{WalkOutcome, note};
use crate::workload::get;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// The number of clients that create ConfigMaps concurrently.
const CLIENTS: usize = 8;
/// Number of consistent lists of a resource that gets no writes.
const QUIET_LISTS: usize = 5;

/// Checks that the objects which the API server creates by itself exist.
pub(super) async fn bootstrap(client: &Client, outcome: &mut WalkOutcome) -> Result<()> {
    for path in [
        "/api/v1/namespaces/kube-system",
        "/api/v1/namespaces/kube-node-lease",
        "/api/v1/namespaces/default/services/kubernetes",
        "/apis/scheduling.k8s.io/v1/priorityclasses/system-node-critical",
        "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas/exempt",
        "/apis/rbac.authorization.k8s.io/v1/clusterroles/cluster-admin",
    ] {
        let there = pause::until(path, WAIT_TIMEOUT, async || {
            get(client, path).await.map_err(|error| format!("{error:#}"))
        });
        there.await?;
    }
    outcome.passed.push("the bootstrap has made its namespaces, classes and roles".to_owned());
    Ok(())
}

/// The tasks that are creating ConfigMaps.
#[derive(Debug)]
pub(super) struct Maps(JoinSet<Result<()>>);

impl Maps {
    /// Starts creating the ConfigMaps. `created` counts the acknowledged creates.
    pub(super) fn fill(client: &Client, count: usize, created: &Arc<AtomicUsize>) -> Self {
        let mut tasks = JoinSet::new();
        for first in 0..CLIENTS {
            let (client, created) = (client.another(), Arc::clone(created));
            tasks.spawn(async move {
                for number in (first..count).step_by(CLIENTS) {
                    create(&client, &map_name(number), &number.to_string()).await?;
                    created.fetch_add(1, Ordering::Relaxed);
                }
                Ok(())
            });
        }
        Self(tasks)
    }

    /// Waits until all ConfigMaps are created.
    pub(super) async fn done(mut self) -> Result<()> {
        while let Some(done) = self.0.join_next().await {
            done??;
        }
        Ok(())
    }
}

fn map_name(number: usize) -> String {
    format!("made-{number:05}")
}

/// Creates a ConfigMap, retrying while the outcome is unknown, and returns its revision.
///
/// *Shape*: 0 if an earlier attempt turns out to have created it.
async fn create(client: &Client, name: &str, text: &str) -> Result<u64> {
    let metadata = json!({"name": name, "labels": {"of": "walk"}});
    let data = json!({"text": text.repeat(50)});
    let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
    let headers = [("Content-Type", "application/json"), ("Accept", "application/json")];
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let mut tries = 0;
    loop {
        tries += 1;
        let seen = match client.send("POST", MAPS, &headers, Bytes::from(body.to_string())).await {
            Ok(response) if response.status == 201 || (response.status == 409 && tries > 1) => {
                return Ok(revision(&serde_json::from_slice(&response.body)?));
            }
            Ok(response) => {
                format!("{}: {}", response.status, String::from_utf8_lossy(&response.body))
            }
            Err(error) => format!("{error:#}"),
        };
        ensure!(Instant::now() < deadline, "{name} was not created; last response: {seen}");
        pause::pause(pause::POLL).await;
    }
}

fn revision(object: &Value) -> u64 {
    let version = object["metadata"]["resourceVersion"].as_str();
    version.and_then(|version| version.parse().ok()).unwrap_or(0)
}

fn items(list: &Value) -> &[Value] {
    list["items"].as_array().map_or(&[], Vec::as_slice)
}

/// Checks that the scheduler bound every pod to a node.
pub(super) async fn check_pods_bound(
    client: &Client,
    replicas: usize,
    outcome: &mut WalkOutcome,
) -> Result<()> {
    let path = "/api/v1/namespaces/default/pods?labelSelector=app%3Dweb";
    let pods = get(client, path).await?;
    let bound = items(&pods).iter().filter(|pod| pod["spec"]["nodeName"].is_string()).count();
    note(outcome, bound == replicas, &format!("{bound} of {replicas} pods have a node"));
    let path = "/apis/events.k8s.io/v1/namespaces/default/events";
    // Events are written in the background.
    let reported = pause::until("the scheduler's events", WAIT_TIMEOUT, async || {
        let events = get(client, path).await.map_err(|error| format!("{error:#}"))?;
        let of_scheduler = items(&events).iter().filter(|event| {
            event["reason"] == "Scheduled" && event["reportingController"] == "default-scheduler"
        });
        let pods: BTreeSet<_> =
            of_scheduler.map(|event| event["regarding"]["name"].to_string()).collect();
        if pods.len() >= replicas { Ok(pods.len()) } else { Err(format!("{} seen", pods.len())) }
    });
    let text = format!("kube-scheduler reports {} bindings", reported.await?);
    outcome.passed.push(text);
    Ok(())
}

/// Checks that no acknowledged ConfigMap was lost or changed.
pub(super) async fn check_no_data_loss(
    client: &Client,
    count: usize,
    outcome: &mut WalkOutcome,
) -> Result<()> {
    let list = get(client, &format!("{MAPS}?labelSelector=of%3Dwalk")).await?;
    let whole = (0..count).filter(|number| {
        let (name, text) = (map_name(*number), number.to_string().repeat(50));
        let is_it = |item: &&Value| item["metadata"]["name"] == *name;
        items(&list).iter().find(is_it).is_some_and(|item| item["data"]["text"] == *text)
    });
    let whole = whole.count();
    note(outcome, whole == count, &format!("{whole} of {count} ConfigMaps exist and are intact"));
    let listed = items(&list).len();
    note(outcome, listed == count, &format!("{listed} ConfigMaps are listed"));
    Ok(())
}

/// Reads all ConfigMaps in pages, while the history of the first page is compacted.
pub(super) async fn pages(
    client: &Client,
    programs: &Programs,
    cluster: &ApiCluster,
    count: usize,
    outcome: &mut WalkOutcome,
) -> Result<()> {
    let mut seen = Vec::new();
    let (mut token, mut statuses) = (String::new(), Vec::new());
    loop {
        let path = format!("{MAPS}?limit={PAGE}&continue={token}");
        let response = get_response(client, &path).await?;
        statuses.push(response.status.as_u16().to_string());
        let page: Value = serde_json::from_slice(&response.body)?;
        let expired = response.status == 410 && page["reason"] == "Expired";
        ensure!(expired || response.status == 200, "{path}: {page}");
        let names = items(&page).iter().filter_map(|item| item["metadata"]["name"].as_str());
        seen.extend(names.filter(|name| name.starts_with("made-")).map(str::to_owned));
        page["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut token);
        if token.is_empty() {
            break;
        }
        let between = create(client, &format!("between-{}", statuses.len()), "x").await?;
        if between > 0 && !expired {
            let endpoints = cluster.endpoints.join(",");
            let arguments = ["compact", &between.to_string(), "--endpoints", &endpoints];
            etcdctl(programs, &arguments).await?;
        }
    }
    let distinct: BTreeSet<_> = seen.iter().collect();
    let whole = distinct.len() == count && seen.len() == count;
    let text = format!(
        "{} names of {count} in pages with the status codes {}, with a compaction after each",
        distinct.len(),
        statuses.join(" ")
    );
    note(outcome, whole, &text);
    Ok(())
}

/// Checks that lists are up to date even though they come from the API server's cache.
pub(super) async fn progress(client: &Client, outcome: &mut WalkOutcome) -> Result<()> {
    let (mut right, mut newest) = (0, 0);
    for number in 0..QUIET_LISTS {
        let name = format!("newer-{number}");
        newest = create(client, &name, "x").await?;
        // Secrets get no writes: only progress notifications bring their cache up to date.
        let quiet = get(client, "/api/v1/namespaces/default/secrets").await?;
        let own = get(client, MAPS).await?;
        let there = items(&own).iter().any(|item| item["metadata"]["name"] == *name);
        right += usize::from(there && revision(&quiet) >= newest);
    }
    note(outcome, right == QUIET_LISTS, &format!("{right} of {QUIET_LISTS} lists were up to date"));
    let response = get_response(client, "/metrics").await?;
    let text = String::from_utf8_lossy(&response.body).into_owned();
    let name = "apiserver_watch_cache_consistent_read_total";
    let from_cache =
        sum(&text, |line| line.starts_with(name) && line.contains("fallback=\"false\""));
    note(outcome, from_cache > 0.0, &format!("{from_cache} consistent lists came from the cache"));
    let cached = pause::until("a list of any age has the newest", WAIT_TIMEOUT, async || {
        let path = format!("{MAPS}?resourceVersion=0");
        let list = get(client, &path).await.map_err(|error| format!("{error:#}"))?;
        if revision(&list) >= newest { Ok(()) } else { Err(revision(&list).to_string()) }
    });
    cached.await?;
    outcome.passed.push("a list with resourceVersion=0 gets to the newest revision".to_owned());
    Ok(())
}

/// Waits until the killed member has caught up and all members have the same hash.
pub(super) async fn check_member_hashes(
    programs: &Programs,
    cluster: &ApiCluster,
    outcome: &mut WalkOutcome,
) -> Result<()> {
    let endpoints = cluster.endpoints.join(",");
    let arguments = ["endpoint", "hashkv", "-w", "json", "--endpoints", &endpoints];
    let agreed = pause::until("the members' hashes", WAIT_TIMEOUT, async || {
        let text = etcdctl(programs, &arguments).await.map_err(|error| format!("{error:#}"))?;
        let hashes: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
        let of = |field: &'static str| -> BTreeSet<String> {
            let all = hashes.as_array().into_iter().flatten();
            all.map(|one| one["HashKV"][field].to_string()).collect()
        };
        let same = of("hash").len() == 1 && of("hash_revision").len() == 1;
        if same { Ok(of("hash_revision")) } else { Err(text) }
    });
    let text = format!("the members' hashes agree at revision {:?}", agreed.await?);
    outcome.passed.push(text);
    Ok(())
}

/// Checks that the API server has used the RangeStream RPC for lists.
pub(super) async fn check_range_stream_used(
    cluster: &ApiCluster,
    outcome: &mut WalkOutcome,
) -> Result<()> {
    let mut calls = 0.0;
    for endpoint in &cluster.endpoints {
        let text = scrape(endpoint).await.with_context(|| format!("metrics of {endpoint}"))?;
        calls += sum(&text, |line| {
            line.starts_with("grpc_server_started_total{")
                && line.contains("grpc_method=\"RangeStream\"")
        });
    }
    note(outcome, calls > 0.0, &format!("{calls} lists were streamed (RangeStream)"));
    Ok(())
}

async fn get_response(client: &Client, path: &str) -> Result<ApiHttpResponse> {
    client.send("GET", path, &[("Accept", "application/json")], Bytes::new()).await
}

/// Fetches the metrics page of a member.
async fn scrape(endpoint: &str) -> Result<String> {
    let host = endpoint.trim_start_matches("http://");
    let mut socket = tokio::net::TcpStream::connect(host).await?;
    // Use HTTP/1.0, so that the response is not chunked.
    let request = format!("GET /metrics HTTP/1.0\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    socket.write_all(request.as_bytes()).await?;
    let mut text = Vec::new();
    socket.read_to_end(&mut text).await?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// Returns the sum of the metric samples whose lines match the predicate.
fn sum(page: &str, wanted: impl Fn(&str) -> bool) -> f64 {
    let values =
        page.lines().filter(|line| wanted(line)).filter_map(|line| line.rsplit(' ').next());
    values.filter_map(|value| value.parse::<f64>().ok()).sum()
}
