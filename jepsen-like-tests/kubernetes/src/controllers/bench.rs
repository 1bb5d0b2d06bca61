//! Benchmarks Engram's controllers and scheduler against the upstream ones.
//!
//! Invariants: each side has the machine to itself, a fresh Engram store and API server, and the
//! same simulated nodes in a process that is not measured. Progress is read from watches on a few
//! objects, so that observing costs almost nothing.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use serde_json::{Value, json};

use super::stage;
use crate::client::Client;
use crate::pause;
use crate::process::{Process, Programs};
use crate::sides::{Api, Side, Store};

const WAIT_TIMEOUT: Duration = Duration::from_secs(600);
const CLIENTS: usize = 32;
const REPLICAS_MAX: usize = 100;
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// The workload sizes of the benchmark.
#[derive(Debug, clap::Args)]
pub struct BenchSizes {
    /// Number of pods, created in Deployments of 100 replicas.
    #[arg(long, default_value_t = 5_000)]
    pods: usize,
    /// Number of simulated nodes.
    #[arg(long, default_value_t = 500)]
    nodes: usize,
    /// Total number of objects while the cost of one change is measured: the pods, plus ConfigMaps
    /// for the rest.
    #[arg(long, default_value_t = 100_000)]
    objects: usize,
    /// Number of changes over which the cost is averaged.
    #[arg(long, default_value_t = 50)]
    changes: usize,
}

