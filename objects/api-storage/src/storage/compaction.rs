//! Periodic compaction: in each round, one of the API servers discards the store's old history.
//!
//! Invariants: the servers coordinate through kube-apiserver's own record (`compact_rev_key`,
//! outside the prefix; its version counts the rounds), so Engram and kube-apiserver can take turns
//! on one store. A revision is kept for at least one interval after it was the newest.
//!
//! Must not know: the cache.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::{Revision, Storage, StorageError};

/// The key of the compaction record, as kube-apiserver names it. It is outside the storage prefix.
pub(super) const RECORD_KEY: &str = "compact_rev_key";

/// The last compaction round that an API server knows of.
///
/// *Source*: the storage layer of Kubernetes: the server that increments the record's version
/// compacts to the revision it saw in the previous round; the other servers learn the new round.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct CompactionRound {
    /// The version of the compaction record, which is the number of rounds so far.
    pub number: i64,
    /// The store's revision at that round. The next round compacts to this revision.
    pub revision: Revision,
    /// The revision up to which history is known to be compacted.
    pub compacted: Revision,
}

/// A background task that takes part in the compaction rounds until it is dropped.
#[derive(Debug)]
pub struct Compactor {
    task: tokio::task::JoinHandle<()>,
    compacted: watch::Receiver<Revision>,
}

impl Compactor {
    /// Starts a round every `interval`; kube-apiserver's default is five minutes.
    #[must_use]
    pub fn start(storage: Arc<dyn Storage>, interval: Duration) -> Self {
        let (sender, compacted) = watch::channel(Revision::NONE);
        let task = tokio::spawn(async move {
            let mut known = CompactionRound::default();
            loop {
                tokio::time::sleep(interval).await;
                match run_round(&*storage, known).await {
                    Ok(now) => known = now,
                    Err(error) => tracing::warn!(%error, "failed to compact the store"),
                }
                sender.send_if_modified(|seen| {
                    std::mem::replace(seen, known.compacted) != known.compacted
                });
            }
        });
        Compactor { task, compacted }
    }

    /// Returns a receiver of the latest compacted revision that this server knows of.
    #[must_use]
    pub fn compacted(&self) -> watch::Receiver<Revision> {
        self.compacted.clone()
    }
}

impl Drop for Compactor {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run_round(
    storage: &dyn Storage,
    known: CompactionRound,
) -> Result<CompactionRound, StorageError> {
    // After a restore, the known revisions may lie in the store's future.
    let is_restored = storage.current_revision().await? < known.revision;
    let known = if is_restored { CompactionRound::default() } else { known };
    let now = storage.compaction_round(known).await?;
    // The server that updated the record must compact to the revision that it recorded.
    let won_round = now.number == known.number + 1 && now.compacted == known.revision;
    if won_round && now.compacted != Revision::NONE {
        match storage.compact(now.compacted).await {
            Ok(()) | Err(StorageError::Compacted { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::{MemoryStorage, PageRequest};

    #[tokio::test]
    async fn two_servers_compact_old_history_and_both_learn_the_revision() {
        let storage = MemoryStorage::new();
        let interval = Duration::from_millis(20);
        let start = || Compactor::start(Arc::new(storage.clone()), interval);
        let servers = [start(), start()];
        storage.create("/a/x", "1".into(), None).await.expect("memory");
        let old = storage.current_revision().await.expect("memory");
        for server in &servers {
            // Both servers learn of the compaction, whichever of them ran it.
            let mut compacted = server.compacted();
            let notified = compacted.wait_for(|compacted| *compacted > old);
            let notified = tokio::time::timeout(Duration::from_secs(10), notified).await;
            assert!(notified.is_ok_and(|notified| notified.is_ok()));
        }
        let page = PageRequest { prefix: "/a/", start: None, limit: 0, revision: old };
        let gone = storage.page(page).await;
        assert!(matches!(gone, Err(StorageError::Compacted { .. })), "{gone:?}");
        let now = storage.page(PageRequest { revision: Revision::NONE, ..page }).await;
        assert_eq!(now.map(|page| page.items.len()), Ok(1));
    }

    #[tokio::test]
    async fn compaction_rounds_restart_after_a_restore() {
        let lost = CompactionRound { number: 9, revision: Revision(900), compacted: Revision(800) };
        let now = run_round(&MemoryStorage::new(), lost).await.expect("memory");
        assert_eq!(now.compacted, Revision::NONE);
    }
}
