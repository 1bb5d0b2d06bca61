//! Applies the same load to one Engram member and one etcd member, and compares how much their
//! metrics change.
//!
//! Invariant: etcd is the only reference; no expected value is hard-coded.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request as Operation;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use services::etcdserverpb::watch_client::WatchClient;
use tokio_stream::StreamExt as _;
use tonic::transport::Channel;

use super::{DEADLINE, MetricsOutcome};
use crate::http_client;
use crate::process::{self, Member, POLL, Programs, ServerKind};

/// The metrics that must change by exactly the same amount as in etcd, summed over their labels.
const EXACT: &[&str] = &[
    "etcd_debugging_lease_granted_total",
    "etcd_debugging_lease_revoked_total",
    "etcd_debugging_lease_ttl_total_sum",
    "etcd_debugging_mvcc_compact_revision",
    "etcd_debugging_mvcc_current_revision",
    "etcd_debugging_mvcc_db_compaction_keys_total",
    "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds_count",
    "etcd_debugging_mvcc_events_total",
    "etcd_debugging_mvcc_keys_total",
    "etcd_debugging_mvcc_total_put_size_in_bytes",
    "etcd_debugging_mvcc_watch_stream_total",
    "etcd_debugging_mvcc_watcher_total",
    "etcd_mvcc_delete_total",
    "etcd_mvcc_put_total",
    "etcd_mvcc_range_total",
    "etcd_mvcc_txn_total",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_server_client_requests_total",
    "etcd_server_proposals_applied_total",
    "etcd_server_proposals_committed_total",
    "etcd_server_proposals_failed_total",
    "grpc_server_handled_total",
    "grpc_server_msg_received_total",
    "grpc_server_msg_sent_total",
    "grpc_server_started_total",
];

/// The sent-bytes metric, which is compared with a tolerance because responses carry cluster and
/// member IDs of varying encoded length.
const SENT_BYTES: &str = "etcd_network_client_grpc_sent_bytes_total";
/// The amount by which the encoded cluster and member IDs can differ in one response. *Units*:
/// bytes.
const ID_BYTES_SPREAD: f64 = 8.0;
/// The number of requests in each step that repeats a request.
const REQUESTS: usize = 200;

/// One step of the load.
#[derive(Debug, Clone, Copy)]
enum Step {
    ConcurrentPuts,
    Ranges,
    Swaps,
    FailedSwaps,
    ReadTransactions,
    PreviousValues,
    Leases,
    Watch,
    Scrapes,
    RangeDeletion,
    Compactions,
}

const STEPS: [Step; 11] = [
    Step::ConcurrentPuts,
    Step::Ranges,
    Step::Swaps,
    Step::FailedSwaps,
    Step::ReadTransactions,
    Step::PreviousValues,
    Step::Leases,
    Step::Watch,
    Step::Scrapes,
    Step::RangeDeletion,
    Step::Compactions,
];

type Totals = BTreeMap<String, f64>;

/// A server under the load.
struct Target {
    member: Member,
    channel: Channel,
    /// A watch stream that is kept open, so that the watch gauges change.
    watch: Option<tonic::Streaming<pb::WatchResponse>>,
}

/// Runs the comparison in `folder`.
pub(super) async fn compare(
    programs: &Programs,
    folder: &Path,
    outcome: &mut MetricsOutcome,
) -> Result<()> {
    let mut engram = Target::start(programs, ServerKind::Engram, &folder.join("engram")).await?;
    let mut etcd = Target::start(programs, ServerKind::Etcd, &folder.join("etcd")).await?;
    for step in STEPS {
        let before = [engram.scrape().await?, etcd.scrape().await?];
        engram.run(step).await?;
        etcd.run(step).await?;
        // Poll, because both servers update some metrics only after they have responded.
        let deadline = Instant::now() + DEADLINE;
        let differences = loop {
            let differences = differences(&before, &[engram.scrape().await?, etcd.scrape().await?]);
            if differences.is_empty() || Instant::now() > deadline {
                break differences;
            }
            crate::pause::pause(POLL).await;
        };
        let wrong = (!differences.is_empty()).then(|| differences.join("; "));
        outcome.add(&format!("values after {step:?}"), wrong);
    }
    Ok(())
}

/// Returns the metrics that changed by different amounts. Each array has Engram's totals, then
/// etcd's.
fn differences(before: &[Totals; 2], after: &[Totals; 2]) -> Vec<String> {
    let moved = |name: &str| {
        let value = |totals: &Totals| totals.get(name).copied().unwrap_or(0.0);
        [0, 1].map(|server| value(&after[server]) - value(&before[server]))
    };
    let spread = ID_BYTES_SPREAD * moved("grpc_server_msg_sent_total")[1];
    let compared = EXACT.iter().map(|name| (*name, 0.0)).chain([(SENT_BYTES, spread)]);
    let difference = |(name, allowed): (&str, f64)| {
        let [engram, etcd] = moved(name);
        ((engram - etcd).abs() > allowed).then(|| format!("{name}: {engram}, in etcd {etcd}"))
    };
    compared.filter_map(difference).collect()
}

