//! Watches that resume after their stream breaks, and the additional watches opened during a round:
//! at the current revision, in the past, exactly at the last compaction, and at future revisions.
//!
//! Invariants: each stream keeps its own records; a watch ends when it has received the round's
//! last revision, or when the round's timeout has expired.
//!
//! Must not know: which results are correct.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use checkers::watch_record::{KeyRange, ResponseKind, WatchRecord};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::site::Site;
use super::store_order::StoreOrder;
use super::watch_stream::WatchStream;
use crate::pause;
use crate::process::POLL;
use crate::rounds::load::RoundLoad;

/// The maximum number of watches opened during a round, in addition to the initial watch on each
/// member.
const OPENED_MAX: usize = 16;
/// The interval between opening two additional watches.
const BETWEEN_OPENED: Duration = Duration::from_millis(120);
/// How long a slow reader waits before reading the next response.
const SLOW_READER: Duration = Duration::from_millis(30);
/// The number of responses with events between two progress requests.
const RESPONSES_PER_PROGRESS_REQUEST: u32 = 8;
/// The maximum number of revisions after the latest revision at which a watch may start.
const AHEAD_MAX: i64 = 60;
/// The maximum number of revisions before the latest revision at which a watch may start.
const BEHIND_MAX: i64 = 300;
/// How long watches may take to receive a round's last revision.
const WATCH_TIMEOUT: Duration = Duration::from_secs(20);

/// When the watches of a round end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WatchEnd {
    /// The watches keep running.
    Open,
    /// Each watch ends when it has received this revision.
    AtRevision(i64),
    /// Each watch ends immediately; it should already have received this revision.
    Overdue(i64),
}

/// The keys, start revision and behaviour of one watch.
pub(super) struct WatchPlan {
    pub(super) site: Site,
    pub(super) clock: Instant,
    pub(super) keys: KeyRange,
    /// The revision at which the watch starts; 0 means the current revision.
    pub(super) start_revision: i64,
    pub(super) requests_progress: bool,
    pub(super) reads_slowly: bool,
    /// If set, the changes that the watch receives are added to the store's order.
    pub(super) order: Option<Arc<StoreOrder>>,
}

impl WatchPlan {
    /// Watches the keys until the round ends, reconnecting as needed. Returns one record for each
    /// stream used.
    pub(super) async fn follow(mut self, mut end: watch::Receiver<WatchEnd>) -> Vec<WatchRecord> {
        let mut records = Vec::new();
        loop {
            let Ok(mut stream) = self.open().await else {
                let now = *end.borrow();
                if let WatchEnd::Overdue(revision) = now {
                    records.push(self.never_opened(revision));
                    return records;
                }
                pause::pause(POLL).await;
                continue;
            };
            let complete_to = self.read(&mut stream, &mut end).await;
            let mut of_stream = stream.end(complete_to.unwrap_or(0));
            if let Some(record) = of_stream.first() {
                self.start_revision = resumes_at(record);
            }
            records.append(&mut of_stream);
            if complete_to.is_some() {
                return records;
            }
        }
    }

    async fn open(&self) -> Result<WatchStream> {
        let Site { access, name } = &self.site;
        let requested = (self.keys.clone(), self.start_revision);
        WatchStream::open(access.dial().await?, name, self.clock, requested, self.requests_progress)
            .await
    }

    /// Reads until the round ends or the stream breaks. If the round ended, returns the revision
    /// that the watch had to reach.
    async fn read(
        &self,
        stream: &mut WatchStream,
        end: &mut watch::Receiver<WatchEnd>,
    ) -> Option<i64> {
        let mut responses = 0;
        loop {
            let now = *end.borrow_and_update();
            let record = &stream.records()[0];
            match now {
                WatchEnd::AtRevision(last)
                    if record.last_revision() >= last || record.start_revision > last =>
                {
                    return Some(last);
                }
                WatchEnd::Overdue(last) => return Some(last),
                WatchEnd::Open if self.reads_slowly => pause::pause(SLOW_READER).await,
                _ => {}
            }
            tokio::select! {
                response = stream.next() => {
                    let response = response.ok()?;
                    match &response.kind {
                        ResponseKind::Compacted(_) => return None,
                        ResponseKind::Changes(changes) => {
                            if let Some(order) = &self.order {
                                order.add(response.at_ns, changes);
                            }
                            responses += 1;
                            if self.requests_progress
                                && responses % RESPONSES_PER_PROGRESS_REQUEST == 0 {
                                stream.request_progress().await.ok()?;
                            }
                        }
                        ResponseKind::Created | ResponseKind::Progress => {}
                    }
                }
                changed = end.changed() => changed.ok()?,
            }
        }
    }

    fn never_opened(&self, complete_to: i64) -> WatchRecord {
        WatchRecord {
            member: self.site.name.clone(),
            keys: self.keys.clone(),
            start_revision: self.start_revision.max(1),
            requested_after: None,
            responses: Vec::new(),
            complete_to,
        }
    }
}

