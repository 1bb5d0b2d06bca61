//! Tests logins with the tokens of an OpenID provider, and the authentication configuration file.

use std::sync::{Arc, Mutex};

use credentials::token_keys::{Method, Signer};
use credentials::{SigningKey, token};
use rig::x509::now;
use serde_json::{Value, json};

use super::login::{AUDIENCE, LoginRig};
use crate::support::*;

const FILE: &str = "--authentication-config=authentication.yaml";

/// An API server, and a provider that publishes `key`.
struct Provider {
    login: LoginRig,
    key: SigningKey,
    /// The provider's documents, by path.
    documents: Arc<Mutex<Value>>,
}

fn new_key() -> SigningKey {
    SigningKey::from_pem(
        &rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
            .expect("a key")
            .serialize_pem(),
    )
    .expect("PEM")
}

impl Provider {
    async fn new() -> Self {
        let documents = Arc::<Mutex<Value>>::default();
        let served = Arc::clone(&documents);
        let login = LoginRig::new(move |call| match &served.lock().expect("intact")[&call.uri] {
            Value::Null => (404, Value::Null),
            document => (200, document.clone()),
        });
        let provider = Provider { login: login.await, key: new_key(), documents };
        provider.publish("/.well-known/openid-configuration", &provider.login.url);
        provider
    }

    /// Publishes the current key, and a discovery document at `path`.
    fn publish(&self, path: &str, issuer: &str) {
        let mut documents = self.documents.lock().expect("intact");
        documents[path] = json!({"issuer": issuer, "jwks_uri": format!("{}/keys", self.login.url)});
        documents["/keys"] = json!({"keys": [self.key.public().to_jwk()]});
    }

    /// Returns the claims of a valid token, with some claims replaced.
    fn claims(&self, changes: Value) -> Value {
        let mut claims =
            json!({"iss": self.login.url, "aud": "engram", "sub": "joe", "exp": now() + 3600});
        for (name, value) in changes.as_object().expect("an object") {
            claims[name] = value.clone();
        }
        claims.as_object_mut().expect("an object").retain(|_, value| !value.is_null());
        claims
    }

    fn token(&self, changes: Value) -> String {
        token::sign(&self.key, &self.claims(changes)).expect("signed")
    }

    async fn user_info(&self, changes: Value) -> Result<Value, u16> {
        self.login.user_info(&self.token(changes)).await
    }

    /// Waits until a token authenticates as `name`.
    async fn wait_for_user(&self, changes: Value, name: &str) {
        let has_name = async || {
            self.user_info(changes.clone()).await.ok().filter(|user| user["username"] == name)
        };
        eventually(name, has_name).await;
    }

    async fn start_with_flags(&mut self, flags: &str) {
        let url = &self.login.url;
        let issuer =
            format!("--oidc-issuer-url={url} --oidc-client-id=engram --oidc-ca-file=ca.crt");
        self.login.start(&format!("{issuer} {flags}")).await;
    }

    /// Returns an element of the file's list `jwt`.
    fn entry(&self, prefix: &str) -> Value {
        let ca = std::fs::read_to_string(self.login.rig.path("ca.crt")).expect("a file");
        json!({
            "issuer": {"url": self.login.url, "audiences": ["engram"], "certificateAuthority": ca},
            "claimMappings": {"username": {"claim": "sub", "prefix": prefix}},
        })
    }

    fn write_file(&self, jwt: &[Value], anonymous: Value) {
        let file = json!({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration",
            "jwt": jwt, "anonymous": anonymous,
        });
        self.login.rig.write("authentication.yaml", &file.to_string());
    }
}

