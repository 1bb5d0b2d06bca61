//! Verifies the signature, the audience and the lifetime of one issuer's tokens.

use api_base::access::authn::TokenRejection;
use api_base::access::user::User;
use credentials::Token;
use credentials::token_keys::Method;
use schema::Value;

use super::keys::IssuerKeys;
use super::mapping::{UserMapping, strings_of};

/// How many seconds before its `nbf` claim a token is accepted. Compat: kube-apiserver's value. The
/// expiry has no such leeway.
const LEEWAY_S: f64 = 60.0;
/// The latest expiry. Compat: kube-apiserver reads a later time as one in the past.
const END_S_MAX: f64 = 9.2e18;

/// An issuer whose tokens are accepted.
#[derive(Debug)]
pub(super) struct JwtIssuer {
    pub(super) url: String,
    /// A token must name at least one of these audiences.
    pub(super) audiences: Vec<String>,
    pub(super) methods: Vec<Method>,
    pub(super) keys: IssuerKeys,
    pub(super) mapping: UserMapping,
}

impl JwtIssuer {
    /// Returns the user of a token that names this issuer.
    pub(super) async fn authenticate(&self, token: &Token<'_>) -> Result<User, TokenRejection> {
        if !token.method().is_some_and(|method| self.methods.contains(&method)) {
            return Err("oidc: verify token: the signing algorithm is not allowed".into());
        }
        let claims = self.keys.verify(token).await;
        let claims = claims.ok_or("oidc: verify token: failed to verify signature")?;
        let now_s = jiff::Timestamp::now().as_duration().as_secs_f64();
        check_claims(claims, &self.audiences, now_s)
            .map_err(|reason| format!("oidc: verify token: {reason}"))?;
        self.mapping.map_claims(claims).map_err(|reason| format!("oidc: {reason}").into())
    }
}

fn check_claims(claims: &Value, audiences: &[String], now_s: f64) -> Result<(), &'static str> {
    if !strings_of(&claims["aud"]).unwrap_or_default().iter().any(|it| audiences.contains(it)) {
        return Err("the token is for another audience");
    }
    if claims["exp"].as_f64().is_none_or(|end_s| !(now_s..END_S_MAX).contains(&end_s)) {
        return Err("token is expired");
    }
    let start = &claims["nbf"];
    if !start.is_null() && start.as_f64().is_none_or(|start_s| now_s + LEEWAY_S < start_s) {
        return Err("the token is not valid yet");
    }
    Ok(())
}
