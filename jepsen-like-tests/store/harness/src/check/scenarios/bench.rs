//! The test bed of a scenario: a cluster on which one client runs operations sequentially and
//! records each.
//!
//! Invariant: no other client writes, so the acknowledged writes are the store's complete history.
//!
//! Must not know: which bug a scenario looks for.

use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use checkers::finding::Finding;
use checkers::history::{ClientAction, Operation, StoreChange};
use checkers::watch_record::{KeyRange, ResponseKind, WatchRecord};
use checkers::{revision, watch_record};
use proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest, request_op};
use services::etcdserverpb::kv_client::KvClient;
use tonic::Status;

use crate::access::ClientChannel;
use crate::check::own_cluster::{ClusterPlan, OwnCluster};
use crate::check::watch_stream::WatchStream;
use crate::pause;
use crate::process::POLL;
use crate::rounds::requests::{KeyCaller, RoundResponse};

/// How long a write may take, including retries.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a watch may take to receive its events.
const WATCH_TIMEOUT: Duration = Duration::from_secs(6);

/// A cluster and the operations that a scenario has performed on it.
pub(super) struct ScenarioBench {
    pub(super) cluster: OwnCluster,
    pub(super) clock: Instant,
    /// The index of the member that receives the client's requests.
    pub(super) target: usize,
    operations: Vec<Operation>,
    /// The store's changes as a watch reported them. If set, they replace the acknowledged writes
    /// as the history.
    known: Option<Vec<StoreChange>>,
    line: Option<(usize, ClientChannel)>,
}

impl ScenarioBench {
    pub(super) async fn start(plan: &ClusterPlan, folder: &Path) -> Result<Self> {
        let cluster = OwnCluster::start(plan, folder).await?;
        let (clock, operations) = (Instant::now(), Vec::new());
        Ok(Self { cluster, clock, target: 0, operations, known: None, line: None })
    }

    pub(super) fn version(&self) -> String {
        self.cluster.version.clone()
    }

    /// Puts a key, and returns the revision.
    pub(super) async fn put(&mut self, key: &str, value: &str) -> Result<i64> {
        let value = bytes::Bytes::from(value.to_owned());
        self.run_and_record(key, async |keys, key| keys.write(key, value.clone()).await).await
    }

    /// Puts a key for each of these numbers, all at one revision.
    pub(super) async fn put_many(&mut self, numbers: Range<usize>) -> Result<()> {
        let puts = numbers.clone().map(|number| {
            let (key, value) = (format!("k{number}").into(), format!("v{number}").into());
            let put = PutRequest { key, value, ..PutRequest::default() };
            RequestOp { request: Some(request_op::Request::RequestPut(put)) }
        });
        let transaction = TxnRequest { success: puts.collect(), ..TxnRequest::default() };
        let invoked_ns = self.now_ns();
        let response = KvClient::new(self.connection()?).txn(transaction).await?.into_inner();
        let revision = response.header.context("a response without a header")?.revision;
        let returned_ns = Some(self.now_ns());
        self.operations.extend(numbers.map(|number| Operation {
            client: 0,
            key: format!("k{number}"),
            invoked_ns,
            returned_ns,
            revision,
            action: ClientAction::Write { value: format!("v{number}") },
        }));
        Ok(())
    }

    /// Deletes a key, and returns the revision.
    pub(super) async fn delete(&mut self, key: &str) -> Result<i64> {
        self.run_and_record(key, async |keys, key| keys.delete(key).await).await
    }

    /// Reads a key, and returns the store's revision.
    pub(super) async fn read(&mut self, key: &str) -> Result<i64> {
        self.run_and_record(key, async |keys, key| keys.read(key).await).await
    }

    /// Returns a member's current revision. The request is not recorded.
    pub(super) async fn newest_revision(&self, at: usize) -> Result<i64> {
        let mut keys = KeyCaller::new(self.cluster.sites()[at].access.dial().await?);
        Ok(keys.read("newest").await?.0)
    }