/// Returns the revision at which a watch resumes after its stream ended.
fn resumes_at(record: &WatchRecord) -> i64 {
    match record.responses.last().map(|response| &response.kind) {
        Some(ResponseKind::Compacted(revision)) => *revision,
        // The watch was to start at the current revision, and the server never responded.
        _ if record.start_revision == 0 => 0,
        _ => record.start_revision.max(record.last_revision() + 1),
    }
}

/// Opens watches of all kinds until the load stops.
pub(super) async fn open_many(
    sites: Vec<Site>,
    load: Arc<RoundLoad>,
    order: Arc<StoreOrder>,
    (clock, seed): (Instant, u64),
    end: watch::Receiver<WatchEnd>,
) -> Vec<JoinHandle<Vec<WatchRecord>>> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut opened = Vec::new();
    while !load.is_stopped() && opened.len() < OPENED_MAX {
        let newest = order.complete_to();
        let start_revision = match random.random_range(0..5) {
            0 => 0,
            1 => newest + random.random_range(1..=AHEAD_MAX),
            2 => (newest - random.random_range(0..BEHIND_MAX)).max(order.compacted()),
            _ => order.compacted(),
        };
        // Watch only some keys, but always include the key that is written last.
        let from = format!("{}k{}", load.prefix(), random.random_range(0..9));
        let all = super::watch_stream::prefix_range(load.prefix());
        let plan = WatchPlan {
            site: sites[random.random_range(0..sites.len())].clone(),
            clock,
            keys: KeyRange { from, to: all.to },
            start_revision,
            requests_progress: random.random_bool(0.5),
            reads_slowly: random.random_bool(0.3),
            order: None,
        };
        opened.push(tokio::spawn(plan.follow(end.clone())));
        pause::pause(BETWEEN_OPENED).await;
    }
    opened
}

/// Running watches that end together.
pub(super) struct WatchGroup {
    pub(super) tasks: Vec<JoinHandle<Vec<WatchRecord>>>,
    pub(super) end: watch::Sender<WatchEnd>,
}

impl WatchGroup {
    pub(super) fn start(plans: impl Iterator<Item = WatchPlan>) -> Self {
        let (end, ends) = watch::channel(WatchEnd::Open);
        Self { tasks: plans.map(|plan| tokio::spawn(plan.follow(ends.clone()))).collect(), end }
    }

    /// Waits until the watches have received the revision, or are overdue.
    async fn end_at(self, revision: i64) -> Result<Vec<WatchRecord>> {
        self.end.send_replace(WatchEnd::AtRevision(revision));
        let until = Instant::now() + WATCH_TIMEOUT;
        while Instant::now() < until && self.tasks.iter().any(|task| !task.is_finished()) {
            pause::pause(POLL).await;
        }
        self.end.send_replace(WatchEnd::Overdue(revision));
        let mut records = Vec::new();
        for task in self.tasks {
            records.extend(task.await?);
        }
        Ok(records)
    }
}

/// Ends all watches of a round, and returns their records.
///
/// A lease can expire after the round's last write, and a watch can receive both changes in one
/// response. The observers, which record the store's order, therefore end last.
pub(super) async fn finish(
    observers: WatchGroup,
    others: WatchGroup,
    last_write: i64,
) -> Result<Vec<WatchRecord>> {
    let others = others.end_at(last_write).await?;
    let newest = others.iter().map(WatchRecord::last_revision).fold(last_write, i64::max);
    let mut records = observers.end_at(newest).await?;
    records.extend(others);
    Ok(records)
}

#[cfg(test)]
mod tests {
    use checkers::history::StoreChange;
    use checkers::watch_record::ResponseRecord;

    use super::*;

    /// Starts a watch whose last response goes `beyond` revisions past the requested end.
    fn watch_that_receives(beyond: i64) -> WatchGroup {
        let (end, mut ends) = watch::channel(WatchEnd::Open);
        let task = tokio::spawn(async move {
            ends.changed().await.unwrap();
            let WatchEnd::AtRevision(complete_to) = *ends.borrow() else { panic!("overdue") };
            let revision = complete_to + beyond;
            let change = StoreChange { revision, key: "k".into(), value: None };
            let kind = ResponseKind::Changes(vec![change]);
            vec![WatchRecord {
                member: "m1".into(),
                keys: KeyRange { from: String::new(), to: None },
                start_revision: 1,
                requested_after: None,
                responses: vec![ResponseRecord { at_ns: 0, revision, kind }],
                complete_to,
            }]
        });
        WatchGroup { tasks: vec![task], end }
    }

    #[tokio::test]
    async fn observers_record_a_lease_that_expires_after_the_last_write() {
        let records = finish(watch_that_receives(0), watch_that_receives(1), 599).await.unwrap();
        assert_eq!(Vec::from_iter(records.iter().map(WatchRecord::last_revision)), [600, 600]);
    }
}
