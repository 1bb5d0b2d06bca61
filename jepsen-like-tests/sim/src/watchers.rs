//! Simulated watchers of all keys. Each watcher must receive the authoritative history without
//! gaps.
//!
//! When a watcher's process dies, the watcher resumes from its last revision, on the same member or
//! on another member. Some watchers read slowly, and some request fragments, previous values or
//! progress notifications.
//!
//! Invariant checked for each response: revisions arrive consecutively, are complete and match the
//! ledger, and a progress notification is never ahead of the events.
//!
//! Must not know: which faults are active.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use anyhow::{Result, anyhow, bail};
use futures::stream;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse};
use proto::mvccpb::Event;
use proto::mvccpb::event::EventType;
use proto::status::EtcdError;
use tokio::sync::mpsc;

use crate::clock;
use crate::cluster::{SimCluster, SimProcess};
use crate::random::Dice;
use crate::requests::SKIPPED_AUTH_CHANGES;

/// The progress of all watchers of a run.
pub(crate) struct Watchers {
    /// For each watcher, the revision up to which it has received all events. Every watcher except
    /// the last is pinned to the member with the same index.
    reached: Vec<Arc<AtomicI64>>,
    /// When set, slow watchers stop pausing.
    hurry: Arc<AtomicBool>,
}

impl Watchers {
    /// Starts one watcher pinned to each member, and one watcher that moves between members.
    pub(crate) fn start(cluster: &Arc<SimCluster>) -> Self {
        let hurry = Arc::new(AtomicBool::new(false));
        let reached = (0..=cluster.size()).map(|number| {
            let mut dice = cluster.world.dice(&format!("watcher {number}"));
            let reached = Arc::new(AtomicI64::new(0));
            let watcher = SimWatcher {
                cluster: Arc::clone(cluster),
                number,
                pinned_to: (number < cluster.size()).then_some(number),
                // Pinned watchers start at the first revision. The roaming watcher starts at the
                // revision that is current when it connects.
                next: if number < cluster.size() { Some(1) } else { None },
                is_slow: dice.chance(500),
                fragment: dice.chance(500),
                prev_kv: dice.chance(500),
                fragments: Vec::new(),
                reached: Arc::clone(&reached),
                hurry: Arc::clone(&hurry),
                dice,
            };
            tokio::spawn(watcher.run());
            reached
        });
        Self { reached: reached.collect(), hurry }
    }

    /// Makes all watchers read as fast as they can.
    pub(crate) fn hurry(&self) {
        self.hurry.store(true, Ordering::Relaxed);
    }

    /// Returns whether every watcher whose member is running has received all changes up to
    /// `revision`.
    pub(crate) fn have_all(&self, revision: i64, running: &[usize]) -> bool {
        let roaming = self.reached.len() - 1;
        let is_active = |number: &usize| *number == roaming || running.contains(number);
        let mut reached =
            (0..self.reached.len()).filter(is_active).map(|number| &self.reached[number]);
        reached.all(|reached| reached.load(Ordering::Relaxed) >= revision)
    }

    /// Returns the revision that each watcher has reached.
    pub(crate) fn reached(&self) -> Vec<i64> {
        self.reached.iter().map(|reached| reached.load(Ordering::Relaxed)).collect()
    }
}

struct SimWatcher {
    cluster: Arc<SimCluster>,
    number: usize,
    /// The member that this watcher is pinned to, or `None` if it may use any member.
    pinned_to: Option<usize>,
    /// The revision that the watcher must receive next. `None` if that revision is unknown until
    /// the first response.
    next: Option<i64>,
    is_slow: bool,
    fragment: bool,
    prev_kv: bool,
    /// The events of a fragmented response that is not complete yet.
    fragments: Vec<Event>,
    reached: Arc<AtomicI64>,
    hurry: Arc<AtomicBool>,
    dice: Dice,
}

impl SimWatcher {
    async fn run(mut self) {
        loop {
            let member = self.pinned_to.unwrap_or_else(|| self.dice.below(self.cluster.size()));
            match self.cluster.process(member) {
                Some(process) => match self.watch(&process).await {
                    Ok(()) => {}
                    Err(problem) => return self.report(&process, &problem),
                },
                None => clock::pass(self.dice.millis(1, 100)).await,
            }
        }
    }

    /// Runs one watch stream until the process dies, the history is compacted, or the watcher
    /// decides to reconnect.
    ///
    /// *Errors*: a description of the first incorrect response.
    async fn watch(&mut self, process: &SimProcess) -> Result<()> {
        let (control, requests) = mpsc::unbounded_channel();
        control.send(self.request()).expect("the receiver is alive");
        let requests = stream::unfold(requests, |mut requests| async move {
            requests.recv().await.map(|request| (request, requests))
        });
        let mut watches = process.watches();
        let opened = tokio::select! {
            biased;
            () = process.observer.died() => return Ok(()),
            opened = watches.watch(requests) => opened,
        };
        let mut output = match opened {
            Ok(opened) => opened.into_inner(),
            Err(status) => return self.handle_stream_error(process, &status).await,
        };
        self.fragments.clear();
        let reconnect = clock::pass(self.dice.millis(1_000, 10_000));
        let mut reconnect = std::pin::pin!(reconnect);
        loop {
            let response = tokio::select! {
                biased;
                () = process.observer.died() => return Ok(()),
                response = output.message() => response,
                () = &mut reconnect => return Ok(()),
            };
            match response {
                Ok(Some(response)) => {
                    if !self.handle_response(process, response)? {
                        return Ok(());
                    }
                }
                Ok(None) => bail!("a watch ended without a status"),
                Err(status) => return self.handle_stream_error(process, &status).await,
            }
            self.pause_between_reads(&control).await;
        }
    }

