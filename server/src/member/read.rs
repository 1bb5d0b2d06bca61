//! The read path of a member: ranges and read-only transactions, served from the local state.
//!
//! Invariant: a linearizable read waits for the read index before it is authorized. Must not know:
//! gRPC and HTTP.

use std::sync::atomic::Ordering;

use proto::etcdserverpb::{RangeRequest, TxnRequest};
use proto::spliced;
use raft::ReadIndexError;
use store::auth::Call;
use store::{ReadError, Reader, StorageError, validate};

use super::Member;
use super::auth::Caller;
use super::error::ServeError;
use super::large_reads::ListQueue;

impl Member {
    /// Waits until a local read sees everything that was committed before the call.
    pub(crate) async fn read_index(&self) -> Result<(), ReadIndexError> {
        // The client should try another member at once, and not wait for its deadline. Without a
        // majority that has space, this member is about to catch up.
        let shortage = self.consensus.shortage();
        if shortage.is_paused && !shortage.of_cluster {
            return Err(ReadIndexError::NoLeader);
        }
        let confirmed = self.consensus.read_index().await;
        if let Err(error) = &confirmed {
            let slow = matches!(error, ReadIndexError::TimedOut);
            self.metrics.read_indexes_failed.fetch_add(1, Ordering::Relaxed);
            self.metrics.read_indexes_slow.fetch_add(u64::from(slow), Ordering::Relaxed);
        }
        confirmed
    }

    /// Waits until a read of keys sees every acknowledged write, including those of the cluster's
    /// source.
    pub(crate) async fn linearize(&self) -> Result<(), ServeError> {
        self.read_index().await?;
        if self.follower.is_active() {
            Box::pin(self.follower.catch_up()).await?;
        }
        Ok(())
    }

    /// Rejects a client's read of an incomplete copy. The member's liveness check must still pass.
    pub(crate) fn check_readable(&self, caller: &Caller) -> Result<(), ServeError> {
        if caller.is_member() { Ok(()) } else { Ok(self.follower.check_readable()?) }
    }

    /// Authorizes and executes a range request that has already been validated.
    pub(crate) async fn range(
        &self,
        caller: &Caller,
        request: RangeRequest,
    ) -> Result<spliced::RangeResponse, ServeError> {
        caller.update_record(|record| record.set_keys(&request.key, &request.range_end));
        if !request.serializable {
            self.linearize().await?;
        }
        self.check_readable(caller)?;
        // Order: authorize after the read index, so that permission changes acknowledged before
        // this read apply to it.
        let identity = self.authorize(caller, Call::Range(&request)).await?;
        let response = if let Some(queue) = self.list_queues.for_range(&self.reader, &request) {
            self.read_in_turn(queue, caller, move |reader| reader.range(&request)).await?
        } else {
            self.reader.range(&request)?
        };
        caller.update_record(|record| record.set_response_count(response.count));
        self.check_auth_revision(&identity)?;
        self.check_readable(caller)?;
        Ok(response)
    }

    /// Executes a read-only transaction, if the caller may read all of its keys.
    pub(crate) async fn read_txn(
        &self,
        caller: &Caller,
        request: TxnRequest,
    ) -> Result<spliced::TxnResponse, ServeError> {
        caller.update_record(|record| record.set_txn(&request));
        if !validate::is_serializable(&request) {
            self.linearize().await?;
        }
        self.check_readable(caller)?;
        let identity = self.authorize(caller, Call::Txn(&request)).await?;
        let response = if let Some(queue) = self.list_queues.for_txn(&self.reader, &request) {
            self.read_in_turn(queue, caller, move |reader| reader.read_txn(&request)).await?
        } else {
            self.reader.read_txn(&request)?
        };
        self.check_auth_revision(&identity)?;
        self.check_readable(caller)?;
        Ok(response)
    }

    /// Runs a long read once its queue has a free slot.
    ///
    /// *Cancellation*: a read that has begun continues, and keeps its slot until it ends.
    async fn read_in_turn<T: Send + 'static>(
        &self,
        queue: &ListQueue,
        caller: &Caller,
        read: impl FnOnce(&Reader) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ServeError> {
        let slot = queue.acquire(caller.client()).await;
        let reading = self.read_blocking(move |reader| {
            let _slot = slot;
            read(reader)
        });
        Ok(reading.await?)
    }

    /// Runs a long read on a blocking thread, or in place if there is only one thread.
    pub(crate) async fn read_blocking<T, E>(
        &self,
        read: impl FnOnce(&Reader) -> Result<T, E> + Send + 'static,
    ) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<StorageError> + Send + 'static,
    {
        if self.single_threaded {
            raft::tasks::ThreadStep::Blocking.wait_for_turn().await;
            return read(&self.reader);
        }
        let reader = self.reader.clone();
        match tokio::task::spawn_blocking(move || read(&reader)).await {
            Ok(response) => response,
            Err(error) => {
                Err(StorageError::Engine(format!("a read did not complete: {error}")).into())
            }
        }
    }
}
