//! Sends requests whose complete diff, message or audit line would be far larger than they are.
//!
//! Invariant: each case has a new store and API server, so their peak memory is that of the case.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use rig::member::MemberSpec;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::cluster::{HISTORY, TIMEOUT, connect, limit_memory};
use crate::client::Client;
use crate::diff::steps::APPLY;
use crate::fields::request::JsonRequest;
use crate::pause;
use crate::process::{Process, Programs, free_ports};
use crate::workload::get;

const MEMORY_GROWTH_MIB_MAX: u64 = 256;
const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// The audit logs, with the longest line that a case may cause in each.
const LINE_BYTES_MAX: [(&str, usize); 2] = [("store.audit", 600 << 10), ("api.audit", 10 << 20)];
const POLICY: &str =
    "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: RequestResponse}]}";

const PODS: &str = "/api/v1/namespaces/default/pods";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const THINGS: &str = "/apis/example.com/v1/things";

type DescriptionCase = fn() -> Vec<CaseStep>;

pub(super) const CASES: [(&str, DescriptionCase); 9] = [
    ("description of changes below a long key", change_below_long_key),
    ("description of a forbidden pod update", update_pod),
    ("description of invalid label values", send_invalid_label_values),
    ("description of violated rules", violate_rules),
    ("description of unknown embedded fields", send_unknown_fields),
    ("description of violated limits", violate_limits),
    ("description of conflicts", apply_with_conflicts),
    ("description of a long list", list_large_objects),
    ("description of nested transactions", nest_transactions),
];

