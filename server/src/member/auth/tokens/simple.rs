//! Simple tokens: sixteen random letters, a dot, and the index of the log entry that issued the
//! token.
//!
//! Invariants: every member keeps a token in memory once it has applied that entry and never
//! persists it, so after a restart its clients authenticate again (as with etcd); a token expires
//! when it is unused for its TTL, when its user is deleted or changes password, and when
//! authentication is disabled. Must not know: permissions.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use rand::RngExt as _;
use store::{AppliedBatch, AuthEffect, Response};

use crate::clock::Clock;

/// The number of random letters in a token. *Source*: etcd.
const LETTERS: usize = 16;
const ALPHABET: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";

/// The minimum table size at which expired tokens are swept. A sweep also waits until the table has
/// doubled since the last sweep.
const SWEEP_MIN: usize = 1024;

struct TokenRecord {
    username: Arc<str>,
    /// The token's expiry time, in milliseconds on the member's clock.
    until_ms: AtomicU64,
}

#[derive(Default)]
struct Table {
    by_token: HashMap<String, TokenRecord>,
    sweep_above: usize,
}

/// The simple tokens that this member holds in memory.
pub(crate) struct SimpleTokens {
    ttl: Duration,
    clock: Arc<dyn Clock>,
    table: RwLock<Table>,
}

impl SimpleTokens {
    /// Creates an empty token table. Each token expires `ttl` after its last use.
    pub(crate) fn new(ttl: Duration, clock: Arc<dyn Clock>) -> Self {
        let table = Table { by_token: HashMap::new(), sweep_above: SWEEP_MIN };
        SimpleTokens { ttl, clock, table: RwLock::new(table) }
    }

    /// Generates the random letters of a new token from the system's secure random source.
    pub(crate) fn random_prefix() -> String {
        let mut source = crate::random::secure_rng();
        (0..LETTERS).map(|_| char::from(ALPHABET[source.random_range(0..ALPHABET.len())])).collect()
    }

    /// Returns the log index in a token, or `None` if it is not a simple token.
    pub(crate) fn index_of(token: &str) -> Option<u64> {
        let (_, index) = token.split_once('.')?;
        // Compat: Go's `ParseUint` does not accept a sign.
        if index.starts_with('+') { None } else { index.parse().ok() }
    }

    /// Returns the user that owns the token, and resets the token's TTL.
    pub(crate) fn user_of(&self, token: &str) -> Option<Arc<str>> {
        let now_ms = self.now_ms();
        let table = self.table.read();
        let known = table.by_token.get(token)?;
        if known.until_ms.load(Ordering::Relaxed) < now_ms {
            return None;
        }
        known.until_ms.store(self.until_ms(now_ms), Ordering::Relaxed);
        Some(Arc::clone(&known.username))
    }

    /// Updates the token table from an applied batch. Returns whether users or permissions may have
    /// changed.
    pub(crate) fn apply_batch(&self, batch: &AppliedBatch) -> bool {
        let mut any = false;
        for outcome in &batch.outcomes {
            if let Ok(Response::Auth(effect)) = &outcome.result {
                self.apply_effect(effect);
                any |= !matches!(effect, AuthEffect::Token { .. });
            }
        }
        any
    }

    /// Invalidates all tokens, so that clients must authenticate again.
    pub(crate) fn invalidate_all(&self) {
        self.table.write().by_token.clear();
    }

    fn apply_effect(&self, effect: &AuthEffect) {
        match effect {
            AuthEffect::Other => {}
            AuthEffect::Token { username, token } => self.add(username, token),
            AuthEffect::UserEnded(name) => {
                self.table.write().by_token.retain(|_, known| *known.username != **name);
            }
            AuthEffect::UsersEnded(names) => {
                self.table
                    .write()
                    .by_token
                    .retain(|_, known| !names.iter().any(|it| **it == *known.username));
            }
            AuthEffect::Disabled => self.invalidate_all(),
        }
    }

