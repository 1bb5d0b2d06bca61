//! `check perf` and `check datascale`, with etcdctl's workloads and pass/fail thresholds.
//!
//! Invariants: all keys are written under one prefix, which is empty beforehand and is emptied
//! afterwards, even if the check is interrupted; the check does not start if the prefix already has
//! keys.
//!
//! Must not know: which implementation the server is.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::{Args, Subcommand, ValueEnum};
use futures::future::join_all;
use indicatif::{ProgressBar, ProgressStyle};
use proto::etcdserverpb as pb;
use proto::key_range::prefix_end;
use rand::RngExt as _;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use tokio::signal::unix::{SignalKind, signal};

use super::global::Global;
use super::observe::ScrapedMetrics;
use super::show::{self, MapBuilder, notice};
use crate::catalogue::Id;
use crate::{ToolError, wire};

/// The subcommands of `check`.
#[derive(Debug, Subcommand)]
pub(crate) enum CheckVerb {
    /// Write at a fixed rate for a minute, and check throughput and latency.
    Perf(CheckOptions),
    /// Write many keys, and report how much memory the first endpoint uses for them.
    Datascale(CheckOptions),
}

/// Options of `check perf` and `check datascale`.
#[derive(Debug, Args)]
pub(crate) struct CheckOptions {
    /// Size of the workload: s, m, l or xl.
    #[arg(long, default_value = "s")]
    load: Size,
    /// Prefix under which the check writes its keys.
    #[arg(long)]
    prefix: Option<String>,
    /// Compact the history after the check.
    #[arg(long)]
    auto_compact: bool,
    /// Defragment the endpoints after the check.
    #[arg(long)]
    auto_defrag: bool,
    /// Duration of `check perf`. A shorter run gives a less reliable result.
    #[arg(long, default_value = "60s", value_parser = show::units::parse_duration)]
    duration: Duration,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Size {
    #[value(alias = "small")]
    S,
    #[value(alias = "medium")]
    M,
    #[value(alias = "large")]
    L,
    #[value(alias = "xLarge")]
    Xl,
}

/// The number of connections that the clients share. Each carries many concurrent requests.
const CONNECTIONS: usize = 16;

/// etcdctl's thresholds in seconds: the check fails if the slowest write or the standard deviation
/// of the latencies exceeds its threshold.
const SLOWEST_MAX_S: f64 = 0.5;
const STDDEV_MAX_S: f64 = 0.1;

impl Size {
    /// Returns the writes per second and the number of clients for `check perf`.
    fn rate_and_clients(self) -> (u64, usize) {
        match self {
            Self::S => (150, 50),
            Self::M => (1_000, 200),
            Self::L => (8_000, 500),
            Self::Xl => (15_000, 1_000),
        }
    }

    /// Returns the number of keys and the number of clients for `check datascale`.
    fn keys_and_clients(self) -> (u64, usize) {
        match self {
            Self::S => (10_000, 50),
            Self::M => (100_000, 200),
            Self::L => (1_000_000, 500),
            Self::Xl => (3_000_000, 1_000),
        }
    }
}

/// The latencies and errors of all clients, and the duration of the run.
#[derive(Debug, Default)]
struct CheckTally {
    latencies_s: Vec<f64>,
    errors: Vec<String>,
    took_s: f64,
}

/// The workload parameters that all clients of a check share.
struct CheckPlan<'a> {
    prefix: &'a str,
    key_bytes: usize,
    value_bytes: usize,
    clients: usize,
    /// The total number of writes.
    writes: u64,
    /// The target rate in writes per second, or `None` to write as fast as possible.
    rate: Option<u64>,
}

pub(crate) async fn run(global: &Global, check: CheckVerb) -> Result<(), ToolError> {
    let (load, default_prefix, is_perf) = match check {
        CheckVerb::Perf(load) => (load, "/etcdctl-check-perf/", true),
        CheckVerb::Datascale(load) => (load, "/etcdctl-check-datascale/", false),
    };
    let prefix = load.prefix.clone().unwrap_or_else(|| default_prefix.to_owned());
    ensure_prefix_is_empty(global, &prefix).await?;
    let (mut interrupt, mut terminate) =
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let work = async {
        if is_perf {
            perf(global, &load, &prefix).await
        } else {
            scale(global, &load, &prefix).await
        }
    };
    let outcome = tokio::select! {
        result = work => result,
        _ = interrupt.recv() => Err(ToolError::new(Id::Exec, "interrupted")),
        _ = terminate.recv() => Err(ToolError::new(Id::Exec, "interrupted")),
    };
    clean_up(global, &prefix, load.auto_compact).await?;
    if load.auto_defrag {
        for endpoint in &global.endpoints {
            let mut client = MaintenanceClient::new(global.channel_to(endpoint).await?);
            client.defragment(pb::DefragmentRequest {}).await?;
        }
    }
    outcome
}

