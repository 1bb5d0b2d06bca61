//! The webhook, the keys and the variables that one file of cases uses.

use std::collections::HashMap;
use std::path::Path;

use anyhow::{Context, Result, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use credentials::SigningKey;
use credentials::digest::sha256_hex;
use rig::x509::{self, DAY, Issuer, Pair, UTF8, der};
use serde_json::{Value, json};

use super::cases::split_word;
use super::user::JSON;
use crate::webhook_server::{Reply, WebhookIdentity, WebhookServer};

/// The encoded identifier of the attribute with a user's UID, 1.3.6.1.4.1.57683.2.
const UID_ATTRIBUTE: &[u8] = b"\x06\x09\x2b\x06\x01\x04\x01\x83\xc2\x53\x02";

pub(super) struct CaseFixtures {
    pub(super) webhook: WebhookServer,
    variables: HashMap<String, String>,
    webhook_ca: String,
    authorities: HashMap<&'static str, Issuer>,
    issuer_key: String,
    /// The hash of the client certificate that was issued last.
    fingerprint: Option<String>,
}

impl CaseFixtures {
    pub(super) async fn new() -> Result<Self> {
        let identity = WebhookIdentity::generate();
        let mut fixtures = Self {
            webhook: WebhookServer::start(&identity).await?,
            variables: HashMap::new(),
            webhook_ca: String::from_utf8(STANDARD.decode(&identity.ca_bundle)?)?,
            authorities: ["users", "proxies", "strangers"].map(|it| (it, Issuer::new(it))).into(),
            issuer_key: rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?
                .serialize_pem(),
            fingerprint: None,
        };
        let url = fixtures.webhook.url();
        fixtures.set("webhook-port", url.rsplit(':').next().unwrap_or_default().to_owned());
        fixtures.set("webhook", url);
        fixtures.set("ca", identity.ca_bundle);
        fixtures.set("ca-json", json!(fixtures.webhook_ca).to_string());
        Ok(fixtures)
    }

    /// Writes the CAs and the issuer's key into a server's working directory.
    pub(super) fn write_files(&mut self, folder: &Path) -> Result<()> {
        self.set("folder", folder.display().to_string());
        for (name, authority) in &self.authorities {
            let path = folder.join(name);
            authority.pair.write(&path.with_extension("crt"), &path.with_extension("key"))?;
        }
        std::fs::write(folder.join("webhook.crt"), &self.webhook_ca)?;
        Ok(std::fs::write(folder.join("issuer.key"), &self.issuer_key)?)
    }

    pub(super) fn set(&mut self, name: &str, value: String) {
        self.variables.insert(name.to_owned(), value);
    }

    pub(super) fn expand(&self, line: &str) -> String {
        self.variables.iter().fold(line.to_owned(), |line, (name, value)| {
            line.replace(&format!("${{{name}}}"), value)
        })
    }

    /// Replaces the webhook's URL and the hash of the client's certificate with constants.
    pub(super) fn normalize(&self, line: &str) -> String {
        let line = line.replace(&self.webhook.url(), "https://webhook");
        self.fingerprint.iter().fold(line, |line, hash| line.replace(hash, "fingerprint"))
    }

    /// Sets the status code and the body with which the webhook responds at a path.
    pub(super) fn serve(&self, path: &str, code: u16, body: String) {
        self.webhook.set_reply(path, Reply::Raw(code, JSON.to_owned(), body));
    }

    /// Serves the discovery document and the key of an OpenID issuer.
    pub(super) fn serve_issuer(&self, path: &str) -> Result<()> {
        let url = self.webhook.url() + path;
        let discovery = json!({"issuer": url, "jwks_uri": format!("{url}/keys")});
        self.serve(&format!("{path}/.well-known/openid-configuration"), 200, discovery.to_string());
        let key = SigningKey::from_pem(&self.issuer_key)?.public().to_jwk();
        self.serve(&format!("{path}/keys"), 200, json!({"keys": [key]}).to_string());
        Ok(())
    }

    /// Signs claims, and sets the variable `token`.
    pub(super) fn sign(&mut self, key_file: &Path, claims: &Value) -> Result<String> {
        let key = SigningKey::from_pem(&std::fs::read_to_string(key_file)?)?;
        let token = credentials::token::sign(&key, claims)?;
        self.set("token", token.clone());
        Ok(token)
    }

    /// Issues a client certificate for a description such as `users CN=ann O=staff`.
    pub(super) fn issue_certificate(&mut self, description: &str) -> Result<Pair> {
        let (authority, attributes) = split_word(description);
        let mut subject = Vec::new();
        let mut end = x509::now() + DAY;
        for attribute in attributes.split_whitespace() {
            match attribute.split_once('=') {
                Some(("CN", name)) => subject.push(x509::cn(name)),
                Some(("O", group)) => subject.push(x509::org(group)),
                Some(("UID", uid)) => {
                    subject.push(der(0x30, &[UID_ATTRIBUTE, &der(UTF8, &[uid.as_bytes()])]));
                }
                None if attribute == "expired" => end -= 2 * DAY,
                _ => bail!("{attribute:?} is not an attribute"),
            }
        }
        let authority = self.authorities.get(authority).context("the CA is unknown")?;
        let pair = authority.issue_during(&subject, end - 2 * DAY..end);
        let chain = credentials::pem::certificates(pair.certificate.as_bytes())?;
        self.fingerprint = chain.first().map(|leaf| sha256_hex(leaf));
        Ok(pair)
    }
}
