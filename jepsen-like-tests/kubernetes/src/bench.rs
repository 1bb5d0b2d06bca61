//! Benchmarks Engram against kube-apiserver on etcd, both in one run.
//!
//! Invariants: the same client loads both sides in turn, and each side is alone on the machine
//! while it is measured. Each table row is a time or a size, with the ratio of Engram's value to
//! kube-apiserver's (below one means less). Both sides authorize each request of a non-admin user
//! with RBAC, use their default admission plugins, and write no audit log.
//!
//! Must not know: how either server works.

mod large;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use serde_json::{Value, json};

use crate::client::Client;
use crate::pause;
use crate::process::Programs;
use crate::sides::{Api, Side, Store, WORKER_TOKEN};
use crate::swap::{ControllerChoice, start_controllers};
use crate::webhook_server::{WebhookIdentity, WebhookServer};
use crate::workload::Deployment;

/// The sizes of the benchmark's workloads.
#[derive(Debug, Clone, Copy)]
pub struct ApiBenchPlan {
    /// How often each side is started and measured. Each result is the median; the large-cluster
    /// workloads run once.
    pub rounds: std::num::NonZeroUsize,
    /// The number of ConfigMaps that clients create concurrently.
    pub created: usize,
    /// The number of clients that create ConfigMaps.
    pub clients: usize,
    /// The number of ConfigMaps that are listed.
    pub listed: usize,
    /// The number of watchers on one resource.
    pub watchers: usize,
    /// The number of replicas of the Deployment. 0 skips that measurement.
    pub replicas: usize,
    /// The size of the large cluster as a percentage of its full size. 0 skips its measurements.
    pub large_percent: usize,
}

/// One measurement of one side.
#[derive(Debug, Clone)]
struct Figure {
    name: String,
    value: f64,
    unit: &'static str,
}

/// Measures both sides and prints the table.
pub async fn run(programs: &Programs, folder: &Path, plan: ApiBenchPlan) -> Result<()> {
    rig::raise_file_limit();
    let mut rounds = [Vec::new(), Vec::new()];
    for round in 0..plan.rounds.get() {
        for (rounds, (name, api, store)) in rounds.iter_mut().zip(SIDES) {
            let folder = folder.join(round.to_string());
            std::fs::create_dir_all(&folder)?;
            let side = Side::start(programs, &folder, name, api, store, &FLAGS).await?;
            rounds.push(measure(programs, side, api, plan).await.context(name)?);
        }
    }
    let mut figures = rounds.map(|rounds| medians(&rounds));
    if plan.large_percent > 0 {
        for (figures, (name, api, store)) in figures.iter_mut().zip(SIDES) {
            let folder = folder.join(name);
            let large = large::measure(programs, &folder, (api, store), plan.large_percent);
            figures.extend(large.await.context(name)?);
        }
    }
    let [upstream, engram] = figures;
    println!("| {:<44} | {:>12} | {:>12} | {:>6} |", "", "upstream", "engram", "ratio");
    for (upstream, engram) in upstream.iter().zip(&engram) {
        let ratio = engram.value / upstream.value;
        let cell = |figure: &Figure| format!("{:.1} {}", figure.value, figure.unit);
        println!(
            "| {:<44} | {:>12} | {:>12} | {ratio:>6.2} |",
            upstream.name,
            cell(upstream),
            cell(engram)
        );
    }
    Ok(())
}

/// The API server flags that production clusters use.
const FLAGS: [&str; 2] = ["--authorization-mode=Node,RBAC", "--disable-admission-plugins="];

const SIDES: [(&str, Api, Store); 2] =
    [("upstream", Api::Upstream, Store::Etcd), ("engram", Api::Engram, Store::Engram)];