pub(super) enum CaseStep {
    /// Defines the kind Thing, with this schema for its `spec`.
    Define(Value),
    /// Sends a request, and expects a status code and a text in the response.
    Send(JsonRequest, u16, &'static str),
    /// Reads a path until the response has a text.
    Read(String, &'static str),
    /// Sends a transaction to the store, and waits for its audit line.
    Transact(Value),
}

/// Runs one case, and checks the servers' memory and audit logs.
pub(super) async fn run(programs: &Programs, case: DescriptionCase) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let ports = free_ports(3)?;
    let spec = MemberSpec::new(Path::new(""), "default", ports[0], ports[1]).into_founder();
    let store = spec.client_url.clone();
    let start = |name: &str, flags: String| {
        let mut command = limit_memory(programs)?;
        command.current_dir(folder).arg(name).args(flags.split(' '));
        Process::start(name, command, &folder.join(name))
    };
    std::fs::write(folder.join("policy"), POLICY)?;
    let store_flags =
        spec.with("--backup-url=archive --audit-log-path=store.audit").flags().join(" ");
    let api_flags = format!(
        "--etcd-servers={store} --bind-address=127.0.0.1 --secure-port={} --cert-dir=api \
         --history-url=archive --audit-policy-file=policy --audit-log-path=api.audit \
         --disable-admission-plugins=ServiceAccount",
        ports[2]
    );
    let member = start("server", store_flags)?;
    retry("the store listens", async || Ok(TcpStream::connect(("127.0.0.1", ports[0])).await?))
        .await?;
    let mut servers = [member, start("apiserver", api_flags)?];
    let kubeconfig = folder.join("api/admin.kubeconfig");
    let client =
        retry("the API server is ready", async || connect(&kubeconfig, ports[2]).await).await?;
    let idle_mib = read_peak_mib(&servers)?;
    for step in case() {
        let result = run_step(step, &client, ports[0], folder).await;
        servers
            .iter_mut()
            .find_map(Process::ended)
            .map_or(result, |it| Err(anyhow::anyhow!(it)))?;
    }
    let growth_mib = read_peak_mib(&servers)?.saturating_sub(idle_mib);
    ensure!(growth_mib <= MEMORY_GROWTH_MIB_MAX, "the servers grew by {growth_mib} MiB");
    for (log, bytes_max) in LINE_BYTES_MAX {
        let bytes = std::fs::read_to_string(folder.join(log))?.lines().map(str::len).max();
        ensure!(bytes <= Some(bytes_max), "{log} has a line of {} bytes", bytes.unwrap_or(0));
    }
    Ok(())
}

async fn run_step(step: CaseStep, client: &Client, store_port: u16, folder: &Path) -> Result<()> {
    match step {
        CaseStep::Define(spec) => {
            let schema = json!({"type": "object", "properties": {"spec": spec}});
            let definition = json!({"metadata": {"name": "things.example.com"}, "spec": {
                "group": "example.com", "scope": "Cluster",
                "names": {"plural": "things", "kind": "Thing"},
                "versions": [{"name": "v1", "served": true, "storage": true,
                    "schema": {"openAPIV3Schema": schema}}],
            }});
            let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
            JsonRequest::post(definitions, definition).require(client).await?;
            retry("things are served", async || get(client, THINGS).await.map(drop)).await
        }
        CaseStep::Send(request, code, expected) => {
            let response = request.send(client).await?;
            let text = String::from_utf8_lossy(&response.body);
            let status = response.status;
            ensure!(status == code && text.contains(expected), "{status}: {text:.400}");
            let bytes = text.len();
            ensure!(status.is_success() || bytes <= MESSAGE_BYTES_MAX, "an error of {bytes} bytes");
            Ok(())
        }
        CaseStep::Read(path, expected) => {
            // A broken connection ends the wait, because the server has probably exited.
            let read = async || match client.send("GET", &path, &[], Default::default()).await {
                Ok(response) => {
                    let text = String::from_utf8_lossy(&response.body);
                    text.contains(expected).then_some(Ok(())).ok_or(format!("{text:.400}"))
                }
                Err(error) => Ok(Err(error)),
            };
            pause::until(&path, TIMEOUT, read).await?
        }
        CaseStep::Transact(txn) => {
            let body = txn.to_string();
            let head = format!("POST /v3/kv/txn HTTP/1.0\r\nContent-Length: {}", body.len());
            let mut stream = TcpStream::connect(("127.0.0.1", store_port)).await?;
            stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await?;
            let mut response = String::new();
            tokio::time::timeout(TIMEOUT, stream.read_to_string(&mut response)).await??;
            ensure!(response.contains("succeeded"), "{response:.400}");
            retry("the transaction is audited", async || {
                let log = std::fs::read_to_string(folder.join("store.audit"))?;
                ensure!(log.matches(r#""key":"a""#).count() > 10_000, "too few writes are listed");
                Ok(())
            })
            .await
        }
    }
}

async fn retry<T>(condition: &str, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    pause::until(condition, TIMEOUT, async || attempt().await.map_err(|it| format!("{it:#}"))).await
}

fn read_peak_mib(servers: &[Process]) -> Result<u64> {
    let read = |server: &Process| -> Result<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid()))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        Ok(line.context("a server has exited")?.trim().trim_end_matches(" kB").parse::<u64>()?
            >> 10)
    };
    servers.iter().map(read).sum()
}

fn change_below_long_key() -> Vec<CaseStep> {
    let with_items = |count| build_thing(json!({"k".repeat(60_000): vec![1; count]}));
    vec![
        CaseStep::Define(json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})),
        create(THINGS, with_items(0)),
        CaseStep::Send(JsonRequest::patch(&format!("{THINGS}/a"), with_items(40_000)), 200, ""),
        CaseStep::Read(format!("{HISTORY}?resource=things"), "further changed fields are left out"),
    ]
}

fn update_pod() -> Vec<CaseStep> {
    let update = JsonRequest::patch(&format!("{PODS}/a"), build_pod("b", 40_000));
    vec![create(PODS, build_pod("a", 40_000)), CaseStep::Send(update, 422, "may not change fields")]
}

fn send_invalid_label_values() -> Vec<CaseStep> {
    vec![create(&format!("{PODS}?dryRun=All"), build_pod("!", 700_000))]
}