async fn ensure_prefix_is_empty(global: &Global, prefix: &str) -> Result<(), ToolError> {
    let request = pb::RangeRequest {
        key: prefix.to_owned().into(),
        range_end: prefix_end(prefix.as_bytes()).into(),
        limit: 1,
        keys_only: true,
        ..pb::RangeRequest::default()
    };
    let response = global.kv().await?.range(request).await?.into_inner();
    if prefix.is_empty() || !response.kvs.is_empty() {
        let text = format!(
            "prefix {prefix:?} has keys: delete them first with `engram ctl del --prefix {prefix}`"
        );
        return Err(ToolError::new(Id::Input, text));
    }
    Ok(())
}

async fn clean_up(global: &Global, prefix: &str, compact: bool) -> Result<(), ToolError> {
    let mut with_long_timeout = global.clone();
    with_long_timeout.dialing.request_timeout = Some(Duration::from_secs(30));
    let mut client = with_long_timeout.kv().await?;
    let request = pb::DeleteRangeRequest {
        key: prefix.to_owned().into(),
        range_end: prefix_end(prefix.as_bytes()).into(),
        prev_kv: false,
    };
    let response = client.delete_range(request).await?.into_inner();
    if compact {
        let revision = response.header.map_or(0, |header| header.revision);
        client.compact(pb::CompactionRequest { revision, physical: true }).await?;
        notice(format!("compacted revision {revision}"));
    }
    Ok(())
}

async fn perf(global: &Global, load: &CheckOptions, prefix: &str) -> Result<(), ToolError> {
    let (rate, clients) = load.load.rate_and_clients();
    let writes = (rate as f64 * load.duration.as_secs_f64()).ceil() as u64;
    let plan =
        CheckPlan { prefix, key_bytes: 256, value_bytes: 1024, clients, writes, rate: Some(rate) };
    let tally = write(global, &plan).await?;
    let stats = PerfStats::from_tally(&tally);
    let failures = stats.failure_reasons(rate, &tally.errors);
    if global.output.format.is_machine_readable() {
        global.output.document(
            &MapBuilder::new()
                .with("passed", failures.is_empty())
                .with("writes_per_s", stats.per_s)
                .with("slowest_s", stats.slowest_s)
                .with("spread_s", stats.stddev_s)
                .with("errors", tally.errors.len())
                .into(),
        )?;
    } else {
        show::line(format!("throughput  {:.0} writes/s, the target is {rate}", stats.per_s))?;
        show::line(format!("slowest     {:.6} s, at most {SLOWEST_MAX_S} s", stats.slowest_s))?;
        show::line(format!("spread      {:.6} s, at most {STDDEV_MAX_S} s", stats.stddev_s))?;
        failures.iter().try_for_each(|reason| show::line(format!("FAIL: {reason}")))?;
        show::line(if failures.is_empty() { "PASS" } else { "FAIL" })?;
    }
    if failures.is_empty() { Ok(()) } else { Err(ToolError::Verdict(1)) }
}

async fn scale(global: &Global, load: &CheckOptions, prefix: &str) -> Result<(), ToolError> {
    let (writes, clients) = load.load.keys_and_clients();
    let before = memory_bytes(global).await?;
    notice(format!("writing {writes} pairs of 1024 bytes with {clients} clients"));
    let plan = CheckPlan { prefix, key_bytes: 512, value_bytes: 512, clients, writes, rate: None };
    let tally = write(global, &plan).await?;
    let used = memory_bytes(global).await? - before;
    if let Some(error) = tally.errors.first() {
        show::line(format!("FAIL: {} writes failed, the first with: {error}", tally.errors.len()))?;
        return Err(ToolError::Verdict(1));
    }
    global.output.show_line(
        || MapBuilder::new().with("passed", true).with("memory_bytes", used).into(),
        || format!("PASS: Approximate system memory used : {:.2} MB.", used / f64::from(1 << 20)),
    )
}

async fn memory_bytes(global: &Global) -> Result<f64, ToolError> {
    let endpoint = global.endpoints.first().map(String::as_str).unwrap_or_default();
    let page = wire::get(&global.dialing, endpoint, "/metrics", global.command_timeout).await?;
    ScrapedMetrics::parse(&page.body).sum("process_resident_memory_bytes").ok_or_else(|| {
        let text = format!("{endpoint} has no process_resident_memory_bytes at /metrics");
        ToolError::new(Id::Unimplemented, text)
    })
}

