//! Compares the two programs that are called `kube-scheduler` from the outside: which configuration
//! files they start with, and what they report at `/metrics/resources`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::Bytes;
use serde_json::Value;

use super::{ScenarioFlags, stage};
use crate::client::Client;
use crate::pause;
use crate::process::{self, Process, Programs};
use crate::sides::{Api, Side, Store};

const CONFIGS: &str = include_str!("../../scenarios/scheduler-start.table");
const PODS: &str = include_str!("../../scenarios/scheduler-metrics.yaml");
const CONFIG_HEAD: &str =
    "apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration";
const METRICS_CASE: &str = "the requests and limits of pods are reported as metrics";
const METRICS_PATH: &str = "/metrics/resources";

/// Both schedulers, and the API server that they share.
struct SchedulerPair {
    side: Side,
    upstream: PathBuf,
    engram: PathBuf,
    timeout: Duration,
}

/// Returns the cases that the flags select: rows of the table, and the case for the metrics.
pub(super) fn select(flags: &ScenarioFlags) -> Vec<&'static str> {
    if !flags.file.is_empty() || flags.sample || flags.faults || flags.against != "engram" {
        return Vec::new();
    }
    let rows = CONFIGS.lines().filter(|row| !row.is_empty() && !row.starts_with('#'));
    rows.chain([METRICS_CASE]).filter(|case| flags.selects(&name_case(case))).collect()
}

fn name_case(case: &str) -> String {
    format!("scheduler-process: {case}")
}

/// Runs the cases, and returns the number of failures.
pub(super) async fn run(
    programs: &Programs,
    folder: &Path,
    flags: &ScenarioFlags,
    cases: &[&str],
) -> Result<u64> {
    if cases.is_empty() {
        return Ok(0);
    }
    let side = Side::start(programs, folder, "schedulers", Api::Engram, Store::Etcd, &[]).await?;
    let engram = side.folder.join("kube-scheduler");
    std::os::unix::fs::symlink(std::path::absolute(&programs.engram)?, &engram)?;
    let upstream = programs.peer("kube-scheduler");
    let timeout = Duration::from_secs(flags.timeout);
    let pair = SchedulerPair { side, upstream, engram, timeout };
    let mut failed = 0;
    for &case in cases {
        let outcome = match case {
            METRICS_CASE => pair.compare_metrics().await,
            row => pair.compare_start(row).await,
        };
        match outcome {
            Ok(()) => println!("same: {}", name_case(case)),
            Err(error) => {
                println!("FAILED: {}\n  {error:#}", name_case(case));
                failed += 1;
            }
        }
    }
    Ok(failed)
}

impl SchedulerPair {
    async fn compare_start(&self, row: &str) -> Result<()> {
        let [verdict, field, fields] = row.split(" | ").map(str::trim).collect::<Vec<_>>()[..]
        else {
            bail!("a row must have three columns");
        };
        let fields = match fields.split_once(" args ") {
            Some((plugin, args)) => {
                format!("profiles: [{{pluginConfig: [{{name: {plugin}, args: {args}}}]}}]")
            }
            None => fields.to_owned(),
        };
        let connection = format!("clientConnection: {{kubeconfig: {:?}}}", self.side.kubeconfig);
        let config = format!("--- {{{CONFIG_HEAD}, {connection}, {fields}}}");
        std::fs::write(self.side.folder.join("config.yaml"), config)?;
        let (upstream_starts, engram_starts) = match verdict {
            "valid" => (true, true),
            "invalid" => (false, false),
            "warned" => (false, true),
            "stricter" => (true, false),
            _ => bail!("unknown verdict"),
        };

        // With the last flag, kube-scheduler exits as soon as it has built its profiles.
        let flags = ["--config=config.yaml", "--secure-port=0", "--write-config-to=out.yaml"];
        let mut upstream = self.start("upstream", &self.upstream, &flags)?;
        let mut engram = self.start("engram", &self.engram, &flags[..2])?;
        let status = pause::until("kube-scheduler exits", self.timeout, async || {
            upstream.status().ok().flatten().ok_or_else(|| upstream.tail())
        })
        .await?;
        ensure!(status.code() == Some((!upstream_starts).into()), "upstream: {}", upstream.tail());

        let (has_started, log) = pause::until("Engram starts or exits", self.timeout, async || {
            // Order: the log of a process that has exited is complete.
            let has_exited = engram.ended().is_some();
            let log = std::fs::read_to_string(engram.log()).unwrap_or_default();
            if has_exited || log.contains("starting") { Ok((!has_exited, log)) } else { Err(log) }
        })
        .await?;
        ensure!(has_started == engram_starts, "engram: {log}");
        let complaint = log.lines().find(|line| !has_started || line.contains("\twarn\t"));
        match complaint {
            Some(line) => ensure!(verdict != "valid" && line.contains(field), "engram: {line}"),
            None => ensure!(verdict == "valid", "Engram does not warn"),
        }
        Ok(())
    }

