//! Linearizable reads, batched so that one leadership confirmation serves all waiting reads.
//!
//! A round serves the reads that are waiting when it starts. Later reads wait for the next round,
//! because a result is valid only for reads that arrived before it was requested (etcd #20418).
//!
//! Must not know: which data is read.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::errors::{LinearizableReadError, RaftError};
use openraft::{LinearizerOption, ReadPolicy};
use parking_lot::Mutex;
use raft_proto::peer;
use store::LogId;
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot};

use super::{Consensus, Core};
use crate::errors::ReadIndexError;
use crate::leadership::Leadership;
use crate::peer::Lane;
use crate::runtime::deliveries::Deliveries;
use crate::runtime::tasks;
use crate::types::to_store;

type Round = Result<Option<LogId>, ReadIndexError>;

/// The queue of reads that are waiting for the next read index round. Clones share the queue.
#[derive(Clone, Default)]
pub(crate) struct ReadIndex {
    shared: Arc<ReadQueue>,
}

#[derive(Default)]
struct ReadQueue {
    waiting: Mutex<Vec<ReadWaiter>>,
    notify: Notify,
}

struct ReadWaiter {
    result_sender: oneshot::Sender<Round>,
    /// The runtime on which the reader waits for the result.
    runtime: Option<Handle>,
    /// Whether the read came from a peer. Such a read is confirmed if this member is the leader and
    /// rejected otherwise; it is never forwarded.
    from_peer: bool,
}

/// A guard that notifies the read index task when it is dropped.
struct NotifyOnDrop(Arc<ReadQueue>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.notify.notify_one();
    }
}

impl ReadIndex {
    /// Joins the next round and returns the log ID that must be applied before a read that starts
    /// now.
    pub(crate) async fn join(&self) -> Round {
        self.wait(false).await
    }

    /// Joins the next read index round on behalf of a peer.
    pub(crate) async fn join_for_peer(&self) -> Round {
        self.wait(true).await
    }

    async fn wait(&self, from_peer: bool) -> Round {
        let (result_sender, receiver) = oneshot::channel();
        let waiting = ReadWaiter { result_sender, runtime: Handle::try_current().ok(), from_peer };
        let is_first = {
            let mut others = self.shared.waiting.lock();
            others.push(waiting);
            others.len() == 1
        };
        if is_first {
            let notify_guard = NotifyOnDrop(Arc::clone(&self.shared));
            // The later reads depend on this notification, so it gets its own task: this future may
            // be part of a stream that is not polled while its client does not read.
            tasks::spawn(async move {
                // Yield so that reads from other runnable tasks can join the same round.
                tokio::task::yield_now().await;
                drop(notify_guard);
            });
        }
        receiver.await.unwrap_or(Err(ReadIndexError::Stopped))
    }

    /// Runs read index rounds one after another while reads are waiting. Runs as a single task.
    pub(crate) async fn run(self, core: Arc<Core>) {
        loop {
            let waiting = std::mem::take(&mut *self.shared.waiting.lock());
            let waiting: Vec<_> =
                waiting.into_iter().filter(|waiting| !waiting.result_sender.is_closed()).collect();
            if waiting.is_empty() {
                tokio::select! {
                    biased;
                    () = core.stopped() => return,
                    () = self.shared.notify.notified() => continue,
                }
            }
            let leadership = core.leadership();
            let (rejected, waiting): (Vec<_>, Vec<_>) =
                waiting.into_iter().partition(|it| it.from_peer && !leadership.is_leader);
            for ReadWaiter { result_sender, .. } in rejected {
                let _gone = result_sender.send(Err(ReadIndexError::LeaderChanged));
            }
            if waiting.is_empty() {
                continue;
            }
            let result = run_round(&core, leadership).await;
            let mut deliveries = Deliveries::default();
            for ReadWaiter { result_sender, runtime, .. } in waiting {
                deliveries.add(runtime, result_sender, result);
            }
            deliveries.send();
        }
    }
}

