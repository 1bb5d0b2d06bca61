//! Hashes and verifies passwords with bcrypt, off the threads that serve requests.
//!
//! Invariants: no command, log line or error contains a password; checking an unknown user takes as
//! long as checking a wrong password; the number of concurrent hash computations is limited.
//! Compat: the hash format is etcd's, so hashes can be moved to and from etcd.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proto::status::EtcdError;
use rand::RngExt as _;
use tokio::sync::Semaphore;

use crate::member::error::ServeError;
use crate::random::secure_rng;

/// The maximum password length that bcrypt uses. *Source*: Go's bcrypt library rejects longer
/// passwords.
const PASSWORD_BYTES_MAX: usize = 72;
const TOO_LONG: &str = "bcrypt: password length exceeds 72 bytes";
/// Compat: an etcd error that is not in its error table.
pub(super) const NO_PASSWORD_USER: &str =
    "auth: authentication failed, password was given for no password user";

/// Hashes and verifies passwords with limited concurrency.
pub(super) struct Passwords {
    cost: u32,
    permits: Arc<Semaphore>,
    /// The dummy hash used for unknown users.
    dummy_hash: std::sync::OnceLock<String>,
}

impl Passwords {
    /// Creates a hasher with the given bcrypt cost that computes at most `concurrency` hashes at a
    /// time.
    pub(super) fn new(cost: u32, concurrency: usize) -> Self {
        let permits = Arc::new(Semaphore::new(concurrency));
        Passwords { cost, permits, dummy_hash: std::sync::OnceLock::new() }
    }

    /// Returns a password's hash in the form that commands carry: the base64 encoding of the bcrypt
    /// string.
    ///
    /// *Errors*: the password is too long; the message is etcd's.
    pub(super) async fn hash(&self, password: String) -> Result<String, ServeError> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(ServeError::Unknown(TOO_LONG));
        }
        let (cost, salt) = (self.cost, secure_rng().random::<[u8; 16]>());
        let hashed = self.run_blocking(move || hash_text(&password, cost, salt)).await?;
        Ok(STANDARD.encode(hashed))
    }

    /// Returns whether a password matches a stored hash. A hash of `None` never matches.
    pub(super) async fn verify(
        &self,
        password: String,
        hash: Option<String>,
    ) -> Result<bool, ServeError> {
        let known = hash.is_some();
        let hash = match hash {
            Some(hash) => hash,
            None => self.dummy_hash().await?,
        };
        // A malformed hash matches no password.
        let same =
            self.run_blocking(move || bcrypt::verify(password.as_bytes(), &hash).unwrap_or(false));
        Ok(same.await? && known)
    }

    async fn dummy_hash(&self) -> Result<String, ServeError> {
        if let Some(hash) = self.dummy_hash.get() {
            return Ok(hash.clone());
        }
        let (cost, salt) = (self.cost, secure_rng().random::<[u8; 16]>());
        let hash = self.run_blocking(move || hash_text("nobody", cost, salt)).await?;
        Ok(self.dummy_hash.get_or_init(|| hash).clone())
    }

    async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ServeError> {
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let permit = permit.map_err(|_| EtcdError::Stopped)?;
        // The work continues if the caller goes away, so the work owns the permit.
        let work = move || {
            let _permit = permit;
            work()
        };
        tokio::task::spawn_blocking(work).await.map_err(|_| EtcdError::Stopped.into())
    }
}

fn hash_text(password: &str, cost: u32, salt: [u8; 16]) -> String {
    let parts = bcrypt::hash_with_salt(password.as_bytes(), cost, salt);
    // Compat: use the `$2a$` bcrypt variant, which Go's library writes.
    parts.expect("the cost was checked at the start").format_for_version(bcrypt::Version::TwoA)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn hash_matches_only_its_own_password() {
        let passwords = Passwords::new(4, 1);
        let hashed = passwords.hash("pass".to_owned()).await.expect("short enough");
        let hashed = String::from_utf8(STANDARD.decode(hashed).expect("base64")).expect("text");
        assert!(hashed.starts_with("$2a$04$"), "{hashed}");
        let is = |password: &str, hash: Option<&str>| {
            passwords.verify(password.to_owned(), hash.map(str::to_owned))
        };
        assert!(is("pass", Some(&hashed)).await.expect("works"));
        assert!(!is("word", Some(&hashed)).await.expect("works"));
        assert!(!is("pass", Some("")).await.expect("works"));
        assert!(!is("nobody", None).await.expect("works"));
    }

    #[tokio::test]
    async fn hash_of_a_cancelled_call_counts_against_the_limit_until_it_ends() {
        let passwords = Passwords::new(4, 1);
        let (finish, finished) = std::sync::mpsc::channel::<()>();
        let call = passwords.run_blocking(move || finished.recv());
        assert!(futures::FutureExt::now_or_never(call).is_none());
        assert_eq!(passwords.permits.available_permits(), 0);
        drop(finish);
        passwords.run_blocking(|| ()).await.expect("the permit is free again");
    }

    #[tokio::test]
    async fn passwords_up_to_72_bytes_are_accepted_as_in_go() {
        // Use bcrypt cost 4. The 72-byte limit is that of `golang.org/x/crypto/bcrypt`.
        let passwords = Passwords::new(4, 1);
        let long = "x".repeat(72);
        let hashed = passwords.hash(long.clone()).await.expect("just short enough");
        let hashed = String::from_utf8(STANDARD.decode(hashed).expect("base64")).expect("text");
        assert!(passwords.verify(long, Some(hashed)).await.expect("works"));
        let error = passwords.hash("x".repeat(73)).await.expect_err("too long");
        assert_eq!(error.to_string(), TOO_LONG);
    }
}
