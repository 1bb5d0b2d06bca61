//! Batches pending commands into log entries.
//!
//! A lone command is submitted immediately. Under load, the commands that arrive until a batch
//! commits, or for [`BATCH_SPACING`], share one entry. Nothing is submitted while too many bytes
//! are uncommitted or unsynced, and the waiting clients then fill every second batch in turns.
//!
//! Invariants: an admitted command has exactly one outcome: applied, certainly not accepted (its
//! waiter is notified), or unknown. A command is written in the term it is bound to, or not at all.
//! Lease revokes go first, because a full queue must not keep leases alive. Any other command that
//! names no client is written after all commands that were queued before it.
//!
//! Must not know: the contents of commands, except which a full queue must admit or prefer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::errors::{ClientWriteError, Fatal, ForwardReason};
use openraft::raft::ClientWriteResult;
use parking_lot::Mutex;
use prost::Message as _;
use proto::etcdserverpb::AlarmType;
use proto::etcdserverpb::alarm_request::AlarmAction;
use raft_proto::log::{Batch, Command, command};
use store::Reader;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::admission::{Admission, Permit, Reserve};
use super::turns::{Pick, Priority, TurnQueue};
use crate::Raft;
use crate::apply::waiters::Waiters;
use crate::config::MemberConfig;
use crate::errors::ProposeError;
use crate::limits::{BATCH_SPACING, BATCHES_UNSPACED_MAX, PipelineLimits};
use crate::log::RunningLog;
use crate::types::{Callback, EncodedBatch, TypeConfig};

/// The queue through which commands enter the Raft log. Clones share the queue.
#[derive(Clone)]
pub(crate) struct Batcher {
    shared: Arc<BatcherState>,
}

struct BatcherState {
    queue: Mutex<Queue>,
    /// Wakes the batcher task when a command arrives, a batch commits or the batcher closes.
    wakeup: Notify,
    /// Whether a proposer is still going to notify `wakeup` for the newest commands.
    wakeup_pending: AtomicBool,
    closed: AtomicBool,
    admission: Admission,
    waiters: Waiters,
    /// Provides the state-machine version that the cluster has agreed on.
    reader: Reader,
    log: Arc<RunningLog>,
    unsynced_bytes_max: usize,
    limits: PipelineLimits,
}

#[derive(Default)]
struct Queue {
    commands: TurnQueue<QueuedCommand>,
    next_fill: BatchFill,
    batches_uncommitted: u32,
    bytes_uncommitted: usize,
    /// The number of live [`BatcherPause`] guards.
    pauses: usize,
}

/// The order in which a batch is filled. With turns alone, a large command would wait until each of
/// many clients had written as many bytes.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum BatchFill {
    #[default]
    ByArrival,
    InTurns,
    /// Not even revocations go first, because they have left no space for the oldest command.
    OldestOnly,
}

struct QueuedCommand {
    /// The queue moves its items whenever one leaves, so they are kept small.
    command: Box<Command>,
    /// The only term in which the command may be written.
    term: u64,
    bytes: usize,
    permit: Permit,
}

impl Batcher {
    pub(crate) fn new(
        admission: Admission,
        waiters: Waiters,
        reader: Reader,
        log: Arc<RunningLog>,
        config: &MemberConfig,
    ) -> Self {
        Self {
            shared: Arc::new(BatcherState {
                queue: Mutex::default(),
                wakeup: Notify::new(),
                wakeup_pending: AtomicBool::new(false),
                closed: AtomicBool::new(false),
                admission,
                waiters,
                reader,
                log,
                unsynced_bytes_max: config.log_limits.unsynced_bytes_max,
                limits: config.pipeline,
            }),
        }
    }

