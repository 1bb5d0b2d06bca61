//! A caller in a queue: if its call ends before its turn, its key goes.
//!
//! Invariant: the key is given up once, also when the call is dropped because its client went away.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use proto::status::EtcdError;
use tonic::Status;

use super::coordination::{EnqueueOutcome, OwnClient, QueuePlace};

/// Compat: etcd's locks and elections lose the code of what went wrong inside; the text stays.
/// A stop keeps its code: etcd closes the connection then, which clients see as `Unavailable` too.
pub(crate) fn untyped(error: Status) -> Status {
    if is_stop(&error) { error } else { Status::unknown(error.message()) }
}

fn is_stop(error: &Status) -> bool {
    error.message() == EtcdError::Stopped.message()
}

/// Takes a place in a queue.
///
/// *Cancellation*: the write goes on, and a place behind others is then given up.
pub(crate) async fn take_place(
    client: &OwnClient,
    prefix: &[u8],
    lease: i64,
    value: Bytes,
) -> Result<EnqueueOutcome, Status> {
    let (client, prefix) = (client.clone(), prefix.to_vec());
    let taking = tokio::spawn(async move {
        let taken = QueuePlace::take(&client, &prefix, lease, value).await?;
        let guard = (!taken.is_first()).then(|| WaitingCalls::new(client, taken.place.clone()));
        Ok::<_, Status>((taken, guard))
    });
    let (taken, guard) = taking.await.map_err(|error| Status::internal(error.to_string()))??;
    if let Some(guard) = guard {
        guard.done();
    }
    Ok(taken)
}

/// See the module's page.
pub(crate) struct WaitingCalls {
    pub(crate) client: OwnClient,
    pub(crate) place: QueuePlace,
    leaves: AtomicBool,
}

impl WaitingCalls {
    pub(crate) fn new(client: OwnClient, place: QueuePlace) -> Self {
        Self { client, place, leaves: AtomicBool::new(true) }
    }

    /// Waits, but no longer than the member serves.
    pub(crate) async fn until<T>(
        &self,
        what: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let mut end = self.client.end();
        let result = tokio::select! {
            biased;
            end = end.reached() => Err(end),
            done = what => done,
        };
        // Order: the key goes before the response. Afterwards the member may be gone, and the
        // client may have taken over the same key through another member.
        if result.as_ref().is_err_and(is_stop) {
            leave(&self.client, &self.place).await;
            self.leaves.store(false, Ordering::Relaxed);
        }
        result
    }

    /// Keeps the key, because the turn has come or the caller takes over.
    pub(crate) fn done(self) {
        self.leaves.store(false, Ordering::Relaxed);
    }
}

impl Drop for WaitingCalls {
    fn drop(&mut self) {
        if !*self.leaves.get_mut() {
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
