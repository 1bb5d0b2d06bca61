//! Authenticates service account tokens.
//!
//! Invariants: a token becomes invalid as soon as its account or its bound object is gone. An
//! object that is missing from the cache is looked up in storage before a token is rejected.
//! Compat: a clock skew of one minute is tolerated.

use std::sync::Arc;

use api_base::access::authn::{TokenAnnotation, TokenCheck, TokenOwner, TokenRejection};
use api_base::access::issuer::Issuer;
use api_base::access::user::{CREDENTIAL_ID, SERVICE_ACCOUNT, User, service_account_groups};
use async_trait::async_trait;
use credentials::Token;
use registry::{Registry, names};
use schema::Value;
use serde::Deserialize;

use super::error::AccountTokenError;
use super::oidc::strings_of;

/// The tolerated clock skew, in seconds.
const LEEWAY_SECONDS: i64 = 60;

/// Authenticates the service account tokens that this cluster signed.
#[derive(Debug)]
pub(crate) struct AccountTokenCheck {
    pub(crate) registry: Arc<Registry>,
    pub(crate) issuer: Arc<Issuer>,
}

#[async_trait]
#[outline::bodies]
impl TokenCheck for AccountTokenCheck {
    async fn owner(
        &self,
        token: &str,
        audiences: &[String],
    ) -> Result<Option<TokenOwner>, TokenRejection> {
        let Some(token) = Token::read(token) else { return Ok(None) };
        if !self.issuer.accepts_issuer(token.claimed_issuer()) {
            return Ok(None);
        }
        let claims = self.issuer.verify(&token)?;
        let audiences = shared_audiences(&self.issuer, claims, audiences)?;
        let now = self.registry.seams().clock.now().as_second();
        check_times(claims, now)?;
        let user = self.user(claims, now).await?;
        Ok(Some(TokenOwner { user, audiences, annotation: describe_for_audit(claims, now) }))
    }
}

/// A reference to an object in a token's claims.
#[derive(Debug, Default, Deserialize)]
struct Reference {
    #[serde(default)]
    name: String,
    #[serde(default)]
    uid: String,
}

impl Reference {
    fn read(claims: &Value, claim: &str) -> serde_json::Result<Option<Self>> {
        Option::deserialize(&claims["kubernetes.io"][claim])
    }
}

impl AccountTokenCheck {
    /// Returns the token's user, after checking that the service account and the bound object still
    /// exist.
    async fn user(&self, claims: &Value, now: i64) -> Result<User, AccountTokenError> {
        let namespace = claims["kubernetes.io"]["namespace"].as_str().unwrap_or_default();
        let account = Reference::read(claims, "serviceaccount")?.unwrap_or_default();
        let found = find(&self.registry, "serviceaccounts", namespace, &account.name).await?;
        let place = format!("{namespace}/{}", account.name);
        match found {
            None => return Err(AccountTokenError::AccountNotFound(account.name)),
            Some(found) if found.uid != account.uid => {
                return Err(AccountTokenError::AccountUid {
                    found: found.uid,
                    claimed: account.uid,
                });
            }
            Some(found) if found.is_gone(now) => {
                return Err(AccountTokenError::AccountDeleted(place));
            }
            Some(_) => {}
        }
        let mut extra = Vec::new();
        let mut add = |name: &str, value: &str| {
            let name = format!("authentication.kubernetes.io/{name}");
            extra.push((name, vec![value.to_owned()]));
        };
        let webhooks = ["validatingwebhookconfiguration", "mutatingwebhookconfiguration"];
        if webhooks.iter().any(|claim| !claims["kubernetes.io"][claim].is_null()) {
            return Err(AccountTokenError::BoundToWebhook);
        }
        let node = Reference::read(claims, "node")?;
        if let Some(secret) = Reference::read(claims, "secret")? {
            self.check_bound("secret", namespace, &secret, now).await?;
        }
        if let Some(pod) = Reference::read(claims, "pod")? {
            self.check_bound("pod", namespace, &pod, now).await?;
            add("pod-name", &pod.name);
            add("pod-uid", &pod.uid);
        } else if let Some(node) = &node {
            self.check_bound("node", "", node, now).await?;
        }
        if let Some(node) = node.filter(|node| !node.name.is_empty()) {
            add("node-name", &node.name);
            if !node.uid.is_empty() {
                add("node-uid", &node.uid);
            }
        }
        if let Some(id) = claims["jti"].as_str().filter(|id| !id.is_empty()) {
            extra.push((CREDENTIAL_ID.to_owned(), vec![format!("JTI={id}")]));
        }
        extra.sort();
        Ok(User { extra, ..account_user(namespace, &account.name, &account.uid) })
    }

    /// Checks that the object to which a token is bound still exists.
    async fn check_bound(
        &self,
        kind: &'static str,
        namespace: &str,
        reference: &Reference,
        now: i64,
    ) -> Result<(), AccountTokenError> {
        match find(&self.registry, &format!("{kind}s"), namespace, &reference.name).await? {
            Some(found) if found.uid != reference.uid => Err(AccountTokenError::BoundObjectUid {
                kind,
                found: found.uid,
                claimed: reference.uid.clone(),
            }),
            Some(found) if !found.is_gone(now) => Ok(()),
            _ => Err(AccountTokenError::BoundObjectDeleted),
        }
    }
}

