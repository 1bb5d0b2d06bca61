//! A client that creates and cancels many watches on one stream, and reads it at irregular times.
//!
//! Invariants checked: the responses to create requests keep the order of the requests. A watch
//! gets responses only while it is open, and is cancelled only on request or by a compaction.
//! `checkers::watch_record` checks the events and the progress notifications of each watch.
//!
//! Must not know: which faults are active.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use checkers::watch_record::{self, KeyRange, ResponseKind, ResponseRecord, WatchRecord};
use futures::StreamExt as _;
use proto::etcdserverpb::watch_create_request::FilterType;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{self as pb, WatchCreateRequest, WatchResponse};
use proto::mvccpb::event::EventType;
use proto::status::WATCH_RANGE_EMPTY;

use super::rpc::{RpcClient, encode, expect_equal};
use super::{SimLoad, ranges};
use crate::ledger::{self, Ledger};
use crate::random::Dice;

/// The ID in a rejection, and in a progress notification for all watches.
const NO_WATCH: i64 = -1;
/// The watched ranges. The last one is empty, and must be rejected.
const KEY_RANGES: [(&str, &str); 4] = [("k0", "k1"), ("k", "l"), ("r/05", "r/15"), ("z", "a")];

pub(super) async fn run(load: Arc<SimLoad>, mut rpc: RpcClient) {
    while load.goes_on().await {
        rpc.pause(500).await;
        let (sender, mut requests) = tokio::sync::mpsc::unbounded_channel();
        let requests = futures::stream::poll_fn(move |context| requests.poll_recv(context));
        let mut reply = rpc.open("Watch/Watch", requests.boxed()).await;
        let member = reply.process.observer.process.to_string();
        let mut model = WatchStreamModel { member, ..Default::default() };
        for _ in 0..12 {
            let newest = rpc.world().ledger.lock().newest();
            for _ in 0..rpc.dice.below(5) {
                let request_union = Some(model.draw_request(&mut rpc.dice, newest));
                // Sending fails if the stream has ended, which is harmless.
                drop(sender.send(encode(&pb::WatchRequest { request_union })));
            }
            for _ in 0..rpc.dice.below(20) {
                let timeout = rpc.dice.millis(0, 20);
                let Some(response) = rpc.receive(&mut reply, timeout).await else { break };
                rpc.check(&reply, |_| model.receive(&response, &rpc.world().ledger.lock()));
            }
            rpc.pause(200).await;
        }
        rpc.check_rejection(&reply, false);
        for watch in model.open.values() {
            rpc.world().check(reply.rpc, watch.check(&rpc.world().ledger.lock()));
        }
    }
}

#[derive(Default)]
struct WatchStreamModel {
    member: String,
    last_id: i64,
    /// The create requests that have no response yet.
    requested: VecDeque<WatchCreateRequest>,
    cancel_requested: BTreeSet<i64>,
    open: BTreeMap<i64, ModelWatch>,
}

struct ModelWatch {
    record: WatchRecord,
    omits_deletions: bool,
}

impl WatchStreamModel {
    fn draw_request(&mut self, dice: &mut Dice, newest: i64) -> RequestUnion {
        match dice.below(3) {
            0 => RequestUnion::ProgressRequest(pb::WatchProgressRequest {}),
            1 => {
                let watch_id = self.last_id - dice.below(3) as i64;
                self.cancel_requested.insert(watch_id);
                RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id })
            }
            _ => {
                self.last_id += 1;
                let (key, range_end) = *dice.pick(&KEY_RANGES);
                let request = WatchCreateRequest {
                    key: key.into(),
                    range_end: range_end.into(),
                    watch_id: self.last_id,
                    start_revision: if dice.chance(500) {
                        ranges::revision_near(dice, newest)
                    } else {
                        0
                    },
                    filters: Vec::from_iter(
                        dice.chance(200).then_some(FilterType::Nodelete.into()),
                    ),
                    progress_notify: dice.chance(300),
                    prev_kv: dice.chance(500),
                    fragment: false,
                };
                self.requested.push_back(request.clone());
                RequestUnion::CreateRequest(request)
            }
        }
    }

    fn receive(&mut self, response: &WatchResponse, ledger: &Ledger) -> Result<()> {
        let (id, revision) = (response.watch_id, response.header.unwrap_or_default().revision);
        let record = |kind| ResponseRecord { at_ns: 0, revision, kind };
        if response.created {
            return self.confirm(response, revision);
        }
        if id == NO_WATCH {
            for watch in self.open.values_mut() {
                watch.record.responses.push(record(ResponseKind::Progress));
            }
            return Ok(());
        }
        let is_requested = response.canceled && self.cancel_requested.contains(&id);
        let Some(watch) = self.open.get_mut(&id) else {
            // Compat: a watch that a compaction has cancelled can be cancelled once more.
            ensure!(is_requested, "a watch that is not open got {response:?}");
            return Ok(());
        };
        let responses = &mut watch.record.responses;
        if response.compact_revision > 0 {
            responses.push(record(ResponseKind::Compacted(response.compact_revision)));
        } else if response.canceled {
            ensure!(is_requested, "a watch was cancelled without a reason: {response:?}");
        } else if response.events.is_empty() {
            responses.push(record(ResponseKind::Progress));
        } else {
            let changes = response.events.iter().filter_map(|event| {
                Some(ledger::change(event.kv.as_ref()?, event.r#type() == EventType::Delete))
            });
            responses.push(record(ResponseKind::Changes(changes.collect())));
        }
        if response.canceled {
            watch.check(ledger)?;
            self.open.remove(&id);
        }
        Ok(())
    }

    fn confirm(&mut self, response: &WatchResponse, revision: i64) -> Result<()> {
        let request =
            self.requested.pop_front().context("a watch was created without a request")?;
        let actual = (response.watch_id, response.cancel_reason.as_str());
        if request.key > request.range_end {
            return expect_equal(actual, (NO_WATCH, WATCH_RANGE_EMPTY));
        }
        let text = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
        let record = WatchRecord {
            member: self.member.clone(),
            keys: KeyRange { from: text(&request.key), to: Some(text(&request.range_end)) },
            requested_after: None,
            start_revision: if request.start_revision > 0 {
                request.start_revision
            } else {
                revision + 1
            },
            responses: Vec::new(),
            complete_to: 0,
        };
        let omits_deletions = !request.filters.is_empty();
        self.open.insert(request.watch_id, ModelWatch { record, omits_deletions });
        expect_equal(actual, (request.watch_id, ""))
    }
}

impl ModelWatch {
    fn check(&self, ledger: &Ledger) -> Result<()> {
        let revisions =
            (self.record.start_revision..=ledger.newest()).filter_map(|at| ledger.at(at));
        let changes = revisions.flat_map(|revision| &revision.changes).filter(|change| {
            self.record.keys.contains(&change.key)
                && (change.value.is_some() || !self.omits_deletions)
        });
        match watch_record::check(&Vec::from_iter(changes.cloned()), &self.record) {
            Some(finding) => bail!("{} {:?}", finding.text, finding.evidence),
            None => Ok(()),
        }
    }
}
