//! The EventRateLimit admission plugin: limits the rate at which events are written through the
//! core API group.
//!
//! Invariant: a limit remembers at most `cacheSize` keys, each as a hash.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::num::NonZeroU32;

use api_base::status::{Reason, Status, aggregated};
use api_base::validation::edit::text;
use async_trait::async_trait;
use jiff::Timestamp;
use parking_lot::Mutex;
use registry::admission::{AdmissionAttributes, ClusterView, Phase, Plugin};
use schema::Value;
use serde::Deserialize;

pub(super) const API_VERSION: &str = "eventratelimit.admission.k8s.io/v1alpha1";
/// *Source*: kube-apiserver's default for `cacheSize`.
const KEYS_MAX_DEFAULT: usize = 4096;
/// The fields of an event that form the key of a `SourceAndObject` limit.
const SOURCE_AND_OBJECT: [&str; 7] = [
    "source.component",
    "source.host",
    "involvedObject.kind",
    "involvedObject.namespace",
    "involvedObject.name",
    "involvedObject.uid",
    "involvedObject.apiVersion",
];

/// The EventRateLimit admission plugin.
#[derive(Debug)]
pub(super) struct EventRateLimit(Vec<(EventLimit, Mutex<Buckets>)>);

/// One entry of `limits` in the plugin's configuration.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct EventLimit {
    #[serde(rename = "type")]
    scope: LimitScope,
    qps: NonZeroU32,
    burst: NonZeroU32,
    /// *Units*: keys; 0 selects the default.
    #[serde(default)]
    cache_size: usize,
}

/// The property by which events are assigned to buckets.
#[derive(Debug, Clone, Copy, Deserialize)]
enum LimitScope {
    Server,
    Namespace,
    User,
    SourceAndObject,
}

/// The token buckets of one limit. The bucket that was unused for longest is dropped first.
#[derive(Debug, Default)]
struct Buckets {
    hasher: RandomState,
    by_hash: HashMap<u64, Bucket>,
    hashes_by_turn: BTreeMap<u64, u64>,
    turn: u64,
}

#[derive(Debug)]
struct Bucket {
    tokens: f64,
    used_at: Timestamp,
    turn: u64,
}

impl EventRateLimit {
    pub(super) fn new(limits: &[EventLimit]) -> Self {
        Self(limits.iter().map(|limit| (limit.clone(), Mutex::default())).collect())
    }

    /// Reads the plugin's configuration.
    pub(super) fn read_limits(configuration: &Value) -> Result<Vec<EventLimit>, serde_json::Error> {
        Vec::deserialize(configuration.get("limits").unwrap_or_default())
    }
}

#[async_trait]
#[outline::bodies]
impl Plugin for EventRateLimit {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        phase == Phase::Validating && request.writes("", "events") && !request.dry_run
    }

    async fn validate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        event: &Value,
    ) -> Result<(), Status> {
        let now = cluster.seams().clock.now();
        // Compat: every limit is charged, even if another limit rejects the event.
        let exceeded = self.0.iter().filter_map(|(limit, buckets)| {
            let key = match limit.scope {
                LimitScope::Server => String::new(),
                LimitScope::Namespace => request.target.namespace.clone(),
                LimitScope::User => request.context.user.name.clone(),
                LimitScope::SourceAndObject => SOURCE_AND_OBJECT.map(|it| text(event, it)).concat(),
            };
            let is_allowed = buckets.lock().take_token(limit, &key, now);
            (!is_allowed).then(|| format!("limit reached on type {:?} for key {key}", limit.scope))
        });
        let Some(message) = aggregated(exceeded) else { return Ok(()) };
        Err(Status::plain(429, Reason::TooManyRequests, format!("Too many requests: {message}")))
    }
}

impl Buckets {
    /// Takes a token from the bucket of a key. Returns false if the bucket is empty.
    fn take_token(&mut self, limit: &EventLimit, key: &str, now: Timestamp) -> bool {
        let (hash, burst) = (self.hasher.hash_one(key), f64::from(limit.burst.get()));
        let tokens = self.by_hash.get(&hash).map_or(burst, |bucket| {
            self.hashes_by_turn.remove(&bucket.turn);
            let seconds = now.duration_since(bucket.used_at).as_secs_f64().max(0.0);
            seconds.mul_add(limit.qps.get().into(), bucket.tokens).min(burst)
        });
        let is_allowed = tokens >= 1.0;
        self.turn += 1;
        let tokens = tokens - f64::from(u8::from(is_allowed));
        self.by_hash.insert(hash, Bucket { tokens, used_at: now, turn: self.turn });
        self.hashes_by_turn.insert(self.turn, hash);
        let keys_max = if limit.cache_size == 0 { KEYS_MAX_DEFAULT } else { limit.cache_size };
        if self.by_hash.len() > keys_max
            && let Some((_, oldest)) = self.hashes_by_turn.pop_first()
        {
            self.by_hash.remove(&oldest);
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn buckets_refill_at_their_rate_and_the_least_recently_used_is_forgotten() {
        let limit = json!({"type": "User", "qps": 2, "burst": 2, "cacheSize": 2});
        let (limit, mut buckets) =
            (EventLimit::deserialize(limit).expect("valid"), Buckets::default());
        let mut take = |keys: &str, ms| {
            let now = Timestamp::from_millisecond(ms).expect("in range");
            Vec::from_iter(
                keys.split(' ').map(|key| u8::from(buckets.take_token(&limit, key, now))),
            )
        };
        assert_eq!(take("a a a b b b", 0), [1, 1, 0, 1, 1, 0]);
        assert_eq!(take("a a", 500), [1, 0]);
        assert_eq!(take("c a b b b", 500), [1, 0, 1, 1, 0], "c replaces b");
        assert_eq!(take("a a a", 60_000), [1, 1, 0]);
    }
}