/// Builds the user identity of a service account.
pub(super) fn account_user(namespace: &str, name: &str, uid: &str) -> User {
    User {
        name: format!("{SERVICE_ACCOUNT}{namespace}:{name}"),
        uid: uid.to_owned(),
        groups: service_account_groups(namespace),
        extra: Vec::new(),
    }
}

/// Returns the requested audiences for which a token is valid. A token without audiences is valid
/// for this server's audiences.
///
/// *Errors*: the token is valid for none of the requested audiences.
pub(super) fn shared_audiences(
    issuer: &Issuer,
    claims: &Value,
    requested: &[String],
) -> Result<Vec<String>, AccountTokenError> {
    let given = strings_of(&claims["aud"]).ok_or(AccountTokenError::ClaimType("aud"))?;
    let given = if given.is_empty() { issuer.audiences().to_vec() } else { given };
    let shared: Vec<String> = requested.iter().filter(|one| given.contains(one)).cloned().collect();
    if !shared.is_empty() {
        return Ok(shared);
    }
    Err(AccountTokenError::Audiences { given, wanted: requested.to_vec() })
}

/// Returns the audit annotation for a token without an audience, or for a pod's token that is valid
/// only because its lifetime was extended.
pub(super) fn describe_for_audit(claims: &Value, now: i64) -> Option<TokenAnnotation> {
    let subject = claims["sub"].as_str().unwrap_or_default();
    if claims["aud"].is_null() {
        return Some(("authentication.k8s.io/legacy-token", subject.to_owned()));
    }
    let end = claims["kubernetes.io"]["warnafter"].as_i64().filter(|end| (1..now).contains(end))?;
    let text = format!("subject: {subject}, seconds after warning threshold: {}", now - end);
    Some(("authentication.k8s.io/stale-token", text))
}

fn check_times(claims: &Value, now: i64) -> Result<(), AccountTokenError> {
    // Compat: a timestamp may have fractional seconds.
    let time = |claim: &'static str| match claims[claim].as_f64() {
        None if !claims[claim].is_null() => Err(AccountTokenError::ClaimType(claim)),
        seconds => Ok(seconds.map(|seconds| seconds as i64)),
    };
    if time("nbf")?.is_some_and(|begin| now + LEEWAY_SECONDS < begin) {
        Err(AccountTokenError::NotYetValid)
    } else if time("exp")?.is_some_and(|end| now - LEEWAY_SECONDS > end) {
        Err(AccountTokenError::Expired)
    } else if time("iat")?.is_some_and(|issued| now + LEEWAY_SECONDS < issued) {
        Err(AccountTokenError::IssuedInFuture)
    } else {
        Ok(())
    }
}

/// The metadata that is checked on a token's service account or bound object.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct BoundMetadata {
    pub(super) uid: String,
    deletion_timestamp: Option<String>,
}

impl BoundMetadata {
    /// Returns whether the object's deletion began longer ago than the tolerated clock skew.
    pub(super) fn is_gone(&self, now: i64) -> bool {
        let deleted = self.deletion_timestamp.as_deref().and_then(names::parse_time);
        deleted.is_some_and(|time| time.as_second() < now - LEEWAY_SECONDS)
    }

    pub(super) fn is_deleting(&self) -> bool {
        self.deletion_timestamp.is_some()
    }
}

/// Looks up an object's metadata by name in the cache, and falls back to storage.
pub(super) async fn find(
    registry: &Registry,
    plural: &str,
    namespace: &str,
    name: &str,
) -> Result<Option<BoundMetadata>, AccountTokenError> {
    #[derive(Deserialize)]
    struct BoundObject {
        metadata: BoundMetadata,
    }
    let Some(resource) = registry.resource("", "v1", plural) else { return Ok(None) };
    if name.is_empty() || (resource.namespaced() && namespace.is_empty()) {
        return Ok(None);
    }
    let place = resource.namespaced().then_some(namespace);
    if let Some(object) = registry.cache(&resource).peek(place, name) {
        let object: BoundObject = serde_json::from_slice(&object.json())?;
        return Ok(Some(object.metadata));
    }
    let found = registry.get_latest(&resource, namespace, name).await?;
    let metadata = found.map(|found| BoundMetadata::deserialize(&found.value["metadata"]));
    Ok(metadata.transpose()?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_token_is_audited_as_stale_after_its_requested_lifetime() {
        let claims = json!({"sub": "robot", "aud": ["api"], "kubernetes.io": {"warnafter": 100}});
        assert_eq!(describe_for_audit(&claims, 100), None);
        let text = "subject: robot, seconds after warning threshold: 7".to_owned();
        assert_eq!(
            describe_for_audit(&claims, 107),
            Some(("authentication.k8s.io/stale-token", text))
        );
    }

    #[test]
    fn token_times_tolerate_one_minute_of_clock_skew() {
        let table = [
            (json!({"exp": 100, "nbf": 10, "iat": 10}), None),
            (json!({"exp": 39}), Some("service account token has expired")),
            (json!({"exp": 40}), None),
            (json!({"nbf": 160}), None),
            (json!({"nbf": 161}), Some("service account token is not valid yet")),
            (json!({"iat": 161}), Some("service account token is issued in the future")),
            (json!({"iat": 160.9}), None),
            (json!({}), None),
        ];
        for (claims, fault) in table {
            let found = check_times(&claims, 100).err().map(|error| error.to_string());
            assert_eq!(found.as_deref(), fault, "{claims}");
        }
    }
}