    /// Queues a command whose header carries its id, to be written in `term` only. It is sent when
    /// the returned guard, or that of the first queued command, is dropped. Commands queued until
    /// then join the same batch.
    ///
    /// *Errors*: nothing was queued: [`ProposeError::TooLarge`], [`ProposeError::TooManyRequests`],
    /// [`ProposeError::Stopped`].
    pub(crate) fn enqueue(
        &self,
        mut command: Command,
        term: u64,
    ) -> Result<WakeGuard<'_>, ProposeError> {
        let client = command.header.as_mut().map_or(0, |header| std::mem::take(&mut header.client));
        let bytes = command.encoded_len();
        let permit = self.shared.admission.admit(bytes, reserve_for(&command))?;
        let priority = priority_of(&command, client, bytes);
        let queued = QueuedCommand { command: Box::new(command), term, bytes, permit };
        let mut queue = self.shared.queue.lock();
        // Order: `close` sets the flag before it empties the queue.
        if self.shared.closed.load(Ordering::Acquire) {
            return Err(ProposeError::Stopped);
        }
        queue.commands.push(priority, queued);
        drop(queue);
        // Order: a wake-up that is already pending comes after this command was queued.
        let was_pending = self.shared.wakeup_pending.swap(true, Ordering::AcqRel);
        Ok(WakeGuard((!was_pending).then_some(&*self.shared)))
    }

    /// Keeps commands in the queue until the guard is dropped.
    pub(crate) fn pause(&self) -> BatcherPause<'_> {
        self.shared.queue.lock().pauses += 1;
        BatcherPause(&self.shared)
    }

    /// Closes the batcher, failing all queued commands and rejecting later ones.
    pub(crate) fn close(&self) {
        self.shared.closed.store(true, Ordering::Release);
        let mut queue = self.shared.queue.lock();
        let left: Vec<QueuedCommand> = queue.commands.take_all();
        drop(queue);
        for queued in left {
            self.shared.waiters.fail(id_of(&queued.command), ProposeError::Stopped);
        }
        self.shared.wakeup.notify_one();
    }

    /// Submits batches to openraft until the batcher closes. Exactly one task runs this function.
    pub(crate) async fn run(self, raft: Raft) {
        let mut submitted_at = Instant::now();
        while !self.shared.closed.load(Ordering::Acquire) {
            self.shared.log.backlog().wait_until_below(self.shared.unsynced_bytes_max).await;
            let now = Instant::now();
            let spaced_until = submitted_at + self.shared.queue.lock().spacing();
            if now < spaced_until {
                drop(tokio::time::timeout_at(spaced_until, self.shared.wakeup.notified()).await);
                continue;
            }
            let Some(taken) = self.shared.queue.lock().take_batch(&self.shared.limits) else {
                self.shared.wakeup.notified().await;
                continue;
            };
            submitted_at = now;
            if self.submit(&raft, taken).await.is_err() {
                self.close();
            }
        }
    }

    async fn submit(
        &self,
        raft: &Raft,
        taken: Vec<QueuedCommand>,
    ) -> Result<(), Fatal<TypeConfig>> {
        let mut ids = Vec::with_capacity(taken.len());
        let mut commands = Vec::with_capacity(taken.len());
        let mut permits: Option<Permit> = None;
        // All commands in a batch have the same term.
        let term = taken.first().map_or(0, |queued| queued.term);
        let uncommitted_bytes = Some(bytes_of(&taken));
        for queued in taken {
            ids.push(id_of(&queued.command));
            commands.push(*queued.command);
            match &mut permits {
                Some(all) => all.join(queued.permit),
                None => permits = Some(queued.permit),
            }
        }
        let state_machine_version = self.shared.reader.state_machine_version();
        let batch = Batch { state_machine_version, commands };
        let ticket = InFlightBatch { batcher: self.clone(), ids, uncommitted_bytes, permits };
        let encoded = EncodedBatch::encode(batch, self.shared.limits.compressed_bytes_min);
        let write = raft.write(encoded).with_leader(term);
        write.responder(ticket.into_callback()).await
    }
}

/// A guard that prevents new batches from being submitted while it exists.
#[must_use]
pub(crate) struct BatcherPause<'a>(&'a BatcherState);

impl BatcherPause<'_> {
    /// Returns whether every batch from before the pause has committed or failed.
    pub(crate) fn is_drained(&self) -> bool {
        self.0.queue.lock().batches_uncommitted == 0
    }
}

impl Drop for BatcherPause<'_> {
    fn drop(&mut self) {
        self.0.queue.lock().pauses -= 1;
        self.0.wakeup.notify_one();
    }
}

/// A guard that wakes the batcher task when dropped, unless an earlier guard is already responsible
/// for the wake-up.
#[must_use]
pub(crate) struct WakeGuard<'a>(Option<&'a BatcherState>);

impl WakeGuard<'_> {
    /// Yields to the other ready tasks of this thread before waking the batcher. The batcher runs
    /// on another thread, and would otherwise start a batch with only the first of their commands.
    pub(crate) async fn wake_after_yield(self) {
        if self.0.is_some() {
            tokio::task::yield_now().await;
        }
    }
}

impl Drop for WakeGuard<'_> {
    fn drop(&mut self) {
        if let Some(shared) = self.0 {
            shared.wakeup_pending.store(false, Ordering::Release);
            shared.wakeup.notify_one();
        }
    }
}

impl Queue {
    /// Returns how long after the previous batch the next one may be taken.
    fn spacing(&self) -> Duration {
        if self.batches_uncommitted < BATCHES_UNSPACED_MAX || self.commands.is_empty() {
            return Duration::ZERO;
        }
        BATCH_SPACING * self.batches_uncommitted
    }