#[tokio::test]
async fn oidc_flags_accept_only_valid_tokens_of_the_issuer() {
    let mut provider = Provider::new().await;
    provider.start_with_flags("--oidc-signing-algs=ES256").await;
    let name = format!("{}#joe", provider.login.url);
    provider.wait_for_user(json!({}), &name).await;
    provider.wait_for_user(json!({"aud": ["other", "engram"], "nbf": now() + 30}), &name).await;
    for changes in [
        json!({"iss": format!("{}/", provider.login.url)}),
        json!({"aud": "other"}),
        json!({"aud": null}),
        json!({"exp": now() - 5}),
        json!({"exp": null}),
        json!({"exp": 1e30}),
        json!({"nbf": now() + 600}),
        json!({"sub": null}),
        json!({"sub": 7}),
    ] {
        assert_eq!(provider.user_info(changes.clone()).await, Err(401), "{changes}");
    }
    let (claims, valid) = (provider.claims(json!({})), provider.token(json!({})));
    let secret = Signer::from_secret(Method::HS256, &provider.key.public().to_der());
    let (message, _) = valid.rsplit_once('.').expect("a signature");
    for token in [
        token::sign(&new_key(), &claims).expect("signed"),
        token::sign_with(&secret.expect("a secret"), &claims).expect("signed"),
        format!("{message}."),
    ] {
        assert_eq!(provider.login.user_info(&token).await, Err(401), "{token}");
    }
    assert_eq!(provider.login.review_token(&valid, &[]).await["audiences"], json!([AUDIENCE]));
    assert_eq!(provider.login.review_token(&valid, &["vault"]).await["authenticated"], Value::Null);
}

#[tokio::test]
async fn oidc_flags_accept_only_rs256_by_default() {
    let mut provider = Provider::new().await;
    provider.start_with_flags("--oidc-username-prefix=-").await;
    let rsa = include_str!("../../../../platform/credentials/tests/rsa.pem");
    let other = std::mem::replace(&mut provider.key, SigningKey::from_pem(rsa).expect("a key"));
    let keys = [provider.key.public().to_jwk(), other.public().to_jwk()];
    provider.documents.lock().expect("intact")["/keys"] = json!({"keys": keys});
    provider.wait_for_user(json!({}), "joe").await;
    provider.key = other;
    assert_eq!(provider.user_info(json!({})).await, Err(401));
}

#[tokio::test]
async fn oidc_flags_map_claims_and_require_a_verified_email() {
    let mut provider = Provider::new().await;
    let flags = "--oidc-signing-algs=ES256 --oidc-username-claim=email --oidc-groups-claim=teams \
                 --oidc-groups-prefix=sso: --oidc-required-claim=org=a,b";
    provider.start_with_flags(flags).await;
    let valid = json!({"email": "joe@a.example", "org": "a,b", "teams": "dev", "jti": "7"});
    provider.wait_for_user(valid.clone(), "joe@a.example").await;
    let wanted = json!({
        "username": "joe@a.example", "groups": ["sso:dev", "system:authenticated"],
        "extra": {"authentication.kubernetes.io/credential-id": ["JTI=7"]},
    });
    assert_eq!(provider.user_info(valid.clone()).await, Ok(wanted));
    for (claim, value) in [
        ("email_verified", json!(false)),
        ("email_verified", json!("true")),
        ("org", json!("a")),
        ("org", Value::Null),
        ("teams", json!([1])),
    ] {
        let mut claims = valid.clone();
        claims[claim] = value;
        assert_eq!(provider.user_info(claims.clone()).await, Err(401), "{claims}");
    }
}

#[tokio::test]
async fn rotated_key_of_an_issuer_replaces_the_old_key() {
    let mut provider = Provider::new().await;
    provider.start_with_flags("--oidc-signing-algs=ES256 --oidc-username-prefix=-").await;
    provider.wait_for_user(json!({}), "joe").await;
    let old = provider.token(json!({"sub": "old"}));
    provider.key = new_key();
    provider.publish("/unused", "");
    assert!(provider.user_info(json!({})).await.is_ok());
    assert_eq!(provider.login.user_info(&old).await, Err(401));
}

#[tokio::test]
async fn issuer_is_not_trusted_until_its_discovery_document_names_it() {
    let mut provider = Provider::new().await;
    provider.publish("/.well-known/openid-configuration", "https://other.example");
    provider.start_with_flags("--oidc-signing-algs=ES256 --oidc-username-prefix=-").await;
    assert_eq!(provider.user_info(json!({})).await, Err(401));
    provider.publish("/.well-known/openid-configuration", &provider.login.url);
    provider.wait_for_user(json!({}), "joe").await;
}