    fn add(&self, username: &str, token: &str) {
        let now_ms = self.now_ms();
        let until_ms = AtomicU64::new(self.until_ms(now_ms));
        let mut table = self.table.write();
        if table.by_token.len() >= table.sweep_above {
            table.by_token.retain(|_, known| *known.until_ms.get_mut() >= now_ms);
            table.sweep_above = SWEEP_MIN.max(2 * table.by_token.len());
        }
        table
            .by_token
            .insert(token.to_owned(), TokenRecord { username: username.into(), until_ms });
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.clock.now().0.as_millis()).unwrap_or(u64::MAX)
    }

    fn until_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_add(u64::try_from(self.ttl.as_millis()).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Moment;

    #[derive(Default)]
    struct SteppedClock(AtomicU64);

    impl Clock for SteppedClock {
        fn now(&self) -> Moment {
            Moment(Duration::from_millis(self.0.load(Ordering::Relaxed)))
        }
    }

    fn tokens() -> (SimpleTokens, Arc<SteppedClock>) {
        let clock = Arc::new(SteppedClock::default());
        (SimpleTokens::new(Duration::from_secs(2), clock.clone()), clock)
    }

    fn given(username: &str, token: &str) -> AuthEffect {
        AuthEffect::Token { username: username.to_owned(), token: token.to_owned() }
    }

    #[test]
    fn using_a_token_extends_its_lifetime() {
        let (tokens, clock) = tokens();
        tokens.apply_effect(&given("ann", "a.1"));
        for _ in 0..3 {
            clock.0.fetch_add(1_500, Ordering::Relaxed);
            assert_eq!(tokens.user_of("a.1").as_deref(), Some("ann"));
        }
        clock.0.fetch_add(2_001, Ordering::Relaxed);
        assert_eq!(tokens.user_of("a.1"), None);
        assert_eq!(tokens.user_of("b.1"), None);
    }

    #[test]
    fn tokens_are_invalidated_with_their_user_and_when_auth_is_disabled() {
        let (tokens, _) = tokens();
        for (name, token) in [("ann", "a.1"), ("bob", "b.2"), ("ann", "c.3")] {
            tokens.apply_effect(&given(name, token));
        }
        tokens.apply_effect(&AuthEffect::UserEnded("ann".to_owned()));
        assert_eq!((tokens.user_of("a.1"), tokens.user_of("c.3")), (None, None));
        assert_eq!(tokens.user_of("b.2").as_deref(), Some("bob"));
        tokens.apply_effect(&AuthEffect::Disabled);
        assert_eq!(tokens.user_of("b.2"), None);
    }

    #[test]
    fn expired_tokens_do_not_accumulate() {
        let (tokens, clock) = tokens();
        for number in 0..10 * SWEEP_MIN {
            clock.0.fetch_add(10, Ordering::Relaxed);
            tokens.apply_effect(&given("ann", &format!("a.{number}")));
        }
        let kept = tokens.table.read().by_token.len();
        assert!(kept <= 2 * SWEEP_MIN, "{kept} are kept, about 200 live");
    }

    #[test]
    fn token_prefixes_are_16_letters_and_unique() {
        let drawn: std::collections::BTreeSet<String> =
            (0..100).map(|_| SimpleTokens::random_prefix()).collect();
        assert_eq!(drawn.len(), 100);
        assert!(
            drawn.iter().all(|one| one.len() == 16 && one.bytes().all(|b| b.is_ascii_alphabetic()))
        );
    }

    #[test]
    fn simple_token_must_be_a_prefix_a_dot_and_an_index() {
        assert_eq!(SimpleTokens::index_of("abc.17"), Some(17));
        for wrong in ["abc", "abc.", "abc.x", "abc.1.2", "abc.-1", "abc.+1", ""] {
            assert_eq!(SimpleTokens::index_of(wrong), None, "{wrong}");
        }
    }
}
