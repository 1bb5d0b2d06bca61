//! Runs `engram dev` under a memory limit, and checks that it still works.
//!
//! Invariant: a slow machine only makes the checks wait longer. Must not know: which values are
//! sent.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::client::Client;
use crate::fields::request::{self, JsonRequest};
use crate::pause;
use crate::process::{Process, Programs, free_ports};
use crate::workload::get;

const MEMORY_BYTES_MAX: u64 = 2 << 30;
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
/// The controllers count as idle when the store's revision stays the same for this long.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// Some values keep a controller busy for ever, so the wait for idle controllers has a limit.
const IDLE_CHECKS_MAX: usize = 40;

/// A log line with one of these texts is a failure.
const FORBIDDEN_IN_LOG: [&str; 4] =
    ["panicked", "cannot read", "overflowed its stack", "memory allocation of"];

pub(super) const HISTORY: &str = "/apis/past.engram.dev/v1/history";
const CANARY: &str = "/apis/apps/v1/namespaces/default/deployments/canary";

/// A cluster with a Deployment, the canary, that must keep rolling.
pub(super) struct DevCluster {
    pub(super) client: Client,
    process: Process,
    logs: Vec<File>,
    rollouts: u32,
    _folder: TempDir,
}

impl DevCluster {
    /// Starts the cluster and creates the objects that the examples refer to.
    pub(super) async fn start(programs: &Programs) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let data = folder.path().join("data");
        let (store_port, port) = (rig::free_port_with(&[1])?, free_ports(1)?[0]);
        let mut command = limit_memory(programs)?;
        command.args(["dev", "--history", "--data-dir"]).arg(&data);
        command.args([format!("--client-port={store_port}"), format!("--kube-port={port}")]);
        let mut process = Process::start("engram dev", command, &folder.path().join("output"))?;
        let client = pause::until("engram dev is ready", TIMEOUT, async || {
            if let Some(ended) = process.ended() {
                return Ok(Err(ended));
            }
            connect(&data.join("kubeconfig"), port)
                .await
                .map(Ok)
                .map_err(|error| format!("{error:#}"))
        });
        let client = client.await?.map_err(anyhow::Error::msg)?;
        let logs = vec![File::open(process.log())?, File::open(data.join("n1.log"))?];
        let mut cluster = Self { client, process, logs, rollouts: 0, _folder: folder };
        cluster.create_fixtures().await?;
        Ok(cluster)
    }

    async fn create_fixtures(&mut self) -> Result<()> {
        self.wait_for("/api/v1/namespaces/default/serviceaccounts/default", |_| true).await?;
        // The canary must not be scheduled to a Node that a case has created.
        let labels = json!({"app": "canary"});
        let node = self.wait_for("/api/v1/nodes", |list| list["items"][0].is_object()).await?;
        let node = node["items"][0]["metadata"]["name"].as_str().unwrap_or_default();
        let containers = json!([{"name": "a", "image": "a"}]);
        let pod = json!({"nodeSelector": labels, "containers": containers});
        let template = json!({"metadata": {"labels": labels}, "spec": pod});
        let spec = json!({"selector": {"matchLabels": labels}, "template": template});
        let canary = json!({"metadata": {"name": "canary"}, "spec": spec});
        let label = json!({"metadata": {"labels": labels}});
        JsonRequest::patch(&format!("/api/v1/nodes/{node}"), label).require(&self.client).await?;
        let create = JsonRequest::post(CANARY.trim_end_matches("/canary"), canary);
        create.require(&self.client).await?;
        // The archive is readable once it has its first snapshot.
        self.wait_for(&format!("{HISTORY}?resource=secrets"), |_| true).await?;
        request::create_fixtures(&self.client).await
    }

    /// Creates a namespace whose quota stops a workload that requests 2^31 pods.
    pub(super) async fn create_namespace(&mut self, name: &str) -> Result<()> {
        request::create_namespace(&self.client, name).await?;
        let quotas = format!("/api/v1/namespaces/{name}/resourcequotas");
        let hard = json!({"count/pods": "70", "persistentvolumeclaims": "70"});
        let quota = json!({"metadata": {"name": "quota"}, "spec": {"hard": hard}});
        JsonRequest::post(&quotas, quota).require(&self.client).await?;
        self.wait_for(&format!("{quotas}/quota"), |it| it["status"]["used"].is_object()).await?;
        let account = format!("/api/v1/namespaces/{name}/serviceaccounts/default");
        self.wait_for(&account, |_| true).await.map(drop)
    }

    /// Lets the controllers work, then checks the canary, the health endpoints and the logs.
    pub(super) async fn check(&mut self) -> Result<()> {
        self.wait_until_idle().await?;
        self.rollouts += 1;
        let metadata = json!({"annotations": {"rollout": self.rollouts.to_string()}});
        let patch = json!({"spec": {"template": {"metadata": metadata}}});
        JsonRequest::patch(CANARY, patch).require(&self.client).await?;
        let rolled = self.wait_for(CANARY, |canary| {
            let status = &canary["status"];
            let counts = ["replicas", "updatedReplicas", "availableReplicas"];
            status["observedGeneration"] == canary["metadata"]["generation"]
                && counts.iter().all(|count| status[count] == 1)
        });
        rolled.await?;
        for path in ["/livez", "/readyz"] {
            self.wait_for(path, |_| true).await?;
        }
        self.check_process()
    }

    /// Waits, for a limited time, until the store's revision stops changing.
    pub(super) async fn wait_until_idle(&mut self) -> Result<()> {
        let mut previous = Value::Null;
        for _ in 0..IDLE_CHECKS_MAX {
            let list =
                self.wait_for("/api/v1/namespaces/default/secrets?limit=1", |_| true).await?;
            let revision = &list["metadata"]["resourceVersion"];
            if *revision == previous {
                break;
            }
            previous = revision.clone();
            pause::pause(IDLE_INTERVAL).await;
        }
        Ok(())
    }

    /// Fails if the process has exited, or has logged a failure since the last call.
    pub(super) fn check_process(&mut self) -> Result<()> {
        let mut bytes = Vec::new();
        for log in &mut self.logs {
            log.read_to_end(&mut bytes)?;
        }
        let text = String::from_utf8_lossy(&bytes);
        let mut lines = text.lines();
        if let Some(line) = lines.find(|it| FORBIDDEN_IN_LOG.iter().any(|text| it.contains(text))) {
            // The message of a panic is on the line after its location.
            let message = lines.next().filter(|_| line.ends_with(':')).unwrap_or_default();
            bail!("the log has: {line} {message}");
        }
        self.process.ended().map_or(Ok(()), |ended| Err(anyhow::Error::msg(ended)))
    }

    /// Reads a path until the response is a success and satisfies the condition.
    async fn wait_for(&mut self, path: &str, condition: impl Fn(&Value) -> bool) -> Result<Value> {
        pause::until(&format!("waiting for {path}"), TIMEOUT, async || {
            if let Err(failure) = self.check_process() {
                return Ok(Err(failure));
            }
            let response = self.client.send("GET", path, &[], Bytes::new()).await;
            let response = response.map_err(|error| format!("{error:#}"))?;
            let object = serde_json::from_slice(&response.body).unwrap_or_default();
            match response.status.is_success() && condition(&object) {
                true => Ok(Ok(object)),
                false => Err(String::from_utf8_lossy(&response.body).into_owned()),
            }
        })
        .await?
    }
}