    /// Retries a request until it succeeds, and records it.
    async fn run_and_record(
        &mut self,
        key: &str,
        request: impl AsyncFn(&mut KeyCaller, &str) -> Result<RoundResponse, Status>,
    ) -> Result<i64> {
        let mut keys = KeyCaller::new(self.connection()?);
        let (invoked_ns, (revision, action)) = pause::until(key, REQUEST_TIMEOUT, async || {
            let invoked_ns = self.now_ns();
            let reply = request(&mut keys, key).await.map_err(|status| status.to_string())?;
            Ok((invoked_ns, reply))
        })
        .await?;
        self.operations.push(Operation {
            client: 0,
            key: key.to_owned(),
            invoked_ns,
            returned_ns: Some(self.now_ns()),
            revision,
            action,
        });
        Ok(revision)
    }

    pub(super) fn now_ns(&self) -> u64 {
        u64::try_from(self.clock.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Returns a cached connection to the member that receives the requests.
    fn connection(&mut self) -> Result<ClientChannel> {
        if let Some((of, line)) = &self.line
            && *of == self.target
        {
            return Ok(line.clone());
        }
        let line = self.cluster.sites()[self.target].access.connect_lazily()?;
        self.line = Some((self.target, line.clone()));
        Ok(line)
    }

    /// Opens a watch on all keys on a member.
    pub(super) async fn watch(
        &self,
        at: usize,
        start_revision: i64,
        requests_progress: bool,
    ) -> Result<WatchStream> {
        let site = &self.cluster.sites()[at];
        let line = site.access.dial().await?;
        let watch_range = (all_keys(), start_revision);
        WatchStream::open(line, &site.name, self.clock, watch_range, requests_progress).await
    }

    /// Takes the store's changes from the events that a watch received, because a retried write may
    /// have been applied twice.
    pub(super) fn use_watch_history(&mut self, watch: &WatchRecord) {
        let received = watch.responses.iter().filter_map(|response| match &response.kind {
            ResponseKind::Changes(changes) => Some(changes.clone()),
            _ => None,
        });
        self.known = Some(received.flatten().collect());
    }

    /// Returns the store's changes in order.
    fn order(&self) -> Vec<StoreChange> {
        if let Some(known) = &self.known {
            return known.clone();
        }
        let changes = self.operations.iter().filter_map(|operation| {
            let value = match &operation.action {
                ClientAction::Write { value } => Some(value.clone()),
                ClientAction::Delete { existed: Some(true) } => None,
                _ => return None,
            };
            Some(StoreChange { revision: operation.revision, key: operation.key.clone(), value })
        });
        changes.collect()
    }

    /// Runs the checkers, and returns their findings.
    pub(super) fn findings(&self, watches: &[WatchRecord]) -> Vec<Finding> {
        let order = self.order();
        let mut findings: Vec<Finding> =
            watches.iter().filter_map(|watch| watch_record::check(&order, watch)).collect();
        // If a revision was assigned twice, there is no valid order, so check the responses against
        // an empty order.
        let order =
            revision::Order::of_some_keys(&order).or_else(|_| revision::Order::of_some_keys(&[]));
        if let Ok(order) = order {
            findings.extend(revision::findings(&order, &self.operations));
        }
        findings
    }
}

/// Reads until each watch of the stream has received revision `last` or has ended, or until the
/// timeout.
pub(super) async fn read_to(mut stream: WatchStream, last: i64) -> Vec<WatchRecord> {
    let reading = async {
        while !stream.records().iter().all(|record| is_complete(record, last)) {
            stream.next().await.context("the stream ended")?;
        }
        anyhow::Ok(())
    };
    // Ignore a timeout, because the checkers report any missing events.
    let _ = tokio::time::timeout(WATCH_TIMEOUT, reading).await;
    stream.end(last)
}

fn is_complete(record: &WatchRecord, last: i64) -> bool {
    let last_kind = record.responses.last().map(|response| &response.kind);
    let ended = matches!(last_kind, Some(ResponseKind::Compacted(_)));
    ended || record.last_revision() >= last
}

pub(super) fn all_keys() -> KeyRange {
    KeyRange { from: String::new(), to: None }
}

/// Sleeps for one poll interval.
pub(super) async fn wait_poll_interval() {
    pause::pause(POLL).await;
}