async fn run_round(core: &Core, leadership: Leadership) -> Round {
    if leadership.is_leader {
        return confirm(core).await;
    }
    let leader = leadership.leader.ok_or(ReadIndexError::NoLeader)?;
    let peer = core.peer(leader, Lane::Heartbeat).ok_or(ReadIndexError::NoLeader)?;
    let request = peer::ReadIndexRequest { header: Some(core.identity.header_to(leader)) };
    let deadline = core.config.timing.lease();
    // A frozen leader never responds, and all later reads wait for this round.
    let is_replaced = |now: &Leadership| now.term > leadership.term && now.leader.is_some();
    let mut changes = core.leadership_changes.clone();
    let response = tokio::select! {
        biased;
        response = tokio::time::timeout(deadline, peer.read_index(request)) => response,
        Ok(_) = changes.wait_for(is_replaced) => return Err(ReadIndexError::LeaderChanged),
    };
    let response = response.map_err(|_| ReadIndexError::TimedOut)?;
    match response.map_err(|_| ReadIndexError::TimedOut)?.result {
        Some(peer::read_index_response::Result::Confirmed(confirmed)) => {
            Ok(confirmed.read_log_id.map(|id| LogId { term: id.term, index: id.index }))
        }
        Some(peer::read_index_response::Result::Refusal(rejection)) => {
            Err(rejection_to_error(&rejection))
        }
        None => Err(ReadIndexError::LeaderChanged),
    }
}

fn rejection_to_error(rejection: &peer::Refusal) -> ReadIndexError {
    match rejection.reason() {
        peer::refusal::Reason::NotLeader => ReadIndexError::LeaderChanged,
        _ => ReadIndexError::TimedOut,
    }
}

impl Consensus {
    /// Returns whether the leader completes a round of heartbeats. Unlike a read, this does not
    /// wait until any entry is applied.
    pub async fn probe_leader(&self) -> bool {
        self.core.read_index.join().await.is_ok()
    }

    /// Returns whether this member is the leader according to its lease, that is, a recent
    /// acknowledgement by a quorum. Sends no message. If true, the local state includes everything
    /// this member committed before the call.
    ///
    /// This is not enough for a linearizable read: the lease relies on the clocks and the election
    /// timeouts of all voters, so a newer leader may exist for a short time.
    pub async fn leads_by_lease(&self) -> bool {
        let core = &self.core;
        let has_lease = || {
            let leadership = core.leadership();
            leadership.is_leader && !core.transfers.may_override_lease(leadership.term)
        };
        if !has_lease() {
            return false;
        }
        let committed = match self.sole_voter_commit() {
            Some(index) => index,
            None => match committed_by_lease(core).await {
                Some(log_id) => log_id.index,
                None => return false,
            },
        };
        // Check the lease again, because it may have expired while waiting for the apply.
        core.wait_applied(committed).await.is_ok() && has_lease()
    }
}

/// Returns the commit position if this member is the leader and its lease is valid.
async fn committed_by_lease(core: &Core) -> Option<LogId> {
    if core.log_disk_hangs.load(Ordering::Relaxed) {
        return None;
    }
    let linearizer = core.raft.get_read_linearizer(ReadPolicy::LeaseRead).await.ok()?;
    Some(to_store(linearizer.read_log_id().log_id()))
}

/// Confirms this member's leadership with a quorum, and returns the commit position from before the
/// confirmation.
async fn confirm(core: &Core) -> Round {
    if core.log_disk_hangs.load(Ordering::Relaxed) {
        // Do not confirm while the disk hangs: a confirmation acts as a heartbeat and would keep
        // the followers from electing a leader that can write.
        return Err(ReadIndexError::TimedOut);
    }
    let fresh = LinearizerOption::new(Some(Duration::ZERO), true);
    let fresh = fresh.with_wait_timeout(core.config.timing.lease());
    match core.raft.get_read_linearizer(fresh).await {
        Ok(linearizer) => Ok(Some(to_store(linearizer.read_log_id().log_id()))),
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => {
            Err(ReadIndexError::LeaderChanged)
        }
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
            Err(ReadIndexError::TimedOut)
        }
        Err(RaftError::Fatal(_)) => Err(ReadIndexError::Stopped),
    }
}
