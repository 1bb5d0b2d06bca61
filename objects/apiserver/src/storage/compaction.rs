//! Compaction by the API servers: every so often one of them forgets old history.
//!
//! Invariants: the record is kube-apiserver's own (`compact_rev_key`, outside the prefix; its
//! version counts the rounds), so that ours and theirs take turns on one store; a revision is kept
//! for at least one interval after it was the newest.
//!
//! Must not know: the cache.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::{Revision, Storage, StorageError};

/// The key of the record, as kube-apiserver names it. Not under the prefix.
pub(super) const RECORD_KEY: &str = "compact_rev_key";

/// What one API server knows of the rounds of compaction.
///
/// *Source*: the storage layer of Kubernetes: the server that raises the record's version compacts
/// to the revision it saw in the previous round; the others learn the new round.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct CompactionRound {
    /// The record's version: how many rounds there were.
    pub number: i64,
    /// The store's revision at that round: what the next round compacts to.
    pub revision: Revision,
    /// How far history is known to be gone.
    pub compacted: Revision,
}

/// Takes part in the rounds until it is dropped.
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
                match round(&*storage, known).await {
                    Ok(now) => known = now,
                    Err(error) => tracing::warn!(%error, "a round of compaction failed"),
                }
                sender.send_if_modified(|seen| {
                    std::mem::replace(seen, known.compacted) != known.compacted
                });
            }
        });
        Compactor { task, compacted }
    }

    /// How far history is gone, as far as this server knows.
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

async fn round(
    storage: &dyn Storage,
    known: CompactionRound,
) -> Result<CompactionRound, StorageError> {
    // After a restore, the known revisions may lie in the store's future.
    let is_restored = storage.current_revision().await? < known.revision;
    let known = if is_restored { CompactionRound::default() } else { known };
    let now = storage.compaction_round(known).await?;
    // The record says `compacted`; the one that raised it has to keep that promise.
    let ours = now.number == known.number + 1 && now.compacted == known.revision;
    if ours && now.compacted != Revision::NONE {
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
    async fn servers_that_take_turns_forget_what_is_older_than_their_rounds() {
        let storage = MemoryStorage::new();
        let interval = Duration::from_millis(20);
        let start = || Compactor::start(Arc::new(storage.clone()), interval);
        let servers = [start(), start()];
        storage.create("/a/x", "1".into(), None).await.expect("memory");
        let old = storage.current_revision().await.expect("memory");
        for server in &servers {
            // Both learn of it, whichever compacted.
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
    async fn rounds_begin_again_after_a_restore() {
        let lost = CompactionRound { number: 9, revision: Revision(900), compacted: Revision(800) };
        let now = round(&MemoryStorage::new(), lost).await.expect("memory");
        assert_eq!(now.compacted, Revision::NONE);
    }
}
