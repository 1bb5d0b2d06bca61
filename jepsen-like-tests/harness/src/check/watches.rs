//! Watches that go on where their stream broke, and the many that are opened while a round runs:
//! from now, from the past, exactly at the last compaction, and from revisions still to come.
//!
//! Invariants: each stream keeps records of its own; a watch ends when it has received the round's
//! last revision, or when the round's patience has run out.
//!
//! Must not know: what is right.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use checkers::watch_record::{KeyRange, ResponseKind, WatchRecord};
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::site::Site;
use super::store_order::StoreOrder;
use super::watch_stream::WatchStream;
use crate::pause;
use crate::process::POLL;
use crate::rounds::client::RoundLoad;

/// Watches that are opened while a round runs, besides one on each member from its beginning.
const OPENED_MAX: usize = 16;
/// Time between two of them.
const BETWEEN_OPENED: Duration = Duration::from_millis(120);
/// How long a slow reader waits before it reads on.
const SLOW_READER: Duration = Duration::from_millis(30);
/// Responses with events between two requests for progress.
const ANSWERS_PER_REQUEST: u32 = 8;
/// How far beyond the newest revision a watch may begin.
const AHEAD_MAX: i64 = 60;
/// How far behind it.
const BEHIND_MAX: i64 = 300;

/// When the watches of a round end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WatchEnd {
    /// Not yet.
    Open,
    /// When the watch has received this revision.
    AtRevision(i64),
    /// At once; the watch should have received this revision by now.
    Overdue(i64),
}

/// What one watch is for and how it behaves.
pub(super) struct WatchPlan {
    pub(super) site: Site,
    pub(super) clock: Instant,
    pub(super) keys: KeyRange,
    /// 0 is from now on.
    pub(super) start_revision: i64,
    pub(super) asks_progress: bool,
    pub(super) reads_slowly: bool,
    /// If set, the changes that the watch receives are added to the store's order.
    pub(super) order: Option<Arc<StoreOrder>>,
}

impl WatchPlan {
    /// Follows the keys until the end; gives a record for each stream that it took.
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
        let asked = (self.keys.clone(), self.start_revision);
        WatchStream::open(access.dial().await?, name, self.clock, asked, self.asks_progress).await
    }

    /// Reads until the end or until the stream breaks; returns the revision that was due by then.
    async fn read(
        &self,
        stream: &mut WatchStream,
        end: &mut watch::Receiver<WatchEnd>,
    ) -> Option<i64> {
        let mut answers = 0;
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
                            answers += 1;
                            if self.asks_progress && answers % ANSWERS_PER_REQUEST == 0 {
                                stream.ask_progress().await.ok()?;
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
            responses: Vec::new(),
            complete_to,
        }
    }
}

/// Where a watch goes on after its stream.
fn resumes_at(record: &WatchRecord) -> i64 {
    match record.responses.last().map(|response| &response.kind) {
        Some(ResponseKind::Compacted(revision)) => *revision,
        // The watch was to start at the current revision, and the server never answered.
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
        // Not all keys, but always the one that is written last.
        let from = format!("{}k{}", load.prefix(), random.random_range(0..9));
        let all = super::watch_stream::below(load.prefix());
        let plan = WatchPlan {
            site: sites[random.random_range(0..sites.len())].clone(),
            clock,
            keys: KeyRange { from, to: all.to },
            start_revision,
            asks_progress: random.random_bool(0.5),
            reads_slowly: random.random_bool(0.3),
            order: None,
        };
        opened.push(tokio::spawn(plan.follow(end.clone())));
        pause::pause(BETWEEN_OPENED).await;
    }
    opened
}
