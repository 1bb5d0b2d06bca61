//! Authenticates bearer tokens by sending a TokenReview to a webhook.
//!
//! Invariant: a token is accepted only for the audiences that the webhook names. If the webhook
//! names no audience, the token is valid for this server's own audiences.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use api_base::access::authn::{TokenCheck, TokenOwner, TokenRejection};
use api_base::access::user::User;
use async_trait::async_trait;
use serde::Deserialize;
use serde_json::json;

use crate::configuration::ConfigurationError;
use crate::webhook::{ReviewClient, ReviewVersion, WebhookClient};

/// The options of the webhook that authenticates tokens.
#[derive(Debug, Clone)]
pub struct TokenWebhookOptions {
    /// The kubeconfig file that describes the webhook.
    pub kubeconfig: PathBuf,
    /// The version of the TokenReviews.
    pub version: ReviewVersion,
    /// How long a result is cached. Zero disables the cache.
    pub cache_ttl: Duration,
}

/// The authenticator that consults a webhook.
#[derive(Debug)]
pub(crate) struct TokenWebhook {
    reviews: ReviewClient<TokenReviewStatus>,
    cache_ttl: Duration,
    own_audiences: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct TokenReviewStatus {
    authenticated: bool,
    user: ReviewedUser,
    audiences: Vec<String>,
    error: String,
}

#[derive(Debug, Default, Clone, Deserialize)]
#[serde(default)]
struct ReviewedUser {
    username: String,
    uid: String,
    groups: Vec<String>,
    extra: BTreeMap<String, Vec<String>>,
}

impl TokenWebhook {
    pub(crate) fn open(
        options: &TokenWebhookOptions,
        own_audiences: Vec<String>,
    ) -> Result<Self, ConfigurationError> {
        let client = WebhookClient::open(&options.kubeconfig, WebhookClient::TIMEOUT_MAX)?;
        let reviews =
            ReviewClient::new(client, "authentication.k8s.io", options.version, "TokenReview");
        Ok(Self { reviews, cache_ttl: options.cache_ttl, own_audiences })
    }
}

#[async_trait]
#[outline::bodies]
impl TokenCheck for TokenWebhook {
    async fn owner(
        &self,
        token: &str,
        audiences: &[String],
    ) -> Result<Option<TokenOwner>, TokenRejection> {
        let has_failed = |it: &TokenReviewStatus| !it.authenticated && !it.error.is_empty();
        let ttl = |it: &_| if has_failed(it) { Duration::ZERO } else { self.cache_ttl };
        let spec = json!({"token": token, "audiences": audiences});
        let status = self.reviews.review(spec, ttl).await?;
        let valid =
            if status.audiences.is_empty() { &self.own_audiences } else { &status.audiences };
        let audiences: Vec<String> =
            audiences.iter().filter(|audience| valid.contains(audience)).cloned().collect();
        if has_failed(&status) {
            return Err(status.error.as_str().into());
        }
        if !status.authenticated || audiences.is_empty() {
            return Ok(None);
        }
        let ReviewedUser { username: name, uid, groups, extra } = status.user.clone();
        if name.is_empty() {
            return Err("the webhook returned no user name".into());
        }
        let user = User { name, uid, groups, extra: extra.into_iter().collect() };
        Ok(Some(TokenOwner { user, audiences, annotation: None }))
    }
}
