//! Leases for objects that expire. Many objects share one lease.
//!
//! Invariant: an object lives at least for its requested TTL, and at most a little longer.
//!
//! *Source*: kube-apiserver shares a lease for 60 s or a twentieth of the time to live, whichever
//! is less, and for 1,000 objects.
//!
//! Must not know: which objects expire.

use std::collections::HashMap;
use std::time::Duration;

use proto::etcdserverpb::LeaseGrantRequest;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::calls::Calls;
use crate::storage::StorageError;

const SHARED_SECONDS_MAX: u64 = 60;
const SHARED_OBJECTS_MAX: u32 = 1000;

/// The leases in use, keyed by the requested TTL.
#[derive(Default)]
pub(super) struct LeasePool {
    granted: Mutex<HashMap<u64, SharedLease>>,
}

struct SharedLease {
    id: i64,
    /// The time until which more objects may be attached to the lease.
    shared_until: Instant,
    objects: u32,
}

impl LeasePool {
    /// Returns a lease that lasts for at least `ttl` from now.
    ///
    /// One caller grants the lease while the others wait. Otherwise each event of a burst would
    /// grant its own lease.
    pub(super) async fn lease(&self, calls: &Calls, ttl: Duration) -> Result<i64, StorageError> {
        let seconds = ttl.as_secs().max(1);
        let mut granted = self.granted.lock().await;
        let now = Instant::now();
        if let Some(lease) = granted.get_mut(&seconds)
            && now < lease.shared_until
            && lease.objects < SHARED_OBJECTS_MAX
        {
            lease.objects += 1;
            return Ok(lease.id);
        }
        let shared = (seconds / 20).min(SHARED_SECONDS_MAX);
        let ttl = i64::try_from(seconds + shared).unwrap_or(i64::MAX);
        let response = calls.grant(LeaseGrantRequest { ttl, id: 0 }).await?;
        // Count from before the grant request, because the store started the lease's clock later.
        let shared_until = now + Duration::from_secs(shared);
        granted.insert(seconds, SharedLease { id: response.id, shared_until, objects: 1 });
        Ok(response.id)
    }

    /// Stops using a lease.
    pub(super) async fn forget(&self, id: i64) {
        self.granted.lock().await.retain(|_, lease| lease.id != id);
    }
}
