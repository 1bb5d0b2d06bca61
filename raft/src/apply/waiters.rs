//! The table of pending proposals, shared by proposers and the apply task.
//!
//! A command's response is built on the member that proposed it: that member finds the request ID
//! in the batch it applies, and only then builds the response's key-value pairs. A leader that
//! accepted a forwarded command only learns its log position.
//!
//! A command is bound to the term in which it was submitted, and no entry of another term carries
//! it. Terms never decrease along the log. So once an entry of a later term is applied, a command
//! that has not appeared never will, and may be proposed again under a new request ID.
//!
//! Invariants: a request ID gets at most one response, and is removed when its waiter is dropped; a
//! command is never reported as lost if a snapshot may have covered it. Must not know: openraft,
//! how a command reached the log.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::Arc;

use parking_lot::Mutex;
use raft_proto::log::Batch;
use store::{LogId, Outcome};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::errors::ProposeError;
use crate::runtime::deliveries::Deliveries;

/// The result of a command proposed on this member.
pub(crate) type ProposalResult = Result<Outcome, ProposeError>;

/// The result of a command that a peer forwarded to this member: the log ID at which it was
/// applied.
pub(crate) type Receipt = Result<LogId, ProposeError>;

struct Waiter {
    /// The only term whose entries may carry the command. `None` once a snapshot has been installed
    /// that may contain the command.
    term: Option<u64>,
    reply: ReplySender,
}

enum ReplySender {
    /// The reply channel of a local proposer, with the runtime that the proposer waits on, if any.
    Local(Option<Handle>, oneshot::Sender<ProposalResult>),
    Forwarded(oneshot::Sender<Receipt>),
}

impl ReplySender {
    /// Sends `error` to the waiter instead of a result.
    fn fail(self, error: ProposeError) {
        match self {
            Self::Local(_, sender) => drop(sender.send(Err(error))),
            Self::Forwarded(sender) => drop(sender.send(Err(error))),
        }
    }
}

/// A cheap hasher for request IDs, which are already unique and need no strong hash.
#[derive(Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, id: u64) {
        // The hash map uses the top bits as tags, so spread the counter across all bits.
        self.0 = id.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
}

#[derive(Default)]
struct Table {
    waiters: HashMap<u64, Waiter, BuildHasherDefault<IdHasher>>,
    /// The term of the newest applied entry.
    applied_term: u64,
}

/// The table of pending proposals, by request ID. Clones share the table.
#[derive(Clone, Default)]
pub(crate) struct Waiters {
    table: Arc<Mutex<Table>>,
}

/// A registered waiter. Dropping it removes the request ID from the table.
pub(crate) struct WaitGuard<T> {
    id: u64,
    waiters: Waiters,
    pub(crate) receiver: oneshot::Receiver<T>,
}

impl<T> Drop for WaitGuard<T> {
    fn drop(&mut self) {
        self.waiters.table.lock().waiters.remove(&self.id);
    }
}

impl Waiters {
    /// Registers a waiter for the result of a command proposed on this member. The command may only
    /// be written in `term`.
    pub(crate) fn wait_local(&self, id: u64, term: u64) -> WaitGuard<ProposalResult> {
        let (sender, receiver) = oneshot::channel();
        self.wait(id, term, ReplySender::Local(Handle::try_current().ok(), sender));
        WaitGuard { id, waiters: self.clone(), receiver }
    }

    /// Registers a waiter for a command forwarded by a peer, which completes when the command is
    /// applied. The command may only be written in `term`.
    pub(crate) fn wait_forwarded(&self, id: u64, term: u64) -> WaitGuard<Receipt> {
        let (sender, receiver) = oneshot::channel();
        self.wait(id, term, ReplySender::Forwarded(sender));
        WaitGuard { id, waiters: self.clone(), receiver }
    }

    fn wait(&self, id: u64, term: u64, reply: ReplySender) {
        let mut table = self.table.lock();
        if term < table.applied_term {
            drop(table);
            return reply.fail(ProposeError::NoLeader);
        }
        table.waiters.insert(id, Waiter { term: Some(term), reply });
    }

    /// Fails the waiter for `id`.
    pub(crate) fn fail(&self, id: u64, error: ProposeError) {
        let waiter = self.table.lock().waiters.remove(&id);
        if let Some(waiter) = waiter {
            waiter.reply.fail(error);
        }
    }

    /// Called before an entry of `term` is applied: fails the waiters of earlier terms, whose
    /// commands were certainly not accepted.
    pub(crate) fn start_term(&self, term: u64) {
        let mut table = self.table.lock();
        table.applied_term = term;
        let overruled = |_: &u64, waiter: &mut Waiter| waiter.term.is_some_and(|at| at < term);
        let lost: Vec<_> = table.waiters.extract_if(overruled).collect();
        drop(table);
        for (_, waiter) in lost {
            waiter.reply.fail(ProposeError::NoLeader);
        }
    }

