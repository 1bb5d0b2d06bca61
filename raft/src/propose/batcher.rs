//! Batches pending commands into log entries.
//!
//! A batch is submitted as soon as fewer than `batches_uncommitted_max` batches are uncommitted. A
//! lone command is therefore submitted immediately; under load, all commands that arrived while the
//! disk and the network were busy share one entry. There is no timer and no fixed batch size.
//! Nothing is submitted while this member's log has too many unsynced bytes.
//!
//! Invariants: an admitted command has exactly one outcome: applied, certainly not accepted (its
//! waiter is notified), or unknown. A command is written in the term it is bound to, or not at all.
//! Lease revokes go first, because a full queue must not keep leases alive.
//!
//! Must not know: the contents of commands, except which a full queue must admit.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use openraft::errors::{ClientWriteError, Fatal, ForwardReason};
use openraft::raft::ClientWriteResult;
use parking_lot::Mutex;
use prost::Message as _;
use proto::etcdserverpb::AlarmType;
use proto::etcdserverpb::alarm_request::AlarmAction;
use raft_proto::log::{Batch, Command, command};
use store::Reader;
use tokio::sync::Notify;

use super::admission::{Admission, Permit, Reserve};
use crate::Raft;
use crate::apply::waiters::Waiters;
use crate::config::MemberConfig;
use crate::errors::ProposeError;
use crate::limits::PipelineLimits;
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
    urgent: VecDeque<QueuedCommand>,
    ordinary: VecDeque<QueuedCommand>,
    batches_uncommitted: usize,
    /// The number of live [`BatcherPause`] guards.
    pauses: usize,
}

struct QueuedCommand {
    command: Command,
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
        command: Command,
        term: u64,
    ) -> Result<WakeGuard<'_>, ProposeError> {
        if self.shared.closed.load(Ordering::Acquire) {
            return Err(ProposeError::Stopped);
        }
        let urgent = matches!(command.request, Some(command::Request::LeaseRevoke(_)));
        let bytes = command.encoded_len();
        let permit = self.shared.admission.admit(bytes, reserve_for(&command))?;
        let queued = QueuedCommand { command, term, bytes, permit };
        let mut queue = self.shared.queue.lock();
        if urgent {
            queue.urgent.push_back(queued)
        } else {
            queue.ordinary.push_back(queued)
        }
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
        let left: Vec<QueuedCommand> = queue.take_all();
        drop(queue);
        for queued in left {
            self.shared.waiters.fail(id_of(&queued.command), ProposeError::Stopped);
        }
        self.shared.wakeup.notify_one();
    }

    /// Submits batches to openraft until the batcher closes. Exactly one task runs this function.
    pub(crate) async fn run(self, raft: Raft) {
        while !self.shared.closed.load(Ordering::Acquire) {
            self.shared.log.backlog().wait_until_below(self.shared.unsynced_bytes_max).await;
            let Some(taken) = self.shared.queue.lock().take_batch(&self.shared.limits) else {
                self.shared.wakeup.notified().await;
                continue;
            };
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
        for queued in taken {
            ids.push(id_of(&queued.command));
            commands.push(queued.command);
            match &mut permits {
                Some(all) => all.join(queued.permit),
                None => permits = Some(queued.permit),
            }
        }
        let state_machine_version = self.shared.reader.state_machine_version();
        let batch = Batch { state_machine_version, commands };
        let ticket = InFlightBatch { batcher: self.clone(), ids, uncommitted: true, permits };
        let write = raft.write(EncodedBatch::encode(batch)).with_leader(term);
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
    /// Takes the next batch if one may be submitted, and counts it as uncommitted.
    fn take_batch(&mut self, limits: &PipelineLimits) -> Option<Vec<QueuedCommand>> {
        if self.pauses > 0 || self.batches_uncommitted >= limits.batches_uncommitted_max {
            return None;
        }
        let mut taken = Vec::new();
        let mut free_bytes = limits.batch_bytes_max;
        take_into(&mut taken, &mut free_bytes, &mut self.urgent, limits.urgent_commands_max);
        take_into(&mut taken, &mut free_bytes, &mut self.ordinary, limits.batch_commands_max);
        if taken.is_empty() {
            return None;
        }
        self.batches_uncommitted += 1;
        Some(taken)
    }

    fn take_all(&mut self) -> Vec<QueuedCommand> {
        self.urgent.drain(..).chain(self.ordinary.drain(..)).collect()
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
    from: &mut VecDeque<QueuedCommand>,
    commands_max: usize,
) {
    while taken.len() < commands_max {
        let Some(next) = from.front() else { return };
        let is_full = next.bytes > *free_bytes;
        if taken.first().is_some_and(|first| is_full || first.term != next.term) {
            return;
        }
        *free_bytes = free_bytes.saturating_sub(next.bytes);
        taken.extend(from.pop_front());
    }
}

/// Tracks an in-flight batch: releases its uncommitted slot and its permits, and notifies its
/// waiters if the batch fails.
struct InFlightBatch {
    batcher: Batcher,
    ids: Vec<u64>,
    uncommitted: bool,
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
        if std::mem::take(&mut self.uncommitted) {
            self.batcher.shared.queue.lock().batches_uncommitted -= 1;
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
