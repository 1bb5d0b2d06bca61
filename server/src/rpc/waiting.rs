//! A caller in a queue: if its call ends before its turn, its key goes.
//!
//! Invariant: the key is given up once, also when the call is dropped because its client went away.

use std::future::Future;

use tonic::Status;

use crate::coordination::{OwnClient, QueuePlace};

/// Compat: etcd's locks and elections lose the code of what went wrong inside; the text stays.
pub(crate) fn untyped(error: Status) -> Status {
    Status::unknown(error.message())
}

/// See the module's page.
pub(crate) struct WaitingCalls {
    pub(crate) client: OwnClient,
    pub(crate) place: QueuePlace,
    leaves: bool,
}

impl WaitingCalls {
    pub(crate) fn new(client: OwnClient, place: QueuePlace) -> Self {
        Self { client, place, leaves: true }
    }

    /// Waits, but no longer than the member serves.
    pub(crate) async fn until<T>(
        &self,
        what: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let mut end = self.client.end();
        tokio::select! {
            biased;
            end = end.reached() => Err(end),
            done = what => done,
        }
    }

    /// The turn has come: the key stays.
    pub(crate) fn done(mut self) {
        self.leaves = false;
    }
}

impl Drop for WaitingCalls {
    fn drop(&mut self) {
        if !self.leaves {
            return;
        }
        let (client, place) = (self.client.clone(), self.place.clone());
        tokio::spawn(async move {
            // The client is gone; if this fails, the key expires with its lease.
            if let Err(error) = place.leave(&client).await {
                tracing::debug!(%error, "failed to delete a lock or election key");
            }
        });
    }
}