/// Returns the median of each measurement over all rounds.
fn medians(rounds: &[Vec<Figure>]) -> Vec<Figure> {
    let row = |(at, first): (usize, &Figure)| {
        let value = median(rounds.iter().map(|round| round[at].value).collect());
        Figure { value, ..first.clone() }
    };
    rounds[0].iter().enumerate().map(row).collect()
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

async fn measure(
    programs: &Programs,
    mut side: Side,
    api: Api,
    plan: ApiBenchPlan,
) -> Result<Vec<Figure>> {
    side.client = worker_client(&side.client).await?;
    let mut figures = Vec::new();
    let mut add = |name: String, value: f64, unit| figures.push(Figure { name, value, unit });
    add("API server ready".to_owned(), millis(side.ready_after), "ms");
    add("RSS idle, API server and store".to_owned(), resident_mib(&side), "MiB");

    let clients = (0..plan.clients).map(|_| side.client.another()).collect();
    let (took, p99) = create_with(clients, "made", plan.created).await?;
    let what = format!("create {} ConfigMaps, {} clients", plan.created, plan.clients);
    add(what, millis(took), "ms");
    add("  of these, p99".to_owned(), millis(p99), "ms");
    let (took, _) = fill(&side.client, "more", plan.created, plan.clients).await?;
    add("  the same with open connections".to_owned(), millis(took), "ms");

    let _webhook = register_webhook(&side.client).await?;
    let (took, p99) = fill(&side.client, GUARDED, plan.created, plan.clients).await?;
    add("  the same through a webhook".to_owned(), millis(took), "ms");
    add("  of these, p99".to_owned(), millis(p99), "ms");

    fill(&side.client, "listed", plan.listed, plan.clients).await?;
    let path = format!("{MAPS}?labelSelector=set%3Dlisted");
    let took = list_millis(&side.client, &path, plan.listed).await?;
    add(format!("list {} ConfigMaps", plan.listed), took, "ms");
    let began = Instant::now();
    pages(&side.client, plan.listed).await?;
    add("  the same in pages of 500".to_owned(), millis(began.elapsed()), "ms");

    let took = watchers(&side.client, plan.watchers).await?;
    add(format!("{WRITES} writes seen by {} watchers", plan.watchers), millis(took), "ms");
    add("RSS then, API server and store".to_owned(), resident_mib(&side), "MiB");

    if plan.replicas > 0 {
        let controllers = if api == Api::Upstream {
            ControllerChoice::Upstream
        } else {
            ControllerChoice::Engram
        };
        let took = deployment(programs, &mut side, controllers, plan.replicas).await?;
        add(format!("Deployment of {} replicas to Ready", plan.replicas), millis(took), "ms");
        add("RSS then, API server and store".to_owned(), resident_mib(&side), "MiB");
    }
    Ok(figures)
}

/// Binds a role to the worker user, waits until the binding takes effect, and returns a client for
/// that user.
async fn worker_client(admin: &Client) -> Result<Client> {
    let group = "rbac.authorization.k8s.io";
    let binding = json!({
        "apiVersion": format!("{group}/v1"),
        "kind": "ClusterRoleBinding",
        "metadata": {"name": "worker"},
        "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"apiGroup": group, "kind": "User", "name": "worker"}],
    });
    let path = format!("/apis/{group}/v1/clusterrolebindings");
    post(admin, &path, &binding).await?;
    let worker = Client::new(admin.port(), WORKER_TOKEN)?;
    pause::until("the worker has its permissions", Duration::from_secs(10), async || {
        count(&worker, &format!("{MAPS}?limit=1")).await.map_err(|error| error.to_string())
    })
    .await?;
    Ok(worker)
}

/// The label value of the ConfigMaps that the webhook validates.
const GUARDED: &str = "guarded";

/// Registers a local webhook that validates one set of ConfigMaps, and waits until it is called.
async fn register_webhook(client: &Client) -> Result<WebhookServer> {
    let identity = WebhookIdentity::generate();
    let server = WebhookServer::start(&identity).await?;
    let group = "admissionregistration.k8s.io";
    let rule = json!({"operations": ["*"], "apiGroups": [""], "apiVersions": ["v1"],
        "resources": ["configmaps"]});
    let webhook = json!({
        "name": "bench.example.com",
        "clientConfig": {"url": server.url(), "caBundle": identity.ca_bundle},
        "rules": [rule],
        "objectSelector": {"matchLabels": {"set": GUARDED}},
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
    });
    let body = json!({"apiVersion": format!("{group}/v1"), "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "bench"}, "webhooks": [webhook]});
    let path = format!("/apis/{group}/v1/validatingwebhookconfigurations");
    post(client, &path, &body).await?;
    let mut probe = 0;
    pause::until("the webhook is called", Duration::from_secs(10), async || {
        probe += 1;
        let created = create(client, GUARDED, 900_000 + probe).await;
        created.map_err(|error| error.to_string())?;
        if server.take_requests().is_empty() { Err("not yet".to_owned()) } else { Ok(()) }
    })
    .await?;
    Ok(server)
}

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// The number of writes that the watchers must see.
const WRITES: usize = 50;

fn millis(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}

/// Returns the resident memory of the store and the API server, in MiB.
fn resident_mib(side: &Side) -> f64 {
    let bytes: u64 = side.processes.iter().take(2).map(|process| process.resident_bytes()).sum();
    bytes as f64 / 1_048_576.0
}

/// Like [`create_with`], but the clients connect before the clock starts.
async fn fill(
    client: &Client,
    set: &'static str,
    count: usize,
    clients: usize,
) -> Result<(Duration, Duration)> {
    let connected: Vec<Client> = (0..clients).map(|_| client.another()).collect();
    for client in &connected {
        client.download("/version", |_| ()).await?;
    }
    create_with(connected, set, count).await
}

/// Creates ConfigMaps with several clients. Returns the total time and the 99th percentile latency
/// of a create.
async fn create_with(
    clients: Vec<Client>,
    set: &'static str,
    count: usize,
) -> Result<(Duration, Duration)> {
    let (began, step) = (Instant::now(), clients.len());
    let mut tasks = tokio::task::JoinSet::new();
    for (number, client) in clients.into_iter().enumerate() {
        tasks.spawn(async move {
            let mut took = Vec::new();
            for item in (number..count).step_by(step) {
                let began = Instant::now();
                create(&client, set, item).await?;
                took.push(began.elapsed());
            }
            Ok::<_, anyhow::Error>(took)
        });
    }
    let mut all = Vec::new();
    while let Some(took) = tasks.join_next().await {
        all.extend(took??);
    }
    all.sort_unstable();
    let p99 = all.get(all.len() * 99 / 100).copied().unwrap_or_default();
    Ok((began.elapsed(), p99))
}

async fn create(client: &Client, set: &str, item: usize) -> Result<()> {
    let metadata = json!({"name": format!("{set}-{item:06}"), "labels": {"set": set}});
    let data = json!({"text": "x".repeat(200)});
    let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
    post(client, MAPS, &body).await
}

async fn post(client: &Client, path: &str, body: &Value) -> Result<()> {
    let headers = [("Content-Type", "application/json"), ("Accept", "application/json")];
    let response = client.send("POST", path, &headers, Bytes::from(body.to_string())).await?;
    if response.status != 201 {
        bail!("{}: {}", response.status, String::from_utf8_lossy(&response.body));
    }
    Ok(())
}

/// Returns the number of objects in a list. It avoids parsing the JSON, to keep the client's CPU
/// use low.
async fn count(client: &Client, path: &str) -> Result<usize> {
    let response =
        client.send("GET", path, &[("Accept", "application/json")], Bytes::new()).await?;
    if response.status != 200 {
        bail!("{}: {}", response.status, String::from_utf8_lossy(&response.body));
    }
    let text = std::str::from_utf8(&response.body)?;
    Ok(text.matches("\"creationTimestamp\"").count())
}

/// Checks that a list is complete, then returns the median time of three more lists. The client
/// discards their bodies as they arrive, because it shares the CPUs with the server.
async fn list_millis(client: &Client, path: &str, objects: usize) -> Result<f64> {
    let listed = count(client, path).await?;
    if listed != objects {
        bail!("{listed} of {objects} were listed");
    }
    let mut took = Vec::new();
    for _ in 0..3 {
        let began = Instant::now();
        client.download(path, |_| ()).await?;
        took.push(millis(began.elapsed()));
    }
    Ok(median(took))
}

/// The number of leading bytes of a list that contain its metadata. Both servers write the metadata
/// before the items.
const LIST_HEAD_BYTES: usize = 1024;

async fn pages(client: &Client, objects: usize) -> Result<()> {
    let mut token = String::new();
    for page in 0..objects.div_ceil(500) {
        if page > 0 && token.is_empty() {
            bail!("the list ended after {page} pages");
        }
        let path = format!("{MAPS}?labelSelector=set%3Dlisted&limit=500&continue={token}");
        let mut head: Vec<u8> = Vec::new();
        let keep = |piece: &[u8]| head.extend(piece.iter().take(LIST_HEAD_BYTES - head.len()));
        client.download(&path, keep).await?;
        let head = String::from_utf8_lossy(&head);
        let next = head.split('"').skip_while(|word| *word != "continue").nth(2);
        next.unwrap_or_default().clone_into(&mut token);
    }
    Ok(())
}

/// Opens watchers, writes, and waits until each has seen every write.
async fn watchers(client: &Client, watchers: usize) -> Result<Duration> {
    let list = crate::workload::get(client, &format!("{MAPS}?limit=1")).await?;
    let version = list["metadata"]["resourceVersion"].as_str().unwrap_or("0").to_owned();
    let target = format!("{MAPS}?watch=true&resourceVersion={version}&labelSelector=set%3Dwatched");
    let mut streams = Vec::new();
    for _ in 0..watchers {
        streams.push(client.watch(&target, &[("Accept", "application/json")]).await?);
    }
    let began = Instant::now();
    for item in 0..WRITES {
        create(client, "watched", item).await?;
    }
    let all = async || {
        let behind = streams.iter().filter(|stream| stream.count().0 < WRITES).count();
        if behind == 0 { Ok(began.elapsed()) } else { Err(format!("{behind} are behind")) }
    };
    pause::until("every watcher has seen every write", Duration::from_secs(180), all).await
}

/// The number of pods per node. It is below a node's limit of 110, so that all pods fit.
const PODS_PER_NODE: usize = 100;

async fn deployment(
    programs: &Programs,
    side: &mut Side,
    controllers: ControllerChoice,
    replicas: usize,
) -> Result<Duration> {
    start_controllers(side, programs, controllers, replicas / PODS_PER_NODE + 1)?;
    let timeout = Duration::from_secs(300);
    // Create a small Deployment first, so that the caches are warm and the nodes exist.
    let warm = Deployment::new(&side.client, "warm", timeout);
    warm.create(1, "demo").await?;
    warm.settled(1).await?;
    let began = Instant::now();
    let web = Deployment::new(&side.client, "web", timeout);
    web.create(replicas, "demo").await?;
    web.settled(replicas).await.with_context(|| side.logs())?;
    Ok(began.elapsed())
}
