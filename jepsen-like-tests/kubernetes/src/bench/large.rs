//! The large-cluster benchmarks: steady writes through a webhook, many watches, a long list, and
//! many CRDs.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::future::try_join_all;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use super::{FLAGS, Figure, GUARDED, MAPS, WRITES};
use super::{
    count, create, list_millis, millis, post, register_webhook, resident_mib, watchers,
    worker_client,
};
use crate::client::Client;
use crate::pause;
use crate::process::{Programs, free_ports};
use crate::sides::{Api, Side, Store, start_store_member};
use crate::workload::get;

/// The rate of writes per second through the webhook, their duration, and the number of clients.
const FLOW_RATE: usize = 500;
const FLOW_SECONDS: usize = 4;
const FLOW_CLIENTS: usize = 50;
const WATCHES: usize = 10_000;
const OBJECTS: usize = 150_000;
const DEFINITIONS: usize = 1_000;
/// The number of API groups. A separate client creates the CRDs of each group.
const GROUPS: usize = 10;
/// The number of puts per transaction. *Source*: etcd's `--max-txn-ops`.
const PUTS_PER_TXN: usize = 128;
const WAIT_TIMEOUT: Duration = Duration::from_secs(300);

/// Measures one side, with the workload sizes scaled to `percent`.
pub(super) async fn measure(
    programs: &Programs,
    folder: &Path,
    (api, store): (Api, Store),
    percent: usize,
) -> Result<Vec<Figure>> {
    let [watches, objects, definitions] =
        [WATCHES, OBJECTS, DEFINITIONS].map(|size| size * percent / 100);
    let mut figures = Vec::new();
    let mut add = |name: String, value: f64, unit| figures.push(Figure { name, value, unit });
    let memory = || "RSS then, API server and store".to_owned();

    let (side, _) = start(programs, &folder.join("watches"), api, store).await?;
    let latencies = measure_steady_writes(&side.client).await?;
    let [median, p99] = [50, 99].map(|rank| millis(latencies[latencies.len() * rank / 100]));
    add(format!("{FLOW_RATE} webhooked writes a second, median"), median, "ms");
    add("  of these, p99".to_owned(), p99, "ms");
    let took = watchers(&side.client, watches).await?;
    add(format!("{WRITES} writes seen by {watches} watchers"), millis(took), "ms");
    add(memory(), resident_mib(&side), "MiB");
    drop(side);

    let (side, store_port) = start(programs, &folder.join("list"), api, store).await?;
    store_copies(&side.client, store_port, objects).await?;
    add(format!("list {objects} ConfigMaps"), list(&side.client, objects).await?, "ms");
    add(memory(), resident_mib(&side), "MiB");
    drop(side);

    let (side, _) = start(programs, &folder.join("definitions"), api, store).await?;
    let began = Instant::now();
    let groups = (0..GROUPS).map(|group| define(side.client.another(), group, definitions));
    try_join_all(groups).await?;
    add(format!("define {definitions} kinds and list each"), millis(began.elapsed()), "ms");
    add(memory(), resident_mib(&side), "MiB");
    Ok(figures)
}

/// Starts a new side and returns it with the port of its store.
async fn start(programs: &Programs, folder: &Path, api: Api, store: Store) -> Result<(Side, u16)> {
    std::fs::create_dir_all(folder)?;
    let ports = free_ports(2)?;
    let member = start_store_member(programs, folder, store, &[(ports[0], ports[1])], 0)?;
    let url = format!("http://127.0.0.1:{}", ports[0]);
    let mut side = Side::join(programs, folder, "api", api, vec![member], &url, &FLAGS).await?;
    side.client = worker_client(&side.client).await?;
    Ok((side, ports[0]))
}

