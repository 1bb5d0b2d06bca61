//! A storage with fault injection, for this crate's tests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use super::{
    CompactionRound, KeyGuard, KeyState, MemoryStorage, PageRequest, PageResponse, Revision,
    Storage, StorageError, StorageWatch, WatchFrom, WriteCertainty, WriteOutcome,
};

/// The actual outcome of a write whose response is lost.
#[derive(Debug, Clone, Copy)]
pub enum LostWrite {
    /// The write is applied.
    Done,
    /// The write is not applied.
    NotDone,
    /// The write is applied, but fails as the write that crosses etcd's quota does.
    DoneOverQuota,
}

/// The channel on which a paused write hands over the means to resume it.
type PausedWrite = oneshot::Sender<oneshot::Sender<()>>;

/// An in-memory storage that can cut, reject and delay watches, and report writes as having an
/// unknown outcome.
#[derive(Debug)]
pub struct Breakable {
    pub(crate) memory: MemoryStorage,
    /// A counter that is incremented to cut all open watches.
    cut: watch::Sender<u64>,
    /// While set, no watch can be opened.
    reject: watch::Sender<bool>,
    /// The key prefixes whose newest state cannot be listed.
    unlistable: Mutex<&'static [&'static str]>,
    /// While set, open watches deliver nothing.
    hold: watch::Sender<bool>,
    /// While set, new watches do not report their progress.
    silent: AtomicBool,
    /// The fault for the next write; later writes work normally.
    lose: Mutex<Option<LostWrite>>,
    /// The number of writes after which the store rejects all writes as overloaded.
    writes_left: AtomicUsize,
    /// While set, neither a key nor the current revision can be read.
    unreadable: AtomicBool,
    /// The key prefix of the next write to pause.
    pause: Mutex<Option<(String, PausedWrite)>>,
}

impl Breakable {
    /// Creates an empty storage that works normally.
    pub fn new() -> Arc<Self> {
        Arc::new(Breakable {
            memory: MemoryStorage::new(),
            cut: watch::Sender::new(0),
            reject: watch::Sender::new(false),
            unlistable: Mutex::default(),
            hold: watch::Sender::new(false),
            silent: AtomicBool::new(false),
            lose: Mutex::new(None),
            writes_left: AtomicUsize::new(usize::MAX),
            unreadable: AtomicBool::new(false),
            pause: Mutex::new(None),
        })
    }

    /// Ends all open watches.
    pub fn cut(&self) {
        self.cut.send_modify(|count| *count += 1);
    }

    /// Sets whether new watches are rejected.
    pub fn reject_watches(&self, reject: bool) {
        self.reject.send_replace(reject);
    }

    /// Sets the key prefixes whose newest state cannot be listed.
    pub fn reject_lists(&self, prefixes: &'static [&'static str]) {
        *self.unlistable.lock() = prefixes;
    }

    /// Sets whether reads of a key and of the current revision are rejected.
    pub fn reject_reads(&self, reject: bool) {
        self.unreadable.store(reject, Ordering::Relaxed);
    }

    /// Accepts `count` more writes, and rejects later writes as an overloaded store does.
    pub fn reject_writes_after(&self, count: usize) {
        self.writes_left.store(count, Ordering::Relaxed);
    }

    /// Returns the same data without any fault, as another server sees it.
    pub fn without_faults(&self) -> Arc<MemoryStorage> {
        Arc::new(self.memory.clone())
    }

    /// Sets whether open watches hold back their events.
    pub fn hold(&self, hold: bool) {
        self.hold.send_replace(hold);
    }

    /// Stops new watches from reporting their progress.
    pub fn silence(&self) {
        self.silent.store(true, Ordering::Relaxed);
    }

    /// Makes the next write fail with an unknown outcome.
    pub fn lose_next_response(&self, lost: LostWrite) {
        *self.lose.lock() = Some(lost);
    }

    /// Runs `request`, and holds back its first write under `prefix` while `meanwhile` runs.
    ///
    /// # Panics
    /// If the request ends without such a write.
    pub async fn interrupt<T>(
        &self,
        prefix: &str,
        request: impl Future<Output = T>,
        meanwhile: impl Future<Output = ()>,
    ) -> T {
        let (sender, paused) = oneshot::channel();
        *self.pause.lock() = Some((prefix.to_owned(), sender));
        let mut request = Box::pin(request);
        let resume = tokio::select! {
            _ = &mut request => panic!("the request wrote nothing under {prefix}"),
            resume = paused => resume,
        };
        Box::pin(meanwhile).await;
        drop(resume);
        request.await
    }

    fn check_read(&self) -> Result<(), StorageError> {
        if self.unreadable.load(Ordering::Relaxed) {
            return Err(StorageError::unavailable("refused on purpose"));
        }
        Ok(())
    }

    /// Runs a write, injecting the pending fault if there is one.
    async fn write(
        &self,
        key: &str,
        write: impl Future<Output = Result<WriteOutcome, StorageError>> + Send,
    ) -> Result<WriteOutcome, StorageError> {
        // Yield so that other tasks run, as they do while a real store writes.
        tokio::task::yield_now().await;
        let pause = self.pause.lock().take_if(|(prefix, _)| key.starts_with(prefix.as_str()));
        if let Some((_, paused)) = pause {
            let (resume, resumed) = oneshot::channel();
            drop(paused.send(resume));
            resumed.await.ok();
        }
        if self.writes_left.load(Ordering::Relaxed) == 0 {
            return Err(StorageError::Overloaded { reason: "refused on purpose".into() });
        }
        self.writes_left.fetch_sub(1, Ordering::Relaxed);
        let lost = self.lose.lock().take();
        match lost {
            None => return write.await,
            Some(LostWrite::Done) => drop(write.await?),
            Some(LostWrite::NotDone) => {}
            Some(LostWrite::DoneOverQuota) => return write.await.and(Err(StorageError::NoSpace)),
        }
        let reason = "the leader is gone".into();
        Err(StorageError::Unavailable { reason, outcome: WriteCertainty::Unknown })
    }
}

