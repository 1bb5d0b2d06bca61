//! Compares JWT handling for every signing method that etcd and Engram share. Both servers have the
//! same key, so each must accept the other's tokens, and both must reject the same invalid tokens.
//!
//! OpenSSL generates new keys for each run. Must not know: how a token is verified.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use proto::etcdserverpb as pb;
use services::etcdserverpb::auth_client::AuthClient;
use services::etcdserverpb::kv_client::KvClient;
use sha2::{Digest as _, Sha256};
use tonic::Request;
use tonic::transport::Channel;

use super::step::password;
use crate::diff::mask::{header, text};
use crate::process::{self, Member, Programs, ServerKind};

/// The signing methods, each with the OpenSSL arguments that generate its key. Methods without
/// arguments use a shared secret.
const METHODS: [(&str, &[&str]); 13] = [
    ("HS256", &[]),
    ("HS384", &[]),
    ("HS512", &[]),
    ("RS256", RSA),
    ("RS384", RSA),
    ("RS512", RSA),
    ("PS256", RSA),
    ("PS384", RSA),
    ("PS512", RSA),
    ("ES256", &["-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256"]),
    ("ES384", &["-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-384"]),
    ("ES512", &["-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-521"]),
    ("EdDSA", &["-algorithm", "ED25519"]),
];
const RSA: &[&str] = &["-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048"];

/// The signing methods that a short run tests, which cover each type of key.
const SHORT: [&str; 4] = ["RS256", "PS256", "ES256", "EdDSA"];

/// The shared secret for the HMAC methods.
const SECRET: &str = "a secret that both servers share";

/// Compares the servers for each signing method. Returns the number of responses compared and the
/// differences.
///
/// *Errors*: only problems that prevent the comparison from running.
pub async fn run(programs: &Programs, folder: &Path, short: bool) -> Result<(u64, Vec<String>)> {
    let (mut compared, mut findings) = (0, Vec::new());
    for (method, key) in METHODS {
        if short && !SHORT.contains(&method) {
            continue;
        }
        let folder = folder.join(method);
        std::fs::create_dir_all(&folder)?;
        let key = Key::generate(&folder, key)?;
        let etcd = start(programs, ServerKind::Etcd, &folder.join("etcd"), method, &key).await?;
        let engram =
            start(programs, ServerKind::Engram, &folder.join("engram"), method, &key).await?;
        let sides = [JwtSide::open(&etcd).await?, JwtSide::open(&engram).await?];
        let (count, found) = compare(&sides, &key).await.context(method)?;
        compared += count;
        findings.extend(found.into_iter().map(|finding| format!("{method}, {finding}")));
    }
    Ok((compared, findings))
}

/// The files of one key.
struct Key {
    private: PathBuf,
    public: Option<PathBuf>,
}

impl Key {
    fn generate(folder: &Path, arguments: &[&str]) -> Result<Self> {
        let private = folder.join("key.pem");
        if arguments.is_empty() {
            std::fs::write(&private, SECRET)?;
            return Ok(Self { private, public: None });
        }
        let public = folder.join("key.pub.pem");
        let (key, open) = (private.display().to_string(), public.display().to_string());
        openssl(&[&["genpkey", "-out", &key], arguments].concat())?;
        openssl(&["pkey", "-in", &key, "-pubout", "-out", &open])?;
        Ok(Self { private, public: Some(public) })
    }

    fn flag(&self, method: &str) -> String {
        let private = self.private.display();
        let public = self.public.iter().map(|path| format!("pub-key={},", path.display()));
        let public: String = public.collect();
        format!("--auth-token=jwt,sign-method={method},{public}priv-key={private},ttl=20m")
    }
}

