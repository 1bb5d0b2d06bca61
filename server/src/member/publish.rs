//! Forwards each applied batch to the watch hub, the lease timer and the token cache, and runs the
//! tasks that read history for the hub.
//!
//! Invariant: no event is lost between the start of consensus and the opening of the hub: the hub
//! begins at the reader's revision, and publishing waits while it opens.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use store::{AppliedBatch, Reader, Response, Revision, StorageError};
use tokio::sync::watch as channel;
use watch::Hub;

use super::Member;
use super::auth::{AuthHistory, SimpleTokens};
use super::backup::recorder::ChangeRecorder;
use super::lease::LeaseExpiry;
use super::tuning::Tuning;
use crate::clock::Clock;
use crate::config::ServerConfig;
use crate::metrics::counts::AppliedCounts;

/// Receives batches from the apply task.
pub(crate) struct MemberPublisher {
    hub: OnceLock<Hub>,
    auth_history: OnceLock<AuthHistory>,
    opening: Mutex<()>,
    /// The latest revision that was published. Unlike the watch hub's revision, it can be read
    /// without a lock.
    published: AtomicI64,
    leases: LeaseExpiry,
    counts: AppliedCounts,
    tokens: SimpleTokens,
    pub(super) recorder: ChangeRecorder,
    pub(super) backlog: Arc<follow::Backlog>,
    /// Is notified after each batch.
    pub(super) batches: channel::Sender<()>,
    /// Counts events that may have changed permissions.
    auth_changes: channel::Sender<u64>,
}

impl MemberPublisher {
    /// Creates a publisher whose hub is not open yet.
    pub(crate) fn new(clock: Arc<dyn Clock>, config: &ServerConfig, tuning: &Tuning) -> Self {
        MemberPublisher {
            hub: OnceLock::new(),
            auth_history: OnceLock::new(),
            opening: Mutex::new(()),
            published: AtomicI64::new(0),
            tokens: SimpleTokens::new(config.auth_token_ttl, Arc::clone(&clock)),
            leases: LeaseExpiry::new(clock, tuning.lease_checkpoint_interval),
            counts: AppliedCounts::new(),
            recorder: ChangeRecorder::new(&config.backup),
            backlog: Arc::default(),
            batches: channel::Sender::new(()),
            auth_changes: channel::Sender::new(0),
        }
    }

    /// Returns the counts of applied operations.
    pub(crate) fn counts(&self) -> &AppliedCounts {
        &self.counts
    }

    /// Opens the hub at the reader's revision. Called once.
    pub(crate) fn open(&self, reader: &Reader, limits: watch::Limits) {
        let _opening_guard = self.opening.lock();
        self.auth_history.get_or_init(|| AuthHistory::new(reader.clone()));
        let history: Arc<dyn watch::History> = Arc::new(reader.clone());
        let hub = Hub::new(history, limits);
        assert!(self.hub.set(hub).is_ok(), "the hub is opened once");
    }

    /// Returns the watch hub. The member opens it before any caller can reach this method.
    pub(crate) fn hub(&self) -> &Hub {
        self.hub.get().expect("the hub is opened before the member is handed out")
    }

    pub(crate) fn auth_history(&self) -> &AuthHistory {
        self.auth_history.get().expect("the history begins before the hub is opened")
    }

    /// Returns the lease expiry state.
    pub(crate) fn leases(&self) -> &LeaseExpiry {
        &self.leases
    }

    /// Returns the simple auth tokens that this member knows.
    pub(crate) fn tokens(&self) -> &SimpleTokens {
        &self.tokens
    }

    /// Returns a receiver that is notified whenever users, roles, limits or the auth-enabled
    /// setting may have changed.
    pub(crate) fn auth_changes(&self) -> channel::Receiver<u64> {
        self.auth_changes.subscribe()
    }

    /// Asserts that the revision of a reply was already published. Order: watchers get a revision
    /// before its proposer does.
    pub(crate) fn assert_published(&self, reply: Revision) {
        let published = self.published.load(Ordering::Acquire);
        assert!(reply.0 <= published, "reply at revision {reply}, but {published} is published");
    }

    fn auth_changed(&self) {
        self.auth_changes.send_modify(|count| *count += 1);
    }

    fn with_hub(&self, notify: impl FnOnce(&Hub)) {
        if let Some(hub) = self.hub.get() {
            return notify(hub);
        }
        let _not_opening = self.opening.lock();
        // If the hub is still not open, it will start after this batch, which is already in the
        // state.
        if let Some(hub) = self.hub.get() {
            notify(hub);
        }
    }
}

impl raft::Publisher for MemberPublisher {
    fn publish(&self, batch: &AppliedBatch) {
        self.leases.on_applied(batch);
        self.counts.record_batch(batch);
        self.backlog.push(&batch.events);
        let changes_limits = batch
            .outcomes
            .iter()
            .any(|it| matches!(it.result, Ok(Response::Controls | Response::Replaced)));
        if self.tokens.apply_batch(batch) || changes_limits {
            self.with_hub(|_| self.auth_history().record_batch(batch));
            self.auth_changed();
        }
        self.with_hub(|hub| hub.publish(&batch.events));
        if batch.replaces_history() {
            self.with_hub(|hub| hub.snapshot_installed(batch.revision));
        }
        self.published.fetch_max(batch.revision.0, Ordering::Release);
        self.batches.send_replace(());
    }

    fn advanced(&self, position: proto::archive::Position, step: raft::StateStep<'_>) {
        self.recorder.record(position, step);
    }

    fn installed(&self, revision: Revision) {
        // The log entries that the snapshot skipped may have invalidated tokens, so drop all of
        // them.
        self.tokens.invalidate_all();
        self.with_hub(|_| self.auth_history().record_snapshot());
        self.auth_changed();
        self.with_hub(|hub| hub.snapshot_installed(revision));
        self.batches.send_replace(());
    }
}

/// Reads history for the watchers that are behind, off the serving threads, until the member stops.
pub(crate) async fn scan_history(member: Arc<Member>) {
    let hub = member.hub();
    run_hub_steps(&member, || hub.wait_for_scans(), Hub::scan_step).await;
}

/// Reads previous values for watchers, off the serving threads, until the member stops.
pub(crate) async fn read_previous_values(member: Arc<Member>) {
    let hub = member.hub();
    run_hub_steps(&member, || hub.wait_for_previous_values(), Hub::previous_values_step).await;
}

/// Runs `step` on a blocking thread whenever `wait` returns.
async fn run_hub_steps<F: Future<Output = ()>>(
    member: &Member,
    wait: impl Fn() -> F,
    step: fn(&Hub) -> bool,
) {
    let mut stopped = member.stopped();
    loop {
        tokio::select! {
            biased;
            _ = stopped.wait_for(|stopped| *stopped) => return,
            () = wait() => {}
        }
        let hub = member.hub().clone();
        let read = member.read_blocking(move |_| Ok::<_, StorageError>(step(&hub)));
        if let Err(error) = read.await {
            tracing::warn!(%error, "failed to read history for watchers; their streams end");
        }
        // In a simulation the step runs on this thread, so yield to let other tasks run.
        tokio::task::yield_now().await;
    }
}
