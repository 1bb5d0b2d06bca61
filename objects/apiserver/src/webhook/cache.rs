//! A cache whose entries expire, with a limit on its total size.
//!
//! Invariant: a key is kept only as its hash, because it may contain a token.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

/// The maximum size of the entries in one generation. It holds about 8,000 typical reviews, which
/// is the size of kube-apiserver's cache of authorizations.
const GENERATION_BYTES_MAX: usize = 4 << 20;
/// The size that is counted for an entry in addition to its value.
const ENTRY_BYTES: usize = 256;

/// A cache with two generations. When the newer generation is full, the older one is dropped.
#[derive(Debug)]
pub(super) struct ExpiringCache<T>(Mutex<Generations<T>>);

#[derive(Debug)]
struct Generations<T> {
    newer: HashMap<[u8; 32], CacheEntry<T>>,
    older: HashMap<[u8; 32], CacheEntry<T>>,
    newer_bytes: usize,
}

#[derive(Debug)]
struct CacheEntry<T> {
    value: T,
    added: Instant,
    ttl: Duration,
}

impl<T: Clone> ExpiringCache<T> {
    pub(super) fn new() -> Self {
        let (newer, older) = (HashMap::new(), HashMap::new());
        Self(Mutex::new(Generations { newer, older, newer_bytes: 0 }))
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<T> {
        let hash: [u8; 32] = Sha256::digest(key).into();
        let all = self.0.lock();
        let entry = all.newer.get(&hash).or_else(|| all.older.get(&hash))?;
        (entry.added.elapsed() < entry.ttl).then(|| entry.value.clone())
    }

    /// Keeps a value of about `bytes` for the time `ttl`.
    pub(super) fn insert(&self, key: &[u8], value: T, bytes: usize, ttl: Duration) {
        if ttl.is_zero() {
            return;
        }
        let hash = Sha256::digest(key).into();
        let all = &mut *self.0.lock();
        if all.newer_bytes >= GENERATION_BYTES_MAX {
            (all.older, all.newer_bytes) = (std::mem::take(&mut all.newer), 0);
        }
        all.newer_bytes += bytes + ENTRY_BYTES;
        all.newer.insert(hash, CacheEntry { value, added: Instant::now(), ttl });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn cached_review_expires_after_its_ttl() {
        let cache = ExpiringCache::new();
        cache.insert(b"short", 1, 0, TTL);
        cache.insert(b"long", 2, 0, TTL * 2);
        assert_eq!((cache.get(b"short"), cache.get(b"other")), (Some(1), None));
        tokio::time::advance(TTL).await;
        assert_eq!((cache.get(b"short"), cache.get(b"long")), (None, Some(2)));
    }

    #[tokio::test(start_paused = true)]
    async fn full_review_cache_drops_its_oldest_entries() {
        let cache = ExpiringCache::new();
        for key in 0..12_u8 {
            cache.insert(&[key], key, GENERATION_BYTES_MAX / 4, TTL);
        }
        let kept: Vec<u8> = (0..12).filter_map(|key| cache.get(&[key])).collect();
        assert_eq!(kept, [4, 5, 6, 7, 8, 9, 10, 11]);
    }
}