async fn write(global: &Global, plan: &CheckPlan<'_>) -> Result<CheckTally, ToolError> {
    let mut wires = Vec::new();
    for _ in 0..CONNECTIONS.min(plan.clients) {
        wires.push(global.channel().await?);
    }
    let bar = ProgressBar::new(plan.writes);
    if let Ok(style) = ProgressStyle::with_template("{bar:40} {pos}/{len} {eta}") {
        bar.set_style(style);
    }
    let next = AtomicU64::new(0);
    let began = tokio::time::Instant::now();
    let clients = (0..plan.clients).map(|client| {
        let mut kv = global.kv_on(wires[client % wires.len()].clone());
        let (next, bar) = (&next, &bar);
        async move {
            let (mut latencies_s, mut errors) = (Vec::new(), Vec::new());
            loop {
                let at = next.fetch_add(1, Ordering::Relaxed);
                if at >= plan.writes {
                    return (latencies_s, errors);
                }
                if let Some(rate) = plan.rate {
                    // Each write has its own scheduled time, so that a slow write does not delay
                    // the others.
                    let due = Duration::from_secs_f64(at as f64 / rate as f64);
                    tokio::time::sleep_until(began + due).await;
                }
                let sent = Instant::now();
                match kv.put(plan.request()).await {
                    Ok(_) => latencies_s.push(sent.elapsed().as_secs_f64()),
                    Err(status) => errors.push(status.message().to_owned()),
                }
                bar.inc(1);
            }
        }
    });
    let done = join_all(clients).await;
    bar.finish_and_clear();
    let mut tally = CheckTally { took_s: began.elapsed().as_secs_f64(), ..CheckTally::default() };
    for (latencies_s, errors) in done {
        tally.latencies_s.extend(latencies_s);
        tally.errors.extend(errors);
    }
    Ok(tally)
}

impl CheckPlan<'_> {
    fn request(&self) -> pb::PutRequest {
        let mut key = self.prefix.as_bytes().to_vec();
        let id = rand::rng().random::<u64>().to_be_bytes();
        key.extend_from_slice(&id);
        key.resize(self.prefix.len() + self.key_bytes, 0);
        pb::PutRequest {
            key: key.into(),
            value: vec![0; self.value_bytes].into(),
            ..pb::PutRequest::default()
        }
    }
}

/// The statistics that `check perf` compares with its thresholds.
#[derive(Debug)]
struct PerfStats {
    per_s: f64,
    slowest_s: f64,
    /// The standard deviation of the latencies, in seconds.
    stddev_s: f64,
}

impl PerfStats {
    fn from_tally(tally: &CheckTally) -> Self {
        let count = tally.latencies_s.len().max(1) as f64;
        let mean = tally.latencies_s.iter().sum::<f64>() / count;
        let squares = tally.latencies_s.iter().map(|latency| (latency - mean).powi(2));
        Self {
            per_s: tally.latencies_s.len() as f64 / tally.took_s.max(1e-9),
            slowest_s: tally.latencies_s.iter().copied().fold(0.0, f64::max),
            stddev_s: (squares.sum::<f64>() / count).sqrt(),
        }
    }

    /// Returns the reasons why the check fails, or an empty list if it passes.
    fn failure_reasons(&self, rate: u64, errors: &[String]) -> Vec<String> {
        let mut reasons = Vec::new();
        if let Some(error) = errors.first() {
            reasons.push(format!("{} writes failed, the first with: {error}", errors.len()));
        }
        if self.per_s / rate as f64 <= 0.9 {
            reasons.push("throughput too low".to_owned());
        }
        if self.slowest_s > SLOWEST_MAX_S {
            reasons.push("slowest request took too long".to_owned());
        }
        if self.stddev_s > STDDEV_MAX_S {
            reasons.push("standard deviation too high".to_owned());
        }
        reasons
    }
}

#[cfg(test)]
mod tests {
    use super::{CheckTally, PerfStats};

    #[test]
    fn perf_check_applies_etcdctl_thresholds() {
        let tally = |latencies_s: Vec<f64>| {
            PerfStats::from_tally(&CheckTally { latencies_s, errors: Vec::new(), took_s: 1.0 })
        };
        let quick = tally(vec![0.01; 100]);
        assert!(quick.failure_reasons(100, &[]).is_empty());
        assert_eq!(quick.failure_reasons(200, &[]).len(), 1, "too few");
        assert_eq!(quick.failure_reasons(100, &["no".into()]).len(), 1, "errors");
        let slow = tally([vec![0.01; 50], vec![0.6; 50]].concat());
        assert_eq!(slow.failure_reasons(100, &[]).len(), 2, "slowest and spread");
    }
}