#[tokio::test]
async fn authentication_file_maps_and_validates_claims_with_cel() {
    let mut provider = Provider::new().await;
    let mut entry = provider.entry("");
    entry["claimMappings"] = json!({
        "username": {"expression": "claims.sub + ':sso'"},
        "groups": {"expression": "claims.roles.split(',').map(role, role)"},
        "uid": {"claim": "sub"},
        "extra": [
            {"key": "a.example/tenant", "valueExpression": "claims.org['tenant-id']"},
            {"key": "a.example/empty", "valueExpression": "claims.?none.orValue('')"},
        ],
    });
    entry["claimValidationRules"] = json!([{"expression": "claims.exp - claims.nbf <= 86400"}]);
    let rule = "user.groups.all(group, !group.startsWith('system:'))";
    entry["userValidationRules"] = json!([{"expression": rule, "message": "reserved group"}]);
    let mut second = provider.entry("second:");
    second["issuer"]["url"] = "https://second.example".into();
    second["issuer"]["discoveryURL"] = format!("{}/second", provider.login.url).into();
    second["issuer"]["audiences"] = json!(["a", "b"]);
    second["issuer"]["audienceMatchPolicy"] = "MatchAny".into();
    provider.publish("/second", "https://second.example");
    provider.write_file(&[entry, second], Value::Null);
    provider.login.start(FILE).await;

    provider
        .wait_for_user(json!({"iss": "https://second.example", "aud": "b"}), "second:joe")
        .await;
    let claims = |roles: &str, nbf| json!({"roles": roles, "nbf": nbf, "org": {"tenant-id": "t"}});
    provider.wait_for_user(claims("a", now()), "joe:sso").await;
    let wanted = json!({
        "username": "joe:sso", "uid": "joe", "groups": ["a", "b", "system:authenticated"],
        "extra": {"a.example/tenant": ["t"]},
    });
    assert_eq!(provider.user_info(claims("a,,b", now())).await, Ok(wanted));
    assert_eq!(provider.user_info(claims("a", 0)).await, Err(401));
    assert_eq!(provider.user_info(json!({"nbf": now()})).await, Err(401));
    let token = provider.token(claims("system:masters", now()));
    let error = provider.login.review_token(&token, &[]).await["error"].to_string();
    assert!(error.contains("failed: reserved group"), "{error}");
}

#[tokio::test]
async fn changed_authentication_file_applies_once_its_issuers_respond() {
    let mut provider = Provider::new().await;
    provider.write_file(&[provider.entry("one:")], Value::Null);
    provider.login.start(FILE).await;
    provider.wait_for_user(json!({}), "one:joe").await;

    let mut entry = provider.entry("two:");
    entry["issuer"]["discoveryURL"] = format!("{}/later", provider.login.url).into();
    provider.write_file(&[entry], Value::Null);
    let was_called = async || provider.login.take_calls().into_iter().find(|it| it.uri == "/later");
    eventually("the new issuer is called", was_called).await;
    assert_eq!(provider.user_info(json!({})).await.expect("valid")["username"], "one:joe");
    provider.publish("/later", &provider.login.url);
    provider.wait_for_user(json!({}), "two:joe").await;

    provider.write_file(&[], Value::Null);
    eventually("the issuer is removed", async || provider.user_info(json!({})).await.err()).await;
}

#[tokio::test]
async fn anonymous_requests_are_accepted_only_on_the_configured_paths() {
    let mut provider = Provider::new().await;
    provider.write_file(&[], json!({"enabled": true, "conditions": [{"path": "/livez"}]}));
    provider.login.start(&format!("{FILE} --authorization-mode=RBAC")).await;
    let mut client = provider.login.client().await;
    for (path, wanted) in [("/livez?verbose", 200), ("/livez/ping", 401), ("/version", 401)] {
        assert_eq!(client.get(path).await.0, wanted, "{path}");
    }
}

#[tokio::test]
async fn conflicting_authentication_flags_fail_the_startup() {
    let provider = Provider::new().await;
    provider.write_file(&[], json!({"enabled": false}));
    let issuer = format!("--oidc-client-id=a --oidc-issuer-url={}", provider.login.url);
    for (flags, wanted) in [
        (format!("{FILE} --anonymous-auth=true"), "cannot be used with --anonymous-auth"),
        (format!("{FILE} {issuer}"), "mutually exclusive"),
        (format!("{issuer} --oidc-signing-algs=HS256"), "unsupported signing alg"),
        (format!("{issuer} --oidc-required-claim=a"), "KEY=VALUE"),
        (format!("{issuer} --service-account-issuer={}", provider.login.url), "issuer.url"),
    ] {
        let error = provider.login.startup_error(&flags).await;
        assert!(error.contains(wanted), "{error}");
    }
}
