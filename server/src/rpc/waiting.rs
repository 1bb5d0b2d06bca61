//! A caller in a queue: if its call ends before its turn, its key goes.
//!
//! Invariant: the key is given up once, also when the call is dropped because its client went away.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};

use proto::status::EtcdError;
use tonic::Status;

use crate::coordination::{OwnClient, QueuePlace};

/// Compat: etcd's locks and elections lose the code of what went wrong inside; the text stays.
/// A stop keeps its code: etcd closes the connection then, which clients see as `Unavailable` too.
pub(crate) fn untyped(error: Status) -> Status {
    if is_stop(&error) { error } else { Status::unknown(error.message()) }
}

fn is_stop(error: &Status) -> bool {
    error.message() == EtcdError::Stopped.message()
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

    /// The turn has come: the key stays.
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