    /// Records that a snapshot whose last entry has `term` replaced the state. The snapshot may or
    /// may not contain the pending commands.
    pub(crate) fn on_snapshot_installed(&self, term: u64) {
        let mut table = self.table.lock();
        table.applied_term = term;
        for waiter in table.waiters.values_mut() {
            waiter.term = None;
        }
    }

    /// Removes and returns the waiters for the commands of `batch`.
    pub(crate) fn claim(&self, batch: &Batch) -> BatchWaiters {
        let mut claims = BatchWaiters::default();
        let mut table = self.table.lock();
        if table.waiters.is_empty() {
            return claims;
        }
        claims.local.reserve(batch.commands.len().min(table.waiters.len()));
        for (position, command) in batch.commands.iter().enumerate() {
            let id = command.header.as_ref().map_or(0, |header| header.id);
            match table.waiters.remove(&id).map(|waiter| waiter.reply) {
                Some(ReplySender::Local(runtime, sender)) => {
                    claims.local.push((position, runtime, sender));
                }
                Some(ReplySender::Forwarded(sender)) => claims.forwarded.push(sender),
                None => {}
            }
        }
        claims
    }
}

/// The waiters for the commands of one batch.
#[derive(Default)]
pub(crate) struct BatchWaiters {
    local: Vec<(usize, Option<Handle>, oneshot::Sender<ProposalResult>)>,
    forwarded: Vec<oneshot::Sender<Receipt>>,
}

impl BatchWaiters {
    /// Returns whether a local proposer is waiting, so that full responses must be built.
    pub(crate) fn needs_responses(&self) -> bool {
        !self.local.is_empty()
    }

    /// Sends the results to all waiters. `outcomes` has one entry for each command of the batch.
    pub(crate) fn respond(self, log_id: LogId, outcomes: Vec<Outcome>) {
        for sender in self.forwarded {
            let _gave_up = sender.send(Ok(log_id));
        }
        if self.local.is_empty() {
            return;
        }
        let mut wanted = self.local.into_iter().peekable();
        let mut deliveries = Deliveries::default();
        for (position, outcome) in outcomes.into_iter().enumerate() {
            if let Some((_, runtime, sender)) = wanted.next_if(|wanted| wanted.0 == position) {
                deliveries.add(runtime, sender, Ok(outcome));
            }
        }
        deliveries.send();
    }
}

#[cfg(test)]
mod tests {
    use raft_proto::log::{Command, CommandHeader};

    use super::*;

    fn batch(ids: &[u64]) -> Batch {
        let command = |id: &u64| Command {
            header: Some(CommandHeader { id: *id, ..Default::default() }),
            ..Default::default()
        };
        Batch { commands: ids.iter().map(command).collect(), ..Default::default() }
    }

    #[test]
    fn dropped_waiter_is_removed_from_the_table() {
        let waiters = Waiters::default();
        drop(waiters.wait_local(7, 1));
        assert!(!waiters.claim(&batch(&[7])).needs_responses());
    }

    #[test]
    fn failed_waiter_receives_only_the_first_error() {
        let waiters = Waiters::default();
        let mut waiting = waiters.wait_local(7, 1);
        waiters.fail(7, ProposeError::NoLeader);
        waiters.fail(7, ProposeError::TimedOut);
        assert!(matches!(waiting.receiver.try_recv(), Ok(Err(ProposeError::NoLeader))));
    }

    #[test]
    fn forwarded_command_gets_its_log_id_without_a_full_response() {
        let waiters = Waiters::default();
        let mut waiting = waiters.wait_forwarded(9, 1);
        let claims = waiters.claim(&batch(&[8, 9]));
        assert!(!claims.needs_responses());
        claims.respond(LogId { term: 1, index: 5 }, Vec::new());
        assert_eq!(waiting.receiver.try_recv(), Ok(Ok(LogId { term: 1, index: 5 })));
    }

    #[test]
    fn pending_command_fails_only_when_a_later_term_starts() {
        let waiters = Waiters::default();
        let mut waiting = waiters.wait_local(7, 2);
        waiters.start_term(2);
        assert!(waiting.receiver.try_recv().is_err(), "its own term has entries to come");
        waiters.start_term(3);
        assert!(matches!(waiting.receiver.try_recv(), Ok(Err(ProposeError::NoLeader))));
        let mut late = waiters.wait_forwarded(8, 2);
        assert_eq!(late.receiver.try_recv(), Ok(Err(ProposeError::NoLeader)));
        let mut next = waiters.wait_local(9, 3);
        assert!(next.receiver.try_recv().is_err());
    }

    #[test]
    fn command_that_a_snapshot_may_contain_is_not_reported_as_lost() {
        let waiters = Waiters::default();
        let mut waiting = waiters.wait_local(7, 2);
        waiters.on_snapshot_installed(2);
        waiters.start_term(3);
        assert!(waiting.receiver.try_recv().is_err());
        assert!(waiters.claim(&batch(&[7])).needs_responses(), "the command may still be applied");
    }
}