    /// Checks the error that ended a watch stream. An error is acceptable only if the member is
    /// stopping, is still a learner, or has skipped entries.
    async fn handle_stream_error(
        &mut self,
        process: &SimProcess,
        status: &tonic::Status,
    ) -> Result<()> {
        let transient = [EtcdError::Stopped, EtcdError::NotSupportedForLearner];
        let has_skipped = status.message() == SKIPPED_AUTH_CHANGES
            && process.observer.has_installed.load(Ordering::Relaxed);
        if !has_skipped && transient.iter().all(|error| status.message() != error.message()) {
            bail!("a watch failed: {status}");
        }
        clock::pass(self.dice.millis(1, 100)).await;
        Ok(())
    }

    fn request(&self) -> WatchRequest {
        let everything = bytes::Bytes::from_static(&[0]);
        let create = WatchCreateRequest {
            key: everything.clone(),
            range_end: everything,
            start_revision: self.next.unwrap_or(0),
            prev_kv: self.prev_kv,
            fragment: self.fragment,
            progress_notify: true,
            ..WatchCreateRequest::default()
        };
        WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
    }

    async fn pause_between_reads(&mut self, control: &mpsc::UnboundedSender<WatchRequest>) {
        if self.dice.chance(100) {
            let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
            // Sending fails if the stream has ended, which is harmless.
            drop(control.send(WatchRequest { request_union: Some(progress) }));
        }
        if self.is_slow && !self.hurry.load(Ordering::Relaxed) {
            clock::pass(self.dice.millis(0, 100)).await;
        }
    }

    fn report(&self, process: &SimProcess, problem: &anyhow::Error) {
        let observer = &process.observer;
        if !observer.is_disregarded() {
            let process = observer.process;
            self.cluster
                .world
                .report(format_args!("watcher {} on {process}: {problem}", self.number));
        }
    }

    /// Checks a watch response. Returns false if the stream has ended.
    fn handle_response(&mut self, process: &SimProcess, response: WatchResponse) -> Result<bool> {
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        if response.canceled {
            return self.handle_canceled(&response);
        }
        if response.created {
            let next = *self.next.get_or_insert(revision + 1);
            self.reached.fetch_max(next - 1, Ordering::Relaxed);
            return Ok(true);
        }
        let events = response.events;
        if events.is_empty() && !response.fragment && self.fragments.is_empty() {
            return self.handle_progress(revision);
        }
        self.fragments.extend(events);
        if !response.fragment {
            let events = std::mem::take(&mut self.fragments);
            self.handle_events(process, &events)?;
        }
        Ok(true)
    }

    fn handle_canceled(&mut self, response: &WatchResponse) -> Result<bool> {
        let compacted = response.compact_revision;
        match self.next {
            Some(next) if compacted > next => {
                self.next = Some(compacted);
                self.reached.fetch_max(compacted - 1, Ordering::Relaxed);
                Ok(false)
            }
            next => Err(anyhow!(
                "canceled at {next:?}: compacted {compacted}, reason {:?}",
                response.cancel_reason
            )),
        }
    }

    fn handle_progress(&self, revision: i64) -> Result<bool> {
        match self.next {
            Some(next) if revision < next => Ok(true),
            // A new store has no event at its first revision.
            Some(1) if revision == 1 => Ok(true),
            next => Err(anyhow!("progress {revision}, but the next expected revision is {next:?}")),
        }
    }

    fn handle_events(&mut self, process: &SimProcess, events: &[Event]) -> Result<()> {
        let revision_of = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        for events in events.chunk_by(|one, other| revision_of(one) == revision_of(other)) {
            let revision = revision_of(&events[0]);
            // A new store starts at revision 1, which no write created.
            let next = self.next.map(|next| next.max(2));
            if next != Some(revision) {
                bail!("received revision {revision}, but {next:?} is next");
            }
            self.compare(process, revision, events)?;
            self.next = Some(revision + 1);
            self.reached.store(revision, Ordering::Relaxed);
        }
        let (number, process) = (self.number, process.observer.process);
        self.cluster.world.note(format_args!("w{number} {process} received up to {:?}", self.next));
        Ok(())
    }

    fn compare(&self, process: &SimProcess, revision: i64, events: &[Event]) -> Result<()> {
        let ledger = self.cluster.world.ledger.lock();
        let expected = ledger.at(revision).map_or(&[][..], |written| &written.key_values);
        let actual = events.iter().map(|it| (it.kv.as_ref(), it.r#type() == EventType::Delete));
        if !actual.eq(expected.iter().map(|kv| (Some(kv), kv.version == 0))) {
            bail!("revision {revision} arrived as {events:?}, expected {expected:?}");
        }
        let compacted = process.reader().compacted_revision().0;
        for (event, kv) in events.iter().zip(expected).filter(|_| self.prev_kv) {
            let previous = event.prev_kv.as_ref();
            // The previous value may have been removed by a compaction.
            let is_compacted = previous.is_none() && compacted >= revision;
            if previous != ledger.get(&kv.key, revision - 1) && !is_compacted {
                bail!("previous value of {kv:?} arrived as {previous:?}");
            }
        }
        Ok(())
    }
}