    async fn compare_metrics(&self) -> Result<()> {
        self.create_pods().await?;
        let upstream = self.read_metrics("upstream", &self.upstream).await.context("upstream")?;
        let engram = self.read_metrics("engram", &self.engram).await.context("engram")?;
        ensure!(upstream == engram, "upstream: {upstream:#?}\n  engram: {engram:#?}");
        Ok(())
    }

    async fn create_pods(&self) -> Result<()> {
        for object in serde_saphyr::from_str::<Vec<Value>>(PODS)? {
            let path = match object["kind"].as_str() {
                Some("Pod") => "/api/v1/namespaces/default/pods",
                _ => "/apis/node.k8s.io/v1/runtimeclasses",
            };
            self.write("POST", path, "application/json", &object).await?;
            if let Some(name) =
                object["status"].as_object().and(object["metadata"]["name"].as_str())
            {
                let path = format!("{path}/{name}/status");
                self.write("PATCH", &path, "application/merge-patch+json", &object).await?;
            }
        }
        Ok(())
    }

    async fn write(&self, method: &str, path: &str, media: &str, body: &Value) -> Result<()> {
        let headers = [("Content-Type", media)];
        let response =
            self.side.client.send(method, path, &headers, body.to_string().into()).await?;
        ensure!(response.status.is_success(), "{}", String::from_utf8_lossy(&response.body));
        Ok(())
    }

    /// Starts a scheduler, and returns the value of each series as soon as it reports any.
    async fn read_metrics(&self, name: &str, program: &Path) -> Result<BTreeMap<String, f64>> {
        let port = process::free_ports(1)?[0];
        let flags = [
            "--bind-address=127.0.0.1",
            &format!("--secure-port={port}"),
            &format!("--authorization-always-allow-paths={METRICS_PATH}"),
        ];
        let _scheduler = self.start(name, program, &flags)?;
        let client = Client::new(port, "")?;
        let page = pause::until("pods are reported", self.timeout, async || {
            let response = client.send("GET", METRICS_PATH, &[], Bytes::new()).await;
            let body = response.map_err(|error| format!("{error:#}"))?.body;
            let page = String::from_utf8_lossy(&body).into_owned();
            // The pod that is listed last shows that the scheduler has read all pods.
            if page.contains("pod=\"waiting\"") { Ok(page) } else { Err(page) }
        })
        .await?;
        let samples = page.lines().filter(|line| !line.starts_with('#')).map(|line| {
            let (series, value) = line.rsplit_once(' ').ok_or_else(|| anyhow!("{line}"))?;
            Ok((series.to_owned(), value.parse()?))
        });
        samples.collect()
    }

    fn start(&self, name: &str, program: &Path, flags: &[&str]) -> Result<Process> {
        // The log of the previous case must not be taken for this process's.
        std::fs::write(self.side.folder.join(format!("{name}.log")), "")?;
        stage::start(&self.side, name, program, flags, &[])
    }
}