fn openssl(arguments: &[&str]) -> Result<()> {
    let output =
        Command::new("openssl").args(arguments).output().context("openssl makes the keys")?;
    ensure!(
        output.status.success(),
        "openssl {arguments:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

async fn start(
    programs: &Programs,
    kind: ServerKind,
    folder: &Path,
    method: &str,
    key: &Key,
) -> Result<Member> {
    std::fs::create_dir_all(folder)?;
    let token = key.flag(method);
    let mut flags = vec!["--bcrypt-cost=4", &token];
    if kind == ServerKind::Etcd {
        flags.push("--unsafe-no-fsync");
    }
    let mut member = process::cluster(programs, kind, folder, 1, &flags)?.remove(0);
    member.start()?;
    member.ready().await?;
    Ok(member)
}

/// A server with authentication enabled, and a root token that it issued.
struct JwtSide {
    channel: Channel,
    token: String,
}

impl JwtSide {
    async fn open(member: &Member) -> Result<Self> {
        let channel = process::dial(member.client_url()).await?;
        let mut auth = AuthClient::new(channel.clone());
        let (name, password) = ("root".to_owned(), password("root"));
        let user = pb::AuthUserAddRequest {
            name: name.clone(),
            password: password.clone(),
            ..Default::default()
        };
        auth.user_add(user).await?;
        auth.role_add(pb::AuthRoleAddRequest { name: name.clone() }).await?;
        let grant = pb::AuthUserGrantRoleRequest { user: name.clone(), role: name.clone() };
        auth.user_grant_role(grant).await?;
        auth.auth_enable(pb::AuthEnableRequest {}).await?;
        let request = pb::AuthenticateRequest { name, password };
        let token = auth.authenticate(request).await?.into_inner().token;
        Ok(Self { channel, token })
    }

    /// Sends a put and a user list request with this token, and returns both responses as text.
    async fn responses(&self, token: &str) -> Result<String> {
        let put = pb::PutRequest { key: "a".into(), ..Default::default() };
        let put = KvClient::new(self.channel.clone()).put(with_token(token, put)?).await;
        let mut auth = AuthClient::new(self.channel.clone());
        let users = auth.user_list(with_token(token, pb::AuthUserListRequest {})?).await;
        let put = text(put, |response| header(&mut response.header));
        Ok(format!("{put}; {}", text(users, |response| header(&mut response.header))))
    }
}

fn with_token<T>(token: &str, message: T) -> Result<Request<T>> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("token", token.parse()?);
    Ok(request)
}

async fn compare([etcd, engram]: &[JwtSide; 2], key: &Key) -> Result<(u64, Vec<String>)> {
    let mut findings = Vec::new();
    let (from_etcd, from_engram) = (parts(&etcd.token)?, parts(&engram.token)?);
    let (etcd_form, engram_form) = (form(&from_etcd)?, form(&from_engram)?);
    if etcd_form != engram_form {
        findings.push(format!("the tokens: etcd {etcd_form}, engram {engram_form}"));
    }
    let mut compared = 1;
    for (name, token, is_good) in tokens(&from_etcd, &from_engram, key)? {
        let (from_etcd, from_engram) =
            (etcd.responses(&token).await?, engram.responses(&token).await?);
        compared += 1;
        if from_etcd != from_engram || from_etcd.contains("error") == is_good {
            findings.push(format!("{name}:\n    etcd:   {from_etcd}\n    engram: {from_engram}"));
        }
    }
    Ok((compared, findings))
}

/// Splits a token into its encoded header, claims and signature.
fn parts(token: &str) -> Result<[String; 3]> {
    let parts: Vec<String> = token.split('.').map(str::to_owned).collect();
    <[String; 3]>::try_from(parts).ok().context("a JWT has three parts")
}

/// Describes a token's format: its header, its claims without the expiry time, and its signature's
/// length.
fn form([head, claims, signature]: &[String; 3]) -> Result<String> {
    let read = |part: &String| -> Result<serde_json::Value> {
        Ok(serde_json::from_slice(&BASE64.decode(part)?)?)
    };
    let mut claims = read(claims)?;
    let end = claims.get_mut("exp").map(serde_json::Value::take);
    let has_end = end.is_some_and(|end| end.is_u64());
    // All signatures of one method have the same length.
    let length = BASE64.decode(signature)?.len();
    Ok(format!("{} {claims}, an end {has_end}, {length} bytes", read(head)?))
}

/// Returns the tokens to present to both servers, each with whether it is valid.
fn tokens(
    [head, claims, signature]: &[String; 3],
    from_engram: &[String; 3],
    key: &Key,
) -> Result<Vec<(&'static str, String, bool)>> {
    let other_claims = BASE64.encode(br#"{"username":"root","revision":1000,"exp":99999999999}"#);
    let unsigned = BASE64.encode(br#"{"alg":"none","typ":"JWT"}"#);
    let mut changed = BASE64.decode(signature)?;
    changed[5] ^= 1;
    let hmac = BASE64.encode(br#"{"alg":"HS256","typ":"JWT"}"#);
    // A well-known attack: sign with the public key, which is not secret, as the HMAC secret.
    let secret = std::fs::read(key.public.as_ref().unwrap_or(&key.private))?;
    let signed = format!("{hmac}.{claims}");
    let forged = BASE64.encode(hmac_sha256(&secret, signed.as_bytes()));
    let is_secret = key.public.is_none() && *head == hmac_head(head)?;
    Ok(vec![
        ("etcd's own token", format!("{head}.{claims}.{signature}"), true),
        ("Engram's own token", from_engram.join("."), true),
        ("with a bit changed", format!("{head}.{claims}.{}", BASE64.encode(changed)), false),
        ("with other claims", format!("{head}.{other_claims}.{signature}"), false),
        ("unsigned", format!("{unsigned}.{claims}."), false),
        ("unsigned with a signature", format!("{unsigned}.{claims}.{signature}"), false),
        ("without a signature", format!("{head}.{claims}."), false),
        ("of two parts", format!("{head}.{claims}"), false),
        ("of four parts", format!("{head}.{claims}.{signature}.{signature}"), false),
        ("signed with the public key as a secret", format!("{signed}.{forged}"), is_secret),
    ])
}

/// Returns the header if its method is HS256, like that of the forged token, and otherwise an empty
/// string.
fn hmac_head(head: &str) -> Result<String> {
    let read: serde_json::Value = serde_json::from_slice(&BASE64.decode(head)?)?;
    Ok(if read["alg"] == "HS256" { head.to_owned() } else { String::new() })
}

/// Computes HMAC-SHA256 as defined in RFC 2104.
fn hmac_sha256(secret: &[u8], text: &[u8]) -> Vec<u8> {
    let mut block = [0_u8; 64];
    match secret.len() {
        0..=64 => block[..secret.len()].copy_from_slice(secret),
        _ => block[..32].copy_from_slice(&Sha256::digest(secret)),
    }
    let inner = Sha256::new_with_prefix(block.map(|byte| byte ^ 0x36)).chain_update(text);
    let outer = Sha256::new_with_prefix(block.map(|byte| byte ^ 0x5c));
    outer.chain_update(inner.finalize()).finalize().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hmac_sha256_matches_the_rfc_test_vector() {
        // The expected value is from RFC 4231, test case 2.
        let digest = hmac_sha256(b"Jefe", b"what do ya want for nothing?");
        assert_eq!(digest[..4], [0x5b, 0xdc, 0xc1, 0x46]);
    }
}
