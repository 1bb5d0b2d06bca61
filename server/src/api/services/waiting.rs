//! A caller that waits in a lock or election queue. If its call ends before its turn comes, its key
//! is deleted, also when the call is dropped because the client disconnected.
//!
//! Invariant: that deletion is only a courtesy to the other waiters. No lock gets a second holder
//! if it is late or lost.

use bytes::Bytes;
use proto::etcdserverpb::ResponseHeader;
use proto::status::EtcdError;
use tonic::Status;

use super::coordination::{EnqueueOutcome, OwnClient, QueuePlace, prefix_of};
use super::status::status;

/// The maximum number of attempts to take over a key that other calls write at the same time.
const ENQUEUE_ATTEMPTS_MAX: usize = 5;
/// The attempts that yield to another write of the key, which may come from a later call. Many
/// simultaneous calls with one lease would otherwise keep failing each other.
const YIELDING_ATTEMPTS: usize = 2;

/// A position at the head of a queue.
pub(crate) struct Acquired {
    pub(crate) place: QueuePlace,
    /// The response header of the transaction that joined the queue.
    pub(crate) enqueued: ResponseHeader,
    /// The response header of the request that found the position at the head.
    pub(crate) confirmed: ResponseHeader,
}

/// Joins the queue of a lock or election, and waits for the caller's turn. Returns `None` if the
/// caller's key was deleted meanwhile.
///
/// *Cancellation*: see [`enqueue`].
pub(crate) async fn acquire(
    client: OwnClient,
    name: &[u8],
    lease: i64,
    value: Option<Bytes>,
) -> Result<Option<Acquired>, Status> {
    let mut guard = enqueue(&client, name, lease, value).await?;
    let enqueued = guard.taken.header;
    let confirmed = if guard.is_waiting { guard.wait().await? } else { Some(enqueued) };
    Ok(confirmed.map(|confirmed| Acquired {
        place: guard.taken.place.clone(),
        enqueued,
        confirmed,
    }))
}

/// Adds the key for `lease` to a queue, or takes over the key if that lease is already queued.
/// Without a `value`, an existing key keeps its value.
///
/// *Cancellation*: a write that was sent completes on its own task. If it has written the key, the
/// key is then abandoned. No further write begins, because it could take the key of a repeated
/// call.
async fn enqueue(
    client: &OwnClient,
    name: &[u8],
    lease: i64,
    value: Option<Bytes>,
) -> Result<QueueGuard, Status> {
    for attempt in 0..ENQUEUE_ATTEMPTS_MAX {
        let client = client.clone();
        let prefix = prefix_of(name);
        let initial = value.clone().unwrap_or_default();
        let creating = run_to_end(async move {
            let (taken, before) =
                QueuePlace::create_or_find(&client, &prefix, lease, initial).await?;
            let is_waiting = before.is_none() && !taken.is_first();
            Ok((QueueGuard { client, prefix, taken, is_waiting }, before))
        });
        let (mut guard, before) = creating.await?;
        let Some(before) = before else { return Ok(guard) };
        let value = value.clone().unwrap_or_else(|| before.value.clone());
        // Compat: the holder's repeated call creates no revision.
        if guard.taken.is_first() && value == before.value {
            return Ok(guard);
        }
        let taking_over = run_to_end(async move {
            let yields = attempt < YIELDING_ATTEMPTS;
            let Some(taken) = guard.taken.take_over(&guard.client, lease, value, yields).await?
            else {
                return Ok(None);
            };
            guard.is_waiting = !taken.is_first();
            guard.taken = taken;
            Ok(Some(guard))
        });
        if let Some(guard) = taking_over.await? {
            return Ok(guard);
        }
    }
    Err(status(EtcdError::Timeout))
}

async fn run_to_end<T: Send + 'static>(
    work: impl Future<Output = Result<T, Status>> + Send + 'static,
) -> Result<T, Status> {
    raft::tasks::spawn(work).await.map_err(|error| Status::internal(error.to_string()))?
}

/// Changes the code of an error to UNKNOWN. Compat: etcd's lock and election services lose the code
/// of an internal error and keep only its message. The "server stopped" error keeps its code,
/// because etcd then closes the connection, which clients also see as `Unavailable`.
pub(crate) fn with_unknown_code(error: Status) -> Status {
    if is_stop(&error) { error } else { Status::unknown(error.message()) }
}

fn is_stop(error: &Status) -> bool {
    error.message() == EtcdError::Stopped.message()
}

/// Replaces an error that tells the client that its write was not accepted. The key of a waiting
/// call has been written.
fn as_unknown_outcome(error: Status) -> Status {
    match EtcdError::from_message(error.message()) {
        Some(EtcdError::NoLeader) => status(EtcdError::TimeoutDueToLeaderFail),
        _ => error,
    }
}

/// A caller's key in a lock or election queue. Dropping the guard while the caller waits abandons
/// the key.
struct QueueGuard {
    client: OwnClient,
    prefix: Vec<u8>,
    taken: EnqueueOutcome,
    is_waiting: bool,
}

impl QueueGuard {
    /// Waits for the caller's turn, but fails early if the member stops or loses a leader that the
    /// caller requires.
    async fn wait(&mut self) -> Result<Option<ResponseHeader>, Status> {
        let mut end = self.client.end();
        let result = tokio::select! {
            biased;
            end = end.wait() => Err(end),
            turn = self.taken.place.wait_for_turn(&self.client, &self.prefix) => turn,
        };
        match &result {
            Ok(_) => self.is_waiting = false,
            // Order: delete the key before responding. Afterwards the member may have stopped.
            Err(error) if is_stop(error) => {
                abandon(&self.client, &self.prefix, &self.taken).await;
                self.is_waiting = false;
            }
            Err(_) => {}
        }
        result.map_err(as_unknown_outcome)
    }
}

impl Drop for QueueGuard {
    fn drop(&mut self) {
        if !self.is_waiting {
            return;
        }
        let client = self.client.clone();
        let prefix = std::mem::take(&mut self.prefix);
        let taken = self.taken.clone();
        raft::tasks::spawn(async move { abandon(&client, &prefix, &taken).await });
    }
}

/// Deletes the key of a waiting caller. If that fails, the key expires with its lease.
async fn abandon(client: &OwnClient, prefix: &[u8], taken: &EnqueueOutcome) {
    if let Err(error) = taken.abandon(client, prefix).await {
        tracing::debug!(%error, "failed to delete a lock or election key");
    }
}