impl Target {
    async fn start(programs: &Programs, kind: ServerKind, folder: &Path) -> Result<Self> {
        std::fs::create_dir_all(folder)?;
        let mut member = process::cluster(programs, kind, folder, 1, &[])?.remove(0);
        member.start()?;
        member.ready().await?;
        let channel = process::dial(member.client_url()).await?;
        let target = Self { member, channel, watch: None };
        // Wait for the cluster version, because etcd proposes it on its own after startup.
        let deadline = Instant::now() + DEADLINE;
        while !target.scrape().await?.contains_key("etcd_cluster_version") {
            ensure!(Instant::now() < deadline, "{kind:?} has no cluster version");
            crate::pause::pause(POLL).await;
        }
        Ok(target)
    }

    /// Returns each series' sum over its labels.
    async fn scrape(&self) -> Result<Totals> {
        let page = http_client::send_request(self.member.client_url(), "GET", "/metrics", "", b"")
            .await?
            .body;
        let mut totals = Totals::new();
        for line in page.lines().filter(|line| !line.starts_with('#')) {
            let Some((series, value)) = line.rsplit_once(' ') else { continue };
            let name = series.split('{').next().unwrap_or(series);
            *totals.entry(name.to_owned()).or_default() += value.parse::<f64>()?;
        }
        Ok(totals)
    }

    async fn run(&mut self, step: Step) -> Result<()> {
        let mut kv = KvClient::new(self.channel.clone());
        match step {
            Step::ConcurrentPuts => self.repeat(async |mut kv, n| kv.put(put(n)).await).await?,
            Step::Ranges => self.repeat(async |mut kv, n| kv.range(range(n)).await).await?,
            Step::Swaps | Step::FailedSwaps => {
                self.repeat(async |mut kv, n| kv.txn(swap(n)).await).await?;
            }
            Step::ReadTransactions => {
                let reads = |n| [n, 0].map(|n| operation(Operation::RequestRange(range(n))));
                let txn = |n| pb::TxnRequest { success: reads(n).into(), ..Default::default() };
                self.repeat(async |mut kv, n| kv.txn(txn(n)).await).await?;
            }
            Step::PreviousValues => {
                kv.put(pb::PutRequest { prev_kv: true, ..put(0) }).await?;
                let key = put(0).key;
                kv.delete_range(pb::DeleteRangeRequest {
                    key,
                    prev_kv: true,
                    ..Default::default()
                })
                .await?;
            }
            Step::Leases => {
                let mut lease = LeaseClient::new(self.channel.clone());
                lease.lease_grant(pb::LeaseGrantRequest { id: 7, ttl: 600 }).await?;
                for n in 0..3 {
                    kv.put(pb::PutRequest { lease: 7, ..put(n) }).await?;
                }
                lease.lease_revoke(pb::LeaseRevokeRequest { id: 7 }).await?;
            }
            Step::Watch => self.watch_one_put().await?,
            Step::Scrapes => drop(try_join_all((0..5).map(|_| self.scrape())).await?),
            Step::RangeDeletion => {
                let (key, range_end) = ("k/".into(), "k0".into());
                kv.delete_range(pb::DeleteRangeRequest { key, range_end, prev_kv: false }).await?;
            }
            Step::Compactions => {
                for revision in [300, 400] {
                    kv.compact(pb::CompactionRequest { revision, physical: true }).await?;
                }
            }
        }
        Ok(())
    }

    /// Sends `REQUESTS` requests at once, so that Engram puts several into one log entry.
    async fn repeat<T>(
        &self,
        call: impl AsyncFn(KvClient<Channel>, usize) -> Result<T, tonic::Status>,
    ) -> Result<()> {
        try_join_all((0..REQUESTS).map(|n| call(KvClient::new(self.channel.clone()), n))).await?;
        Ok(())
    }

    async fn watch_one_put(&mut self) -> Result<()> {
        let create = pb::WatchCreateRequest { key: "watched".into(), ..Default::default() };
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        let requests = tokio_stream::once(pb::WatchRequest { request_union });
        let mut client = WatchClient::new(self.channel.clone());
        let stream = client.watch(requests.chain(tokio_stream::pending())).await?.into_inner();
        let stream = self.watch.insert(stream);
        stream.message().await?;
        let put = pb::PutRequest { key: "watched".into(), ..Default::default() };
        KvClient::new(self.channel.clone()).put(put).await?;
        stream.message().await?;
        Ok(())
    }
}

fn put(n: usize) -> pb::PutRequest {
    pb::PutRequest { key: format!("k/{n:03}").into(), value: "value".into(), ..Default::default() }
}

fn range(n: usize) -> pb::RangeRequest {
    pb::RangeRequest { key: put(n).key, ..Default::default() }
}

fn operation(request: Operation) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

/// Builds a Kubernetes-style update transaction, which puts a key if its version is 1 and reads it
/// otherwise.
fn swap(n: usize) -> pb::TxnRequest {
    let target_union = Some(pb::compare::TargetUnion::Version(1));
    pb::TxnRequest {
        compare: vec![pb::Compare { key: put(n).key, target_union, ..Default::default() }],
        success: vec![operation(Operation::RequestPut(put(n)))],
        failure: vec![operation(Operation::RequestRange(range(n)))],
    }
}