    /// Takes the next batch if one may be submitted, and counts it as uncommitted.
    fn take_batch(&mut self, limits: &PipelineLimits) -> Option<Vec<QueuedCommand>> {
        if self.pauses > 0 || self.bytes_uncommitted >= limits.uncommitted_bytes_max {
            return None;
        }
        let mut taken = Vec::new();
        let mut free_bytes = limits.batch_bytes_max;
        let mut take = |pick, commands_max| {
            let before = taken.len();
            take_into(&mut taken, &mut free_bytes, &mut self.commands, pick, commands_max);
            taken.len() > before
        };
        if self.next_fill != BatchFill::OldestOnly {
            take(Pick::Urgent, limits.urgent_commands_max);
        }
        if self.next_fill == BatchFill::InTurns {
            take(Pick::InTurn, limits.batch_commands_max);
        }
        let has_oldest = take(Pick::Oldest, limits.batch_commands_max);
        if taken.is_empty() {
            return None;
        }
        self.next_fill = match self.next_fill {
            BatchFill::InTurns => BatchFill::ByArrival,
            _ if has_oldest || self.commands.is_empty() => BatchFill::InTurns,
            _ => BatchFill::OldestOnly,
        };
        self.batches_uncommitted += 1;
        self.bytes_uncommitted += bytes_of(&taken);
        Some(taken)
    }
}

fn priority_of(command: &Command, client: u64, bytes: usize) -> Priority {
    use command::Request::{DeleteRange, LeaseGrant, LeaseRevoke, Put, Txn};
    match command.request {
        Some(LeaseRevoke(_)) => Priority::Urgent,
        Some(Put(_) | DeleteRange(_) | Txn(_) | LeaseGrant(_)) if client != 0 => {
            Priority::Client { id: client, bytes }
        }
        _ => Priority::None,
    }
}

/// Returns by how much a command may exceed the limits. The leader retries the few commands that
/// report or repair damage at fixed intervals, so it could find the queue full every time.
fn reserve_for(command: &Command) -> Reserve {
    let is_fenced = command.header.as_ref().is_some_and(|header| header.fence_term != 0);
    match &command.request {
        Some(command::Request::LeaseRevoke(_)) if is_fenced => Reserve::Expiry,
        Some(command::Request::LeaseRevoke(_)) => Reserve::Revocation,
        Some(command::Request::Repair(_) | command::Request::StateMachineVersion(_)) => {
            Reserve::Upkeep
        }
        Some(command::Request::Alarm(request)) => match request.action() {
            AlarmAction::Activate if request.alarm() == AlarmType::Corrupt => Reserve::Upkeep,
            AlarmAction::Deactivate => Reserve::Upkeep,
            AlarmAction::Activate | AlarmAction::Get => Reserve::None,
        },
        _ => Reserve::None,
    }
}

fn take_into(
    taken: &mut Vec<QueuedCommand>,
    free_bytes: &mut usize,
    from: &mut TurnQueue<QueuedCommand>,
    pick: Pick,
    commands_max: usize,
) {
    while taken.len() < commands_max {
        let fits = |next: &QueuedCommand| {
            taken.first().is_none_or(|first| next.bytes <= *free_bytes && first.term == next.term)
        };
        let Some(next) = from.pop_if(pick, fits) else { return };
        *free_bytes = free_bytes.saturating_sub(next.bytes);
        taken.push(next);
    }
}

fn bytes_of(commands: &[QueuedCommand]) -> usize {
    commands.iter().map(|queued| queued.bytes).sum()
}

/// Tracks an in-flight batch: releases its uncommitted bytes and its permits, and notifies its
/// waiters if the batch fails.
struct InFlightBatch {
    batcher: Batcher,
    ids: Vec<u64>,
    uncommitted_bytes: Option<usize>,
    permits: Option<Permit>,
}

impl InFlightBatch {
    fn into_callback(self) -> Callback<ClientWriteResult<TypeConfig>> {
        let ticket = Arc::new(Mutex::new(self));
        let at_commit = Arc::clone(&ticket);
        Callback::new(
            move |_| at_commit.lock().committed(),
            move |result| ticket.lock().completed(result),
        )
    }

    fn committed(&mut self) {
        if let Some(bytes) = self.uncommitted_bytes.take() {
            let mut queue = self.batcher.shared.queue.lock();
            queue.batches_uncommitted -= 1;
            queue.bytes_uncommitted -= bytes;
            drop(queue);
            self.batcher.shared.wakeup.notify_one();
        }
    }

    fn completed(&mut self, result: Option<ClientWriteResult<TypeConfig>>) {
        self.committed();
        self.permits = None;
        let error = match result {
            Some(Ok(_)) => return,
            Some(Err(ClientWriteError::ForwardToLeader(forward))) => {
                tracing::debug!(reason = ?forward.reason, "batch rejected: not the leader");
                debug_assert!(matches!(
                    forward.reason,
                    ForwardReason::NotLeader
                        | ForwardReason::LeadershipTransfer
                        | ForwardReason::LeaseExpired
                ));
                ProposeError::NoLeader
            }
            Some(Err(_)) => ProposeError::LeaderChanged,
            None => ProposeError::Stopped,
        };
        for id in &self.ids {
            self.batcher.shared.waiters.fail(*id, error);
        }
    }
}

fn id_of(command: &Command) -> u64 {
    command.header.as_ref().map_or(0, |header| header.id)
}