/// The name, value and unit of a measurement.
type Measurement = (String, f64, &'static str);

/// Measures both sides and prints the table.
pub async fn run(programs: &Programs, sizes: &BenchSizes) -> Result<()> {
    ensure!(
        sizes.pods > 1 && sizes.pods + sizes.changes < sizes.nodes * 110,
        "a node takes 110 pods"
    );
    let measure = async |api| {
        let mut rows = vec![measure_scheduler(programs, sizes, api).await?];
        rows.extend(measure_workloads(programs, sizes, api).await?);
        anyhow::Ok(rows)
    };
    let upstream = measure(Api::Upstream).await.context("upstream")?;
    let engram = measure(Api::Engram).await.context("Engram")?;
    println!("| {:<44} | {:>12} | {:>12} | {:>6} |", "", "upstream", "engram", "ratio");
    for ((name, upstream, unit), (_, engram, _)) in upstream.iter().zip(&engram) {
        let [left, right] = [upstream, engram].map(|value| format!("{value:.1} {unit}"));
        println!("| {name:<44} | {left:>12} | {right:>12} | {:>6.2} |", engram / upstream);
    }
    let again = "engram-kubernetes bench-controllers";
    rig::finish("controllers bench", 1, 0, again)
}

/// Starts a cluster with ready nodes and without controllers. The nodes run in the side's last
/// process.
async fn start(programs: &Programs, nodes: usize) -> Result<(tempfile::TempDir, Side)> {
    let folder = tempfile::tempdir()?;
    let flags = ["--disable-admission-plugins=ServiceAccount,TaintNodesByCondition"];
    let mut side =
        Side::start(programs, folder.path(), "bench", Api::Engram, Store::Engram, &flags).await?;
    stage::start_nodes(programs, &mut side, nodes)?;
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases?watch=true";
    count_events(&side.client, leases, nodes, |event| event["type"] == "ADDED").await?;
    Ok((folder, side))
}

/// Measures the scheduler alone. It starts when all pods are pending, and no node runs the pods.
async fn measure_scheduler(
    programs: &Programs,
    sizes: &BenchSizes,
    api: Api,
) -> Result<Measurement> {
    let (_folder, mut side) = start(programs, sizes.nodes).await?;
    side.processes.pop();
    let pod = |number| json!({"metadata": {"name": format!("p{number}")}, "spec": pod_spec()});
    create_all(&side.client, PODS, sizes.pods, &pod).await?;
    let bound = format!("{PODS}?watch=true&fieldSelector=spec.nodeName!=");
    let bound = side.client.watch(&bound, &[]).await?;
    let _scheduler = stage::start_scheduler(programs, &side, api, &[])?;
    let reached = async |wanted: usize| {
        let began = Instant::now();
        while bound.count().0 < wanted {
            ensure!(began.elapsed() < WAIT_TIMEOUT, "{} pods are bound", bound.count().0);
            pause::pause(Duration::from_millis(2)).await;
        }
        Ok(Instant::now())
    };
    let (first, last) = (reached(1).await?, reached(sizes.pods).await?);
    let rate = sizes.pods as f64 / (last - first).as_secs_f64();
    Ok(("scheduler alone, pods (more is better)".to_owned(), rate, "/s"))
}

async fn measure_workloads(
    programs: &Programs,
    sizes: &BenchSizes,
    api: Api,
) -> Result<Vec<Measurement>> {
    let BenchSizes { pods, nodes, objects, changes } = *sizes;
    let (_folder, side) = start(programs, nodes).await?;
    let client = &side.client;
    let running = stage::start_controllers(programs, &side, api, "controllers", &[])?;
    let memory = || running.iter().map(Process::resident_bytes).sum::<u64>() as f64 / 1_048_576.0;
    create_all(client, DEPLOYMENTS, 1, &|_| deployment("one", "one", 0)).await?;
    scale(client, 1).await?;
    let mut rows = vec![(
        "CPU for one more replica, no other pods".to_owned(),
        cpu_ms_per_replica(client, &running, changes).await?,
        "ms",
    )];

    let (began, cpu) = (Instant::now(), cpu_ms(&running));
    let servers_cpu = cpu_ms(&side.processes);
    let count = pods.div_ceil(REPLICAS_MAX);
    let one_of_many =
        |at| deployment(&format!("d{at}"), "many", REPLICAS_MAX.min(pods - at * REPLICAS_MAX));
    create_all(client, DEPLOYMENTS, count, &one_of_many).await?;
    wait_ready(client, "many", count).await?;
    rows.push((
        format!("{pods} pods on {nodes} nodes to Ready"),
        began.elapsed().as_secs_f64(),
        "s",
    ));
    rows.push((
        "  CPU of controllers and scheduler".to_owned(),
        (cpu_ms(&running) - cpu) / 1e3,
        "s",
    ));
    rows.push(("  their RSS".to_owned(), memory(), "MiB"));
    let servers_cpu = (cpu_ms(&side.processes) - servers_cpu) / 1e3;
    rows.push(("  CPU of store, API server and nodes".to_owned(), servers_cpu, "s"));

    let map = |number| json!({"metadata": {"name": format!("m{number}")}, "data": {"a": "b"}});
    create_all(client, "/api/v1/namespaces/default/configmaps", objects.saturating_sub(pods), &map)
        .await?;
    rows.push((
        format!("CPU for one more replica, {objects} objects"),
        cpu_ms_per_replica(client, &running, changes).await?,
        "ms",
    ));
    rows.push(("  their RSS".to_owned(), memory(), "MiB"));
    Ok(rows)
}

/// Returns the mean CPU time for scaling a Deployment up by one replica, in milliseconds.
async fn cpu_ms_per_replica(client: &Client, running: &[Process], changes: usize) -> Result<f64> {
    let before = cpu_ms(running);
    for more in 1..=changes {
        scale(client, 1 + more).await?;
    }
    let each = (cpu_ms(running) - before) / changes as f64;
    scale(client, 1).await?;
    Ok(each)
}

async fn scale(client: &Client, replicas: usize) -> Result<()> {
    let patch = json!({"spec": {"replicas": replicas}});
    let path = format!("{DEPLOYMENTS}/one");
    send(client, "PATCH", &path, "application/merge-patch+json", &patch).await?;
    wait_ready(client, "one", 1).await
}

async fn wait_ready(client: &Client, set: &str, count: usize) -> Result<()> {
    let mut ready = std::collections::BTreeSet::new();
    let target = format!("{DEPLOYMENTS}?watch=true&labelSelector=set={set}");
    count_events(client, &target, count, |event| {
        let object = &event["object"];
        object["status"].is_object()
            && object["status"]["readyReplicas"] == object["spec"]["replicas"]
            && ready.insert(object["metadata"]["name"].to_string())
    })
    .await
}

/// Watches until `wanted` events have matched the predicate.
async fn count_events(
    client: &Client,
    target: &str,
    wanted: usize,
    mut counts: impl FnMut(&Value) -> bool,
) -> Result<()> {
    let stream = client.watch(target, &[]).await?;
    let mut seen = 0;
    pause::until(target, WAIT_TIMEOUT, async || {
        let events =
            stream.take().0.into_iter().flat_map(|line| serde_json::from_str::<Value>(&line));
        seen += events.filter(&mut counts).count();
        (seen >= wanted).then_some(()).ok_or_else(|| format!("{seen} of {wanted}"))
    })
    .await
}

fn pod_spec() -> Value {
    let resources = json!({"requests": {"cpu": "100m", "memory": "128Mi"}});
    json!({"containers": [{"name": "c", "image": "web:1", "resources": resources}]})
}

fn deployment(name: &str, set: &str, replicas: usize) -> Value {
    json!({"metadata": {"name": name, "labels": {"set": set}}, "spec": {
        "replicas": replicas,
        "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": pod_spec()},
    }})
}

async fn create_all(
    client: &Client,
    path: &str,
    count: usize,
    object: &dyn Fn(usize) -> Value,
) -> Result<()> {
    let clients = (0..CLIENTS).map(async |first| {
        let client = client.another();
        for number in (first..count).step_by(CLIENTS) {
            send(&client, "POST", path, "application/json", &object(number)).await?;
        }
        Ok(())
    });
    try_join_all(clients).await.map(drop)
}

async fn send(client: &Client, method: &str, path: &str, media: &str, body: &Value) -> Result<()> {
    let response =
        client.send(method, path, &[("Content-Type", media)], body.to_string().into()).await?;
    ensure!(response.status.is_success(), "{path}: {}", String::from_utf8_lossy(&response.body));
    Ok(())
}

/// Returns the CPU time that the processes have used so far. *Source*: proc_pid_stat(5), in ticks
/// of 10 ms.
fn cpu_ms(processes: &[Process]) -> f64 {
    let ticks = processes.iter().map(|process| {
        let stat =
            std::fs::read_to_string(format!("/proc/{}/stat", process.pid())).unwrap_or_default();
        let fields = stat.rsplit(") ").next().unwrap_or_default().split(' ');
        fields.skip(11).take(2).flat_map(str::parse::<f64>).sum::<f64>()
    });
    ticks.sum::<f64>() * 10.0
}