/// Writes at a steady rate and returns the sorted latencies. Each is measured from when the write
/// was due, so a server that falls behind is charged for the writes that it delays.
async fn measure_steady_writes(client: &Client) -> Result<Vec<Duration>> {
    let _webhook = register_webhook(client).await?;
    let began = Instant::now();
    let writer = async |first: usize| -> Result<Vec<Duration>> {
        let client = client.another();
        let mut latencies = Vec::new();
        for item in (first..FLOW_RATE * FLOW_SECONDS).step_by(FLOW_CLIENTS) {
            let due = began + Duration::from_secs_f64(item as f64 / FLOW_RATE as f64);
            pause::pause(due.saturating_duration_since(Instant::now())).await;
            create(&client, GUARDED, item).await?;
            latencies.push(due.elapsed());
        }
        Ok(latencies)
    };
    let mut latencies = try_join_all((0..FLOW_CLIENTS).map(writer)).await?.concat();
    latencies.sort_unstable();
    Ok(latencies)
}

/// Creates one ConfigMap and writes copies of it directly into the store, because kube-apiserver
/// would take minutes to create them. Both servers serve lists from their caches.
async fn store_copies(client: &Client, store_port: u16, objects: usize) -> Result<()> {
    create(client, "many", 0).await?;
    let mut model = get(client, &format!("{MAPS}/many-000000")).await?;
    model["metadata"].as_object_mut().map(|metadata| metadata.remove("resourceVersion"));
    let model = model.to_string();
    let put = |item: usize| {
        let name = format!("many-{item:06}");
        let key = STANDARD.encode(format!("/registry/configmaps/default/{name}"));
        let value = STANDARD.encode(model.replace("many-000000", &name));
        json!({"request_put": {"key": key, "value": value}})
    };
    let socket = TcpStream::connect(("127.0.0.1", store_port)).await?;
    socket.set_nodelay(true)?;
    let (mut store, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(socket)).await?;
    tokio::spawn(connection);
    for first in (1..objects).step_by(PUTS_PER_TXN) {
        let puts: Value = (first..objects.min(first + PUTS_PER_TXN)).map(put).collect();
        let body = Full::new(Bytes::from(json!({"success": puts}).to_string()));
        let request = http::Request::post("/v3/kv/txn").header("Host", "127.0.0.1").body(body)?;
        store.ready().await?;
        let (head, body) = store.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        ensure!(head.status == 200, "the store: {}", String::from_utf8_lossy(&body));
    }
    Ok(())
}

/// Returns the duration of a list in milliseconds, measured once the cache has all objects.
async fn list(client: &Client, objects: usize) -> Result<f64> {
    let last = format!("{MAPS}/many-{:06}?resourceVersion=0", objects - 1);
    let is_cached = async || count(client, &last).await.map_err(|error| error.to_string());
    pause::until("the last object is cached", WAIT_TIMEOUT, is_cached).await?;
    list_millis(client, MAPS, objects).await
}

/// Creates one group's share of the CRDs, then waits until each of its kinds can be listed.
async fn define(client: Client, group: usize, definitions: usize) -> Result<()> {
    let kinds = (group..definitions).step_by(GROUPS);
    let group = format!("g{group}.example.com");
    for kind in kinds.clone() {
        let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        post(&client, path, &definition(&group, kind)).await?;
    }
    for kind in kinds {
        let path = format!("/apis/{group}/v1/thing{kind}s");
        let is_served = async || count(&client, &path).await.map_err(|error| error.to_string());
        pause::until(&path, WAIT_TIMEOUT, is_served).await?;
    }
    Ok(())
}

fn definition(group: &str, kind: usize) -> Value {
    let field = |number| (format!("field{number}"), json!({"type": "string", "maxLength": 63}));
    let fields: Value = (0..20).map(field).collect();
    let rules = json!([{"rule": "!has(self.field0) || has(self.field1)"}]);
    let spec = json!({"type": "object", "properties": fields, "x-kubernetes-validations": rules});
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("thing{kind}s.{group}")},
        "spec": {
            "group": group,
            "scope": "Namespaced",
            "names": {"plural": format!("thing{kind}s"), "kind": format!("Thing{kind}")},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    })
}
