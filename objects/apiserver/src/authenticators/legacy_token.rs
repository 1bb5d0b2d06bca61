//! Legacy service account tokens, which never expire and are stored in a Secret of type
//! `kubernetes.io/service-account-token`.
//!
//! Invariants: a legacy token is valid only while its Secret exists. A label records the day of its
//! last use, so that long-unused Secrets can be identified.

use std::sync::Arc;

use api_base::access::authn::{TokenCheck, TokenOwner, TokenRejection};
use api_base::access::issuer::Issuer;
use api_base::access::user::{MASTERS, User, service_account};
use async_trait::async_trait;
use credentials::Token;
use registry::{PatchKind, PatchOptions, Registry, RequestContext, Target, object};
use schema::Value;
use serde_json::json;

use super::error::{AccountTokenError, LegacyTokenError};
use super::service_account::{account_user, describe_for_audit, find, shared_audiences};

/// The issuer of all legacy tokens, in every cluster.
const ISSUER: &str = "kubernetes/serviceaccount";
const LAST_USED: &str = "kubernetes.io/legacy-token-last-used";
const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";

/// Authenticates legacy service account tokens, which are stored in Secrets.
#[derive(Debug)]
pub(crate) struct LegacyTokenCheck {
    pub(crate) registry: Arc<Registry>,
    pub(crate) issuer: Arc<Issuer>,
}

/// The claims of a legacy service account token.
struct LegacyClaims<'a> {
    namespace: &'a str,
    secret: &'a str,
    account: &'a str,
    uid: &'a str,
}

impl<'a> LegacyClaims<'a> {
    fn read(claims: &'a Value) -> Result<Self, LegacyTokenError> {
        let text = |claim: &str| claims[claim].as_str().unwrap_or_default();
        let own = |claim: &str| text(&format!("kubernetes.io/serviceaccount/{claim}"));
        let subject = text("sub");
        let read = LegacyClaims {
            namespace: own("namespace"),
            secret: own("secret.name"),
            account: own("service-account.name"),
            uid: own("service-account.uid"),
        };
        let needed = [
            ("sub", subject),
            ("namespace", read.namespace),
            ("secretName", read.secret),
            ("serviceAccountName", read.account),
            ("serviceAccountUID", read.uid),
        ];
        if let Some((claim, _)) = needed.into_iter().find(|(_, value)| value.is_empty()) {
            return Err(LegacyTokenError::MissingClaim(claim));
        }
        if service_account(subject) != Some((read.namespace, read.account)) {
            return Err(LegacyTokenError::Subject);
        }
        Ok(read)
    }
}

#[async_trait]
#[outline::bodies]
impl TokenCheck for LegacyTokenCheck {
    async fn owner(
        &self,
        token: &str,
        audiences: &[String],
    ) -> Result<Option<TokenOwner>, TokenRejection> {
        let Some(read) = Token::read(token).filter(|read| read.claimed_issuer() == ISSUER) else {
            return Ok(None);
        };
        let claims = self.issuer.verify(&read)?;
        let audiences = shared_audiences(&self.issuer, claims, audiences)?;
        let annotation = describe_for_audit(claims, self.registry.seams().clock.now().as_second());
        let claims = LegacyClaims::read(claims)?;
        if self.issuer.options().lookup {
            self.check_secret(token, &claims).await?;
        }
        let user = account_user(claims.namespace, claims.account, claims.uid);
        Ok(Some(TokenOwner { user, audiences, annotation }))
    }
}

impl LegacyTokenCheck {
    async fn check_secret(
        &self,
        token: &str,
        claims: &LegacyClaims<'_>,
    ) -> Result<(), LegacyTokenError> {
        let LegacyClaims { namespace, secret: name, account, uid } = *claims;

        let resource =
            self.registry.resource("", "v1", "secrets").ok_or(LegacyTokenError::SecretDeleted)?;
        let secret = self
            .registry
            .get_latest(&resource, namespace, name)
            .await
            .map_err(|_| LegacyTokenError::SecretDeleted)?;
        let secret = secret.map(|secret| secret.value);
        let secret = secret
            .filter(|secret| !object::is_deleting(secret))
            .ok_or(LegacyTokenError::SecretDeleted)?;
        let stored = values::base64::decode(secret["data"]["token"].as_str().unwrap_or_default());
        if stored.unwrap_or_default() != token.as_bytes() {
            return Err(LegacyTokenError::SecretDiffers);
        }
        let place = format!("{namespace}/{account}");
        match find(&self.registry, "serviceaccounts", namespace, account).await? {
            None => return Err(AccountTokenError::AccountNotFound(account.to_owned()).into()),
            Some(found) if found.is_deleting() => {
                return Err(LegacyTokenError::AccountDeleted(place));
            }
            Some(found) if found.uid != uid => {
                return Err(LegacyTokenError::AccountUid {
                    found: found.uid,
                    claimed: uid.to_owned(),
                });
            }
            Some(_) => {}
        }
        self.record_last_use(&secret, namespace, name).await;
        if !secret["metadata"]["labels"][INVALID_SINCE].as_str().unwrap_or_default().is_empty() {
            return Err(LegacyTokenError::MarkedInvalid {
                secret: format!("{namespace}/{name}"),
                account: place,
                label: INVALID_SINCE,
            });
        }
        Ok(())
    }

    /// Records the date of the token's last use in a label on its Secret, at most once a day.
    async fn record_last_use(&self, secret: &Value, namespace: &str, name: &str) {
        let today = self.registry.seams().now_text();
        let today = today.split('T').next().unwrap_or_default();
        if secret["metadata"]["labels"][LAST_USED] == today {
            return;
        }
        let Some(resource) = self.registry.resource("", "v1", "secrets") else { return };
        let target = Target {
            resource: Arc::clone(&resource),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            subresource: None,
        };
        let uid = &secret["metadata"]["uid"];
        let patch = json!({"metadata": {"uid": uid, "labels": {LAST_USED: today}}}).to_string();
        let context = RequestContext {
            user: Arc::new(User::named("system:apiserver", MASTERS)),
            user_agent: "kube-apiserver".to_owned(),
            is_admitted: true,
            ..RequestContext::default()
        };
        let options = PatchOptions::default();
        let (kind, patch) = (PatchKind::Merge, patch.as_bytes());
        let patched = self.registry.patch(&context, &target, kind, patch, &options).await;
        if let Err(error) = patched {
            tracing::warn!(namespace, name, %error, "failed to record the last use of a token");
        }
    }
}