#[async_trait]
#[outline::bodies]
impl Storage for Breakable {
    async fn get(&self, key: &str) -> Result<KeyState, StorageError> {
        self.check_read()?;
        self.memory.get(key).await
    }

    async fn page(&self, page: PageRequest<'_>) -> Result<PageResponse, StorageError> {
        if page.revision == Revision::NONE && self.unlistable.lock().contains(&page.prefix) {
            return Err(StorageError::unavailable("refused on purpose"));
        }
        self.memory.page(page).await
    }

    async fn create_if(
        &self,
        key: &str,
        value: Bytes,
        ttl: Option<Duration>,
        guards: &[KeyGuard],
    ) -> Result<WriteOutcome, StorageError> {
        self.write(key, self.memory.create_if(key, value, ttl, guards)).await
    }

    async fn replace(
        &self,
        key: &str,
        expected: Revision,
        value: Bytes,
        ttl: Option<Duration>,
    ) -> Result<WriteOutcome, StorageError> {
        self.write(key, self.memory.replace(key, expected, value, ttl)).await
    }

    async fn delete_if(&self, key: &str, expected: Revision) -> Result<WriteOutcome, StorageError> {
        self.write(key, self.memory.delete_if(key, expected)).await
    }

    async fn watch(&self, watch: WatchFrom<'_>) -> Result<StorageWatch, StorageError> {
        if *self.reject.borrow() {
            return Err(StorageError::unavailable("refused on purpose"));
        }
        let (inner, request_progress) = self.memory.watch(watch).await?.into_parts();
        let (cut, hold) = (self.cut.subscribe(), self.hold.subscribe());
        let batches = futures::stream::unfold((inner, cut, hold), |mut open| async move {
            let (inner, cut, hold) = (&mut open.0, &mut open.1, &mut open.2);
            let held_back = async {
                let batch = inner.next().await;
                let _ = hold.wait_for(|hold| !hold).await;
                batch
            };
            let batch = tokio::select! {
                biased;
                _ = cut.changed() => Some(Err(StorageError::unavailable("cut on purpose"))),
                batch = held_back => batch,
            };
            Some((batch?, open))
        });
        let watching = StorageWatch::new(batches.boxed(), request_progress);
        let silent = self.silent.load(Ordering::Relaxed);
        Ok(if silent { watching.without_progress() } else { watching })
    }

    async fn current_revision(&self) -> Result<Revision, StorageError> {
        self.check_read()?;
        self.memory.current_revision().await
    }

    async fn compact(&self, revision: Revision) -> Result<(), StorageError> {
        self.memory.compact(revision).await
    }

    async fn compaction_round(
        &self,
        known: CompactionRound,
    ) -> Result<CompactionRound, StorageError> {
        self.memory.compaction_round(known).await
    }
}