fn violate_rules() -> Vec<CaseStep> {
    let rules = json!([{"rule": "self == 0", "message": "m".repeat(250_000)}]);
    let items = json!({"type": "integer", "x-kubernetes-validations": rules});
    vec![
        CaseStep::Define(json!({"type": "array", "maxItems": 2000, "items": items})),
        CaseStep::Send(JsonRequest::post(THINGS, build_thing(vec![1; 2000].into())), 422, "mmm"),
    ]
}

fn send_unknown_fields() -> Vec<CaseStep> {
    let mut schema = json!({"type": "array", "items": {"type": "object",
        "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true}});
    let embedded = json!({"apiVersion": "v1", "kind": "A", "metadata": build_map("k", 50, "")});
    let mut spec = Value::from(vec![embedded; 400]);
    for _ in 0..10 {
        schema = json!({"type": "object", "additionalProperties": schema});
        spec = json!({"k".repeat(1000): spec});
    }
    vec![CaseStep::Define(schema), create(THINGS, build_thing(spec))]
}

fn violate_limits() -> Vec<CaseStep> {
    let ratios = build_map(&format!("{}com/k", "example.".repeat(25)), 1000, "2");
    let limits = json!([{"type": "Container", "maxLimitRequestRatio": ratios}]);
    let containers = (0..1500).map(|at| json!({"name": format!("c{at}"), "image": "a"}));
    let pod =
        json!({"metadata": {"name": "a"}, "spec": {"containers": Vec::from_iter(containers)}});
    let ranges = "/api/v1/namespaces/default/limitranges";
    vec![
        create(ranges, json!({"metadata": {"name": "a"}, "spec": {"limits": limits}})),
        CaseStep::Read(ranges.to_owned(), "Container"),
        CaseStep::Send(JsonRequest::post(PODS, pod), 403, "max limit to request ratio"),
    ]
}

fn apply_with_conflicts() -> Vec<CaseStep> {
    let apply = |manager: &str, value| {
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"},
            "data": build_map("k", 15_000, value)});
        let patch = JsonRequest::patch(&format!("{MAPS}/a?fieldManager={manager}"), map);
        JsonRequest { content_type: APPLY, ..patch }
    };
    vec![
        CaseStep::Send(apply(&"%22".repeat(128), "a"), 201, ""),
        CaseStep::Send(apply("other", "b"), 409, "Apply failed with 15000 conflicts"),
    ]
}

fn list_large_objects() -> Vec<CaseStep> {
    let map = json!({"metadata": {"generateName": "a"}, "data": {"a": "a".repeat(1_000_000)}});
    let creations = (0..11).map(|_| create(MAPS, map.clone()));
    creations.chain([CaseStep::Read(MAPS.to_owned(), "aaa")]).collect()
}

fn nest_transactions() -> Vec<CaseStep> {
    let mut operation = json!({"request_delete_range": {"key": "YQ=="}});
    for _ in 0..3 {
        operation = json!({"request_txn": {"failure": vec![operation; 28]}});
    }
    vec![CaseStep::Transact(operation["request_txn"].take())]
}

fn create(collection: &str, object: Value) -> CaseStep {
    CaseStep::Send(JsonRequest::post(collection, object), 201, "")
}

fn build_thing(spec: Value) -> Value {
    json!({"apiVersion": "example.com/v1", "kind": "Thing", "metadata": {"name": "a"},
        "spec": spec})
}

fn build_map(prefix: &str, count: usize, value: &str) -> Value {
    (0..count).map(|at| (format!("{prefix}{at}"), value)).collect()
}

/// Builds a pod that repeats a label value in a field with a long path.
fn build_pod(value: &str, count: usize) -> Value {
    let expression = json!({"key": "a", "operator": "In", "values": vec![value; count]});
    let terms = json!([{"weight": 1, "preference": {"matchExpressions": [expression]}}]);
    json!({"metadata": {"name": "a"}, "spec": {
        "containers": [{"name": "a", "image": "a"}],
        "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}},
    }})
}