/// Returns a command that runs Engram under the memory limit.
pub(super) fn limit_memory(programs: &Programs) -> Result<std::process::Command> {
    let mut command = rig::with_this_thread(Path::new("prlimit"));
    command.arg(format!("--data={MEMORY_BYTES_MAX}")).arg(std::path::absolute(&programs.engram)?);
    command.env("RUST_BACKTRACE", "0");
    Ok(command)
}

/// Returns a client with the administrator's certificate once the API server serves requests.
pub(super) async fn connect(kubeconfig: &Path, port: u16) -> Result<Client> {
    let config: Value = serde_saphyr::from_str(&std::fs::read_to_string(kubeconfig)?)?;
    let decode = |name: &str| -> Result<Vec<u8>> {
        let text = config["users"][0]["user"][name].as_str();
        Ok(STANDARD.decode(text.with_context(|| format!("the kubeconfig has no {name}"))?)?)
    };
    let (certificate, key) = (decode("client-certificate-data")?, decode("client-key-data")?);
    let client = Client::with_certificate(port, &certificate, &key)?;
    get(&client, "/api/v1/namespaces/default").await?;
    let status = client.send("GET", "/readyz", &[], Bytes::new()).await?.status;
    ensure!(status.is_success(), "/readyz: {status}");
    Ok(client)
}
