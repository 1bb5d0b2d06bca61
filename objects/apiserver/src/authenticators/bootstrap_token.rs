//! Bootstrap tokens: a new node's first credential, `ID.SECRET` from a Secret in `kube-system`.
//!
//! Invariant: a token is valid until its Secret is deleted or the Secret's expiry time passes.
//! *Source*: kube-apiserver's bootstrap token authenticator.

use std::sync::Arc;

use api_base::access::authn::{TokenCheck, TokenOwner, TokenRejection};
use api_base::access::user::User;
use async_trait::async_trait;
use registry::{Registry, names, object};
use schema::Value;

const NAMESPACE: &str = "kube-system";
const TYPE: &str = "bootstrap.kubernetes.io/token";
const GROUP: &str = "system:bootstrappers";
const ID_LENGTH: usize = 6;
const SECRET_LENGTH: usize = 16;

/// Authenticates the bootstrap tokens stored in Secrets of type `bootstrap.kubernetes.io/token`.
#[derive(Debug)]
pub(crate) struct BootstrapTokenCheck {
    pub(crate) registry: Arc<Registry>,
    /// The audiences that this server accepts.
    pub(crate) audiences: Vec<String>,
}

#[async_trait]
#[outline::bodies]
impl TokenCheck for BootstrapTokenCheck {
    async fn owner(
        &self,
        token: &str,
        audiences: &[String],
    ) -> Result<Option<TokenOwner>, TokenRejection> {
        let accepted_audiences = audiences.iter().filter(|one| self.audiences.contains(one));
        let accepted_audiences: Vec<String> = accepted_audiences.cloned().collect();
        let Some((id, secret)) = split_token(token).filter(|_| !accepted_audiences.is_empty())
        else {
            return Ok(None);
        };
        let resource = self.registry.resource("", "v1", "secrets");
        let Some(resource) = resource else { return Ok(None) };
        let found = self
            .registry
            .get_latest(&resource, NAMESPACE, &format!("bootstrap-token-{id}"))
            .await?;
        let now = self.registry.seams().clock.now();
        let user = found.and_then(|found| owner(&found.value, id, secret, now));
        Ok(user.map(|user| TokenOwner { user, audiences: accepted_audiences, annotation: None }))
    }
}

pub(crate) fn split_token(token: &str) -> Option<(&str, &str)> {
    let (id, secret) = token.split_once('.')?;
    let is_plain =
        |text: &str| text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    let fits = id.len() == ID_LENGTH && secret.len() == SECRET_LENGTH;
    (fits && is_plain(id) && is_plain(secret)).then_some((id, secret))
}

/// Returns the user that a bootstrap token authenticates, or `None` if the Secret does not confirm
/// the token.
fn owner(found: &Value, id: &str, secret: &str, now: jiff::Timestamp) -> Option<User> {
    let data = |key: &str| {
        let bytes = values::base64::decode(found["data"][key].as_str().unwrap_or_default());
        String::from_utf8(bytes.unwrap_or_default()).unwrap_or_default()
    };
    let expiration = data("expiration");
    let is_expired = !expiration.is_empty()
        && names::parse_time(&expiration).is_none_or(|expiration| expiration <= now);
    if object::is_deleting(found)
        || found["type"] != TYPE
        || data("token-id") != id
        || !constant_time_eq(&data("token-secret"), secret)
        || is_expired
        || data("usage-bootstrap-authentication") != "true"
    {
        return None;
    }
    let mut groups = vec![GROUP.to_owned()];
    let extra = data("auth-extra-groups");
    for group in extra.split(',').map(str::trim).filter(|group| !group.is_empty()) {
        // Allow only subgroups of `system:bootstrappers`, so that permission to write these Secrets
        // does not allow creating administrators.
        let rest = group.strip_prefix(GROUP)?.strip_prefix(':')?;
        let allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b':' | b'-');
        if !rest.bytes().all(allowed) || rest.ends_with([':', '-']) || rest.is_empty() {
            return None;
        }
        groups.push(group.to_owned());
    }
    groups.sort();
    groups.dedup();
    Some(User { name: format!("system:bootstrap:{id}"), groups, ..User::default() })
}

/// Compares two strings in constant time, so that timing does not reveal how much of the secret is
/// correct.
fn constant_time_eq(one: &str, other: &str) -> bool {
    let differences = one.bytes().zip(other.bytes()).fold(0, |all, (a, b)| all | (a ^ b));
    one.len() == other.len() && differences == 0
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use serde_json::json;

    use super::*;

    #[test]
    fn bootstrap_token_is_valid_only_if_its_secret_matches_and_has_not_expired() {
        let now: jiff::Timestamp = "2026-12-01T00:00:00Z".parse().expect("a time");
        let secret = |change: &[(&str, &str)]| {
            let mut data = json!({});
            let usual = [
                ("token-id", "abcdef"),
                ("token-secret", "0123456789abcdef"),
                ("usage-bootstrap-authentication", "true"),
                ("expiration", "2026-12-02T00:00:00Z"),
            ];
            for (key, text) in usual.iter().chain(change) {
                data[key] = STANDARD.encode(text).into();
            }
            json!({"type": TYPE, "data": data})
        };
        let groups = |change: &[(&str, &str)]| {
            let user = owner(&secret(change), "abcdef", "0123456789abcdef", now)?;
            assert_eq!(user.name, "system:bootstrap:abcdef");
            Some(user.groups)
        };
        assert_eq!(groups(&[]), Some(vec![GROUP.to_owned()]));
        let more = "system:bootstrappers:kubeadm:default-node-token";
        let both = Some(vec![GROUP.to_owned(), more.to_owned()]);
        assert_eq!(groups(&[("auth-extra-groups", more)]), both);
        let rejected = [
            ("token-secret", "0123456789abcdee"),
            ("token-id", "abcdeg"),
            ("usage-bootstrap-authentication", "false"),
            ("expiration", "2026-12-01T00:00:00Z"),
            ("expiration", "soon"),
            ("auth-extra-groups", "system:masters"),
            ("auth-extra-groups", "system:bootstrappers:"),
        ];
        for change in rejected {
            assert_eq!(groups(&[change]), None, "{change:?}");
        }
    }

    #[test]
    fn only_tokens_in_the_bootstrap_token_format_are_looked_up() {
        assert_eq!(split_token("abcdef.0123456789abcdef"), Some(("abcdef", "0123456789abcdef")));
        for text in ["abcdef0123456789abcdef", "abcde.0123456789abcdef", "ABCDEF.0123456789abcdef"]
        {
            assert_eq!(split_token(text), None, "{text}");
        }
    }
}
