//! Finds the public keys of an issuer through OpenID discovery, and keeps them up to date.
//!
//! Invariants: keys are fetched only over TLS, and only from the addresses that the configuration
//! and the discovery document name. Whatever tokens arrive, an issuer gets at most one fetch at a
//! time, and one per [`FETCH_INTERVAL_MIN`]. A fetch that fails leaves the known keys in place.

use std::sync::Arc;
use std::time::Duration;

use api_base::calls::{CallBody, CallError, CallLimits, UrlClient};
use arc_swap::ArcSwapOption;
use credentials::Token;
use credentials::key_set::KeySet;
use schema::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The age at which keys are fetched again, so that a withdrawn key stops working.
const KEYS_AGE_MAX: Duration = Duration::from_secs(600);
const LIMITS: CallLimits =
    CallLimits { timeout: Duration::from_secs(10), response_bytes_max: 1 << 20 };

/// The keys of one issuer.
#[derive(Debug)]
pub(super) struct IssuerKeys {
    issuer: String,
    discovery_url: String,
    client: UrlClient,
    /// The keys, and the time at which they were fetched.
    known: ArcSwapOption<(KeySet, Instant)>,
    /// The lock is held during a fetch, so that concurrent requests share that fetch.
    fetches: Mutex<FetchTimes>,
}

/// The start times of the last fetch, and of the last fetch that was not cancelled.
#[derive(Debug, Default)]
struct FetchTimes {
    started: Option<Instant>,
    completed: Option<Instant>,
}

#[derive(Debug, thiserror::Error)]
enum KeyFetchError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("{0} responded with the status code {1}")]
    Code(String, u16),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("the discovery document names the issuer {0}")]
    Issuer(Value),
    #[error("{0}")]
    Content(&'static str),
}

impl IssuerKeys {
    pub(super) fn new(issuer: String, discovery_url: String, client: UrlClient) -> Self {
        let (known, fetches) = (ArcSwapOption::empty(), Mutex::default());
        Self { issuer, discovery_url, client, known, fetches }
    }

    /// Returns the token's claims if the issuer signed it. If no known key verifies the token, the
    /// keys are fetched again, because the issuer may have a new key.
    pub(super) async fn verify<'a>(&self, token: &'a Token<'_>) -> Option<&'a Value> {
        let verify = || token.verify_in(&self.known.load_full()?.0);
        if let Some(claims) = verify() {
            return Some(claims);
        }
        self.refresh().await;
        verify()
    }

    /// Fetches the keys if they are missing or old. Returns whether any keys are known.
    pub(super) async fn refresh_if_old(&self) -> bool {
        if self.known.load_full().is_none_or(|known| known.1.elapsed() >= KEYS_AGE_MAX) {
            self.refresh().await;
        }
        self.known.load().is_some()
    }

    /// Waits for the end of a fetch that starts after this call.
    async fn refresh(&self) {
        let called = Instant::now();
        let mut times = self.fetches.lock().await;
        if times.completed.is_some_and(|start| start > called) {
            return;
        }
        if let Some(start) = times.started {
            tokio::time::sleep_until(start + FETCH_INTERVAL_MIN).await;
        }
        times.started = Some(Instant::now());
        match self.fetch().await {
            Ok(keys) => self.known.store(Some(Arc::new((keys, Instant::now())))),
            Err(error) => {
                tracing::warn!(issuer = self.issuer, %error, "cannot fetch the keys of an issuer");
            }
        }
        times.completed = times.started;
    }

    async fn fetch(&self) -> Result<KeySet, KeyFetchError> {
        let discovery = self.get(&self.discovery_url).await?;
        if discovery["issuer"] != self.issuer {
            return Err(KeyFetchError::Issuer(discovery["issuer"].clone()));
        }
        let url = discovery["jwks_uri"].as_str().filter(|url| url.starts_with("https://"));
        let url = url.ok_or(KeyFetchError::Content("jwks_uri is not an https URL"))?;
        KeySet::from_json(&self.get(url).await?).ok_or(KeyFetchError::Content("no list of keys"))
    }

    async fn get(&self, url: &str) -> Result<Value, KeyFetchError> {
        let request = http::Request::get(url).header(http::header::USER_AGENT, "engram");
        let response = self.client.send(request, CallBody::default(), LIMITS).await?;
        match response.code {
            200 => Ok(serde_json::from_slice(&response.body)?),
            code => Err(KeyFetchError::Code(url.to_owned(), code)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use api_base::calls::testing::{HttpsServer, Reply};

    use super::*;

    #[tokio::test]
    async fn concurrent_tokens_with_unknown_keys_share_their_fetches() {
        let server = HttpsServer::start("localhost", |_, _| Reply::Code(500, String::new())).await;
        let client =
            UrlClient::new(Some(&server.ca), None, None, api_base::calls::EgressNetwork::Direct)
                .expect("a CA");
        let keys = IssuerKeys::new(server.url(""), server.url("/discovery"), client);
        let token = Token::read("e30.e30.").expect("a token");
        let results = futures::future::join_all((0..20).map(|_| keys.verify(&token))).await;
        assert!(results.iter().all(Option::is_none));
        assert_eq!(server.requests.load(Ordering::SeqCst), 2);
    }
}
