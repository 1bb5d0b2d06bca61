//! A caller that waits in a lock or election queue. If its call ends before its turn comes, its key
//! is deleted.
//!
//! Invariant: the key is deleted once, even when the call is dropped because the client
//! disconnected.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use proto::status::EtcdError;
use tonic::Status;

use super::coordination::{EnqueueOutcome, OwnClient, QueuePlace};

/// Changes the code of an error to UNKNOWN. Compat: etcd's lock and election services lose the code
/// of an internal error and keep only its message. The "server stopped" error keeps its code,
/// because etcd then closes the connection, which clients also see as `Unavailable`.
pub(crate) fn with_unknown_code(error: Status) -> Status {
    if is_stop(&error) { error } else { Status::unknown(error.message()) }
}

fn is_stop(error: &Status) -> bool {
    error.message() == EtcdError::Stopped.message()
}

/// Adds the caller's key to a lock or election queue.
///
/// *Cancellation*: the write still completes, and the key is then deleted unless it is first in the
/// queue.
pub(crate) async fn enqueue(
    client: &OwnClient,
    prefix: &[u8],
    lease: i64,
    value: Bytes,
) -> Result<EnqueueOutcome, Status> {
    let (client, prefix) = (client.clone(), prefix.to_vec());
    let taking = tokio::spawn(async move {
        let taken = QueuePlace::enqueue(&client, &prefix, lease, value).await?;
        let guard = (!taken.is_first()).then(|| QueueGuard::new(client, taken.place.clone()));
        Ok::<_, Status>((taken, guard))
    });
    let (taken, guard) = taking.await.map_err(|error| Status::internal(error.to_string()))??;
    if let Some(guard) = guard {
        guard.keep_key();
    }
    Ok(taken)
}

/// A guard for a caller that waits in a lock or election queue. Dropping it deletes the caller's
/// key.
pub(crate) struct QueueGuard {
    pub(crate) client: OwnClient,
    pub(crate) place: QueuePlace,
    deletes_key: AtomicBool,
}

impl QueueGuard {
    pub(crate) fn new(client: OwnClient, place: QueuePlace) -> Self {
        Self { client, place, deletes_key: AtomicBool::new(true) }
    }

    /// Waits for a future, but fails early if the member stops or loses a leader that the caller
    /// requires.
    pub(crate) async fn until<T>(
        &self,
        future: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let mut end = self.client.end();
        let result = tokio::select! {
            biased;
            end = end.wait() => Err(end),
            done = future => done,
        };
        // Order: delete the key before responding. Afterwards the member may have stopped, and the
        // client may have taken over the same key through another member.
        if result.as_ref().is_err_and(is_stop) {
            leave(&self.client, &self.place).await;
            self.deletes_key.store(false, Ordering::Relaxed);
        }
        result
    }

    /// Disarms the guard and keeps the key, because the caller's turn has come or the caller takes
    /// responsibility for the key.
    pub(crate) fn keep_key(self) {
        self.deletes_key.store(false, Ordering::Relaxed);
    }
}

impl Drop for QueueGuard {
    fn drop(&mut self) {
        if !*self.deletes_key.get_mut() {
            return;
        }
        let (client, place) = (self.client.clone(), self.place.clone());
        tokio::spawn(async move { leave(&client, &place).await });
    }
}

/// Deletes the caller's key. If that fails, the key expires with its lease.
async fn leave(client: &OwnClient, place: &QueuePlace) {
    if let Err(error) = place.leave(client).await {
        tracing::debug!(%error, "failed to delete a lock or election key");
    }
}
