//! Sends tokens that are malformed, from another cluster, prefixed, expired, unsigned, signed with
//! another key, or for no user. Covers simple tokens and JWTs, on etcd and Engram.
//!
//! Invariants: both servers respond to a read with such a token with the same code and message, and
//! a valid token still works afterwards.
//!
//! Must not know: how a server checks a token.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use proto::etcdserverpb as pb;
use rustls::SupportedCipherSuite;
use rustls::crypto::tls13::OkmBlock;
use services::etcdserverpb::auth_client::AuthClient;
use services::etcdserverpb::kv_client::KvClient;
use tonic::Request;
use tonic::transport::Channel;

use super::{BadInputOutcome, start_pair};
use crate::diff::gateway::encode::base64;
use crate::process::{Member, Programs, dial};

const SECRET: &str = "a secret that both servers share";
const PASSWORD: &str = "a password";

const EMPTY: &str = "InvalidArgument: etcdserver: user name is empty";
const INVALID: &str = "Unauthenticated: etcdserver: invalid auth token";

/// How a test token is constructed.
#[derive(Debug, Clone, Copy)]
enum TokenVariant {
    /// A correctly signed JWT with these claims. `{exp}` stands for a time in the future.
    Claims(&'static str),
    /// A JWT with this header and an empty signature.
    Unsigned(&'static str),
    /// A JWT signed with another key.
    OtherKey,
    /// This literal text.
    Text(&'static str),
    /// A valid token with this prefix.
    Prefixed(&'static str),
}

const JWTS: &[(&str, TokenVariant, &str)] = &[
    ("an empty JWT", TokenVariant::Text(""), INVALID),
    ("a malformed JWT", TokenVariant::Text("nonsense"), INVALID),
    ("a JWT of three dots", TokenVariant::Text("..."), INVALID),
    ("a valid JWT after `Bearer `", TokenVariant::Prefixed("Bearer "), "ok"),
    ("a JWT with alg none", TokenVariant::Unsigned("{\"alg\":\"none\",\"typ\":\"JWT\"}"), INVALID),
    (
        "a JWT without its signature",
        TokenVariant::Unsigned("{\"alg\":\"HS256\",\"typ\":\"JWT\"}"),
        INVALID,
    ),
    (
        "a JWT of another algorithm",
        TokenVariant::Unsigned("{\"alg\":\"RS256\",\"typ\":\"JWT\"}"),
        INVALID,
    ),
    ("a JWT signed with another key", TokenVariant::OtherKey, INVALID),
    (
        "an expired JWT",
        TokenVariant::Claims("{\"username\":\"root\",\"revision\":5,\"exp\":1000}"),
        INVALID,
    ),
    ("a JWT without a user", TokenVariant::Claims("{\"revision\":5,\"exp\":{exp}}"), INVALID),
    (
        "a JWT whose user is a number",
        TokenVariant::Claims("{\"username\":7,\"revision\":5,\"exp\":{exp}}"),
        INVALID,
    ),
    (
        "a JWT without a revision",
        TokenVariant::Claims("{\"username\":\"root\",\"exp\":{exp}}"),
        INVALID,
    ),
    (
        "a JWT with a revision below zero",
        TokenVariant::Claims("{\"username\":\"root\",\"revision\":-1,\"exp\":{exp}}"),
        "InvalidArgument: etcdserver: revision of auth store is old",
    ),
    (
        "a JWT for an unknown user",
        TokenVariant::Claims("{\"username\":\"nobody\",\"revision\":{revision},\"exp\":{exp}}"),
        "PermissionDenied: etcdserver: permission denied",
    ),
    ("a JWT whose claims are a list", TokenVariant::Claims("[]"), INVALID),
];

const SIMPLE: &[(&str, TokenVariant, &str)] = &[
    ("an empty token", TokenVariant::Text(""), INVALID),
    ("an invalid token", TokenVariant::Text("nonsense"), INVALID),
    ("a token without its index", TokenVariant::Text("abcdefghijklmnop."), INVALID),
    ("a token whose index is not a number", TokenVariant::Text("abcdefghijklmnop.x"), INVALID),
    ("a token that was never issued", TokenVariant::Text("abcdefghijklmnop.1"), INVALID),
    ("a valid token after `Bearer `", TokenVariant::Prefixed("Bearer "), "ok"),
    ("a valid token after `Basic `", TokenVariant::Prefixed("Basic "), INVALID),
];

/// Runs all token cases on two pairs of members: one pair with JWTs and one with simple tokens.
pub(super) async fn run(
    programs: &Programs,
    folder: &Path,
    outcome: &mut BadInputOutcome,
) -> Result<()> {
    std::fs::create_dir_all(folder)?;
    let file = folder.join("jwt.key");
    std::fs::write(&file, SECRET)?;
    let jwt = format!("--auth-token=jwt,sign-method=HS256,priv-key={},ttl=20m", file.display());
    let (jwt_folder, simple_folder) = (folder.join("jwt"), folder.join("simple"));
    let jwt_flags = ["--bcrypt-cost=4", &jwt];
    let pairs = tokio::join!(
        start_pair(programs, &jwt_folder, &jwt_flags),
        start_pair(programs, &simple_folder, &["--bcrypt-cost=4"])
    );
    let (jwts, simple) = (pairs.0?, pairs.1?);
    for (members, table) in [(&jwts, JWTS), (&simple, SIMPLE)] {
        let mut clients = Vec::new();
        for (side, member) in ["etcd", "engram"].into_iter().zip(members) {
            clients.push((side, RootTokenClient::enable_auth(member).await?));
        }
        for (name, variant, expected) in table {
            for (side, client) in &mut clients {
                let reply = client.read_with(*variant).await;
                let result = reply.and_then(|reply| {
                    ensure!(reply == *expected, "{side}: expected {expected}, got {reply}");
                    Ok(())
                });
                outcome.check(26, name, result);
            }
        }
        let foreign = clients[0].1.token.clone();
        let (_, engram) = &mut clients[1];
        if table.len() == SIMPLE.len() {
            let reply = engram.read(Some(&foreign)).await;
            let result = (reply == INVALID).then_some(()).ok_or(reply);
            outcome.check(26, "a token of another cluster", result);
        }
        let without_token = engram.read(None).await;
        outcome.check(26, "no token", (without_token == EMPTY).then_some(()).ok_or(without_token));
        let own = engram.token.clone();
        let with_valid_token = engram.read(Some(&own)).await;
        outcome.check(
            26,
            "a valid token afterwards",
            (with_valid_token == "ok").then_some(()).ok_or(with_valid_token),
        );
    }
    Ok(())
}

/// A client with a valid token for root.
struct RootTokenClient {
    kv: KvClient<Channel>,
    token: String,
    auth_revision: u64,
}

impl RootTokenClient {
    /// Creates the root user and enables authentication.
    async fn enable_auth(member: &Member) -> Result<Self> {
        let channel = dial(member.client_url()).await?;
        let mut auth = AuthClient::new(channel.clone());
        let (name, password) = ("root".to_owned(), PASSWORD.to_owned());
        let add = pb::AuthUserAddRequest { name, password, ..Default::default() };
        auth.user_add(add).await?;
        let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
        auth.user_grant_role(grant).await?;
        auth.auth_enable(pb::AuthEnableRequest {}).await?;
        let (name, password) = ("root".to_owned(), PASSWORD.to_owned());
        let given = auth.authenticate(pb::AuthenticateRequest { name, password }).await?;
        let token = given.into_inner().token;
        let status = auth.auth_status(pb::AuthStatusRequest {}).await?.into_inner();
        let kv = KvClient::new(channel);
        Ok(RootTokenClient { kv, token, auth_revision: status.auth_revision })
    }

    async fn read_with(&mut self, variant: TokenVariant) -> Result<String> {
        let token = match variant {
            TokenVariant::Text(text) => text.to_owned(),
            TokenVariant::Prefixed(prefix) => format!("{prefix}{}", self.token),
            TokenVariant::Claims(claims) => self.sign_jwt(claims, SECRET)?,
            TokenVariant::OtherKey => {
                let claims = "{\"username\":\"root\",\"revision\":{revision},\"exp\":{exp}}";
                self.sign_jwt(claims, "another secret")?
            }
            TokenVariant::Unsigned(header) => {
                let claims = "{\"username\":\"root\",\"revision\":{revision},\"exp\":{exp}}";
                let claims = self.expand_claims(claims)?;
                format!("{}.{}.", base64url(header.as_bytes()), base64url(claims.as_bytes()))
            }
        };
        Ok(self.read(Some(&token)).await)
    }

    fn expand_claims(&self, claims: &str) -> Result<String> {
        let end = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() + 1000;
        let claims = claims.replace("{exp}", &end.to_string());
        Ok(claims.replace("{revision}", &self.auth_revision.to_string()))
    }

    /// Returns a JWT with these claims and a valid signature for `secret`.
    fn sign_jwt(&self, claims: &str, secret: &str) -> Result<String> {
        let head = base64url(b"{\"alg\":\"HS256\",\"typ\":\"JWT\"}");
        let text = format!("{head}.{}", base64url(self.expand_claims(claims)?.as_bytes()));
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let suite = provider.cipher_suites.iter().find_map(|suite| match suite {
            SupportedCipherSuite::Tls13(suite) if suite.common.hash_provider.output_len() == 32 => {
                Some(*suite)
            }
            _ => None,
        });
        let hkdf = suite.context("a suite with SHA-256")?.hkdf_provider;
        let tag = hkdf.hmac_sign(&OkmBlock::new(secret.as_bytes()), text.as_bytes());
        Ok(format!("{text}.{}", base64url(tag.as_ref())))
    }

    /// Reads a key with this token.
    async fn read(&mut self, token: Option<&str>) -> String {
        let range = pb::RangeRequest { key: "a".into(), ..Default::default() };
        let mut request = Request::new(range);
        if let Some(token) = token {
            let Ok(value) = token.parse() else {
                return format!("{token:?} is not a valid header value");
            };
            request.metadata_mut().insert("token", value);
        }
        match self.kv.range(request).await {
            Ok(_) => "ok".to_owned(),
            Err(status) => format!("{:?}: {}", status.code(), status.message()),
        }
    }
}

/// Encodes bytes as URL-safe base64 without padding.
fn base64url(bytes: &[u8]) -> String {
    base64(bytes, true).trim_end_matches('=').to_owned()
}
