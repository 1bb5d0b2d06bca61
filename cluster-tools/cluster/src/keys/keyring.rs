//! The keyring: the CAs, the service account keys and the encryption keys of a cluster.
//!
//! Invariants: every change raises the generation by one, and servers whose generations differ by
//! one work together. An encryption key is never deleted, because the store's history, a write in
//! flight or an older snapshot may need it.
//!
//! Must not know: the store, and other servers.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use api_storage::encryption::EncryptionConfiguration;
use apiserver::serve::pki;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use credentials::digest::sha256_hex;
use credentials::issuer::new_key;
use credentials::{Authority, SigningKey, pem};
use crypto_secretbox::aead::Aead as _;
use crypto_secretbox::{KeyInit as _, XSalsa20Poly1305};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::ca::{Ca, CaName};

const FORMAT_VERSION: u32 = 1;
const NONCE_BYTES: usize = 24;

/// The content of `keyring.json`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Keyring {
    version: u32,
    pub(crate) generation: u64,
    kubernetes_ca: KeyVersions<Ca>,
    front_proxy_ca: KeyVersions<Ca>,
    store_ca: KeyVersions<Ca>,
    peer_ca: KeyVersions<Ca>,
    /// The private keys of service account tokens, as PEM.
    pub(super) service_account: KeyVersions<String>,
    pub(super) encryption: KeyVersions<EncryptionKey>,
    /// The encryption keys of finished rotations, which only decrypt.
    pub(super) retired_encryption: Vec<EncryptionKey>,
    /// The `resources` of the `EncryptionConfiguration` of an adopted control plane. The list is
    /// empty if that control plane encrypted nothing.
    pub(crate) inherited_encryption: Option<Vec<Value>>,
    /// The fields of later releases, which are passed on unchanged.
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

/// A key that is in use, and the other key that is accepted while it is rotated.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyVersions<T> {
    pub(crate) current: T,
    pub(super) next: Option<T>,
    pub(crate) previous: Option<T>,
}

/// A key of the `secretbox` provider, in the form of an `EncryptionConfiguration`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EncryptionKey {
    pub(crate) name: String,
    secret: String,
}

impl Keyring {
    /// Creates the keys of a new cluster.
    pub(crate) fn generate() -> Result<Self> {
        let ca = |name| Ca::generate(name, None).map(KeyVersions::new);
        Ok(Keyring {
            version: FORMAT_VERSION,
            generation: 1,
            kubernetes_ca: ca(CaName::Kubernetes)?,
            front_proxy_ca: ca(CaName::FrontProxy)?,
            store_ca: ca(CaName::Store)?,
            peer_ca: ca(CaName::Peer)?,
            service_account: KeyVersions::new(new_key()?),
            encryption: KeyVersions::new(EncryptionKey::generate()),
            retired_encryption: Vec::new(),
            inherited_encryption: None,
            unknown: Map::new(),
        })
    }

    /// Creates the keys of a cluster that continues a single control plane. The CA, the front
    /// proxy's CA if there is one, and the service account key come from its certificate folder.
    pub(crate) fn adopt(cert_dir: &Path) -> Result<Self> {
        let read_ca = |name: &str| {
            let [certificate, key] = ["crt", "key"].map(|it| cert_dir.join(format!("{name}.{it}")));
            Ca::adopt(&read_text(&certificate)?, &read_text(&key)?)
                .with_context(|| format!("cannot use the CA {}", certificate.display()))
        };
        let mut keyring = Self::generate()?;
        keyring.kubernetes_ca.current = read_ca("ca")?;
        if cert_dir.join("front-proxy-ca.crt").exists() {
            keyring.front_proxy_ca.current = read_ca("front-proxy-ca")?;
        }
        let path = pki::token_key_file(cert_dir);
        let key = pem::private_key(read_text(&path)?.as_bytes())
            .with_context(|| format!("cannot use {}", path.display()))?;
        keyring.service_account.current = pem::encode_private_key(&key);
        keyring.validate()?;
        Ok(keyring)
    }

    /// Keeps the data of an adopted control plane readable, given its `EncryptionConfiguration`.
    /// The servers then rewrite its Secrets with the cluster's key. Other resources keep theirs.
    pub(crate) fn inherit_encryption(&mut self, configuration: Option<Value>) -> Result<()> {
        let entries = configuration.and_then(|it| it["resources"].as_array().cloned());
        self.inherited_encryption = Some(entries.unwrap_or_default());
        let has_kms = self.inherited_providers().any(|provider| provider.get("kms").is_some());
        ensure!(!has_kms, "a cluster cannot use a KMS plugin: first migrate to a local key");
        EncryptionConfiguration::parse(&self.encryption_configuration())?;
        Ok(())
    }

    /// Returns the path of the keyring in a server's folder.
    pub(crate) fn path(folder: &Path) -> PathBuf {
        folder.join("keyring.json")
    }

    /// Reads the keyring of a server's folder.
    pub(crate) fn load(folder: &Path) -> Result<Self> {
        Self::read(&Self::path(folder))
    }

    pub(crate) fn read(path: &Path) -> Result<Self> {
        Self::parse(&read_text(path)?).with_context(|| format!("cannot use {}", path.display()))
    }

    /// Parses and validates the text of a keyring.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        // The parser's own message may quote a key.
        let keyring: Self = serde_json::from_str(text.trim_start_matches('\u{feff}'))
            .map_err(|error| anyhow!("the keyring is damaged in line {}", error.line()))?;
        keyring.validate()?;
        Ok(keyring)
    }

    /// Writes the keyring into a server's folder, which must exist.
    ///
    /// *Durability*: the file is replaced atomically, and synced.
    pub(crate) fn save(&self, folder: &Path) -> Result<()> {
        self.write(&Self::path(folder))
    }

    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        self.validate()?;
        durable::replace(path, &format!("{:#}\n", json!(self)))
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// Returns the certificates that are trusted for a CA, as PEM. The CA that signs comes first.
    pub(crate) fn ca_bundle(&self, name: CaName) -> String {
        self.ca(name).iter().map(|ca| ca.certificate.as_str()).collect()
    }

    /// Returns whether rotations have turned `older` into this keyring.
    pub(crate) fn descends_from(&self, older: &Self) -> bool {
        let is_kept = |key| self.encryption_keys().any(|it| it == key);
        self.generation > older.generation && older.encryption_keys().all(is_kept)
    }

    /// Returns whether both keyrings go back to the same `init`.
    pub(crate) fn is_related_to(&self, other: &Self) -> bool {
        self.encryption_keys().any(|key| other.encryption_keys().any(|it| it == key))
    }

    /// Returns a public name that no rotation changes: that of the first encryption key.
    pub(crate) fn origin(&self) -> &str {
        let KeyVersions { current, previous, .. } = &self.encryption;
        &self.retired_encryption.first().or(previous.as_ref()).unwrap_or(current).name
    }

    /// Returns the digests by which server tokens pin the peer CAs. The CA that signs comes first.
    pub(crate) fn peer_ca_digests(&self) -> Result<Vec<String>> {
        let cas = pem::certificates(self.ca_bundle(CaName::Peer).as_bytes())?;
        Ok(cas.iter().map(|ca| sha256_hex(ca)).collect())
    }

    /// Returns a digest that identifies the keys, and reveals nothing about them.
    pub(crate) fn digest(&self) -> String {
        let mut parts = vec![self.generation.to_string()];
        parts.extend(CaName::ALL.map(|name| self.ca_bundle(name)));
        parts.extend(self.service_account.iter().cloned());
        parts.extend(self.encryption_keys().map(|key| key.secret.clone()));
        sha256_hex(parts.join("\n").as_bytes())
    }

    pub(crate) fn ca(&self, name: CaName) -> &KeyVersions<Ca> {
        match name {
            CaName::Kubernetes => &self.kubernetes_ca,
            CaName::FrontProxy => &self.front_proxy_ca,
            CaName::Store => &self.store_ca,
            CaName::Peer => &self.peer_ca,
        }
    }

    pub(super) fn ca_mut(&mut self, name: CaName) -> &mut KeyVersions<Ca> {
        match name {
            CaName::Kubernetes => &mut self.kubernetes_ca,
            CaName::FrontProxy => &mut self.front_proxy_ca,
            CaName::Store => &mut self.store_ca,
            CaName::Peer => &mut self.peer_ca,
        }
    }

    /// Returns all encryption keys. The key that encrypts comes first.
    pub(crate) fn encryption_keys(&self) -> impl Iterator<Item = &EncryptionKey> {
        self.encryption.iter().chain(&self.retired_encryption)
    }

    /// Returns the API server's `EncryptionConfiguration`. Its `identity` provider reads the
    /// Secrets that an adopted control plane stored without encryption.
    pub(crate) fn encryption_configuration(&self) -> String {
        let keys: Vec<_> = self.encryption_keys().collect();
        let mut providers = vec![json!({"secretbox": {"keys": keys}}), json!({"identity": {}})];
        providers.extend(self.inherited_providers().cloned());
        let mut entries = vec![json!({"resources": ["secrets"], "providers": providers})];
        entries.extend(self.inherited_encryption.iter().flatten().cloned());
        let configuration = json!({
            "apiVersion": "apiserver.config.k8s.io/v1",
            "kind": "EncryptionConfiguration",
            "resources": entries,
        });
        format!("{configuration:#}\n")
    }

    fn inherited_providers(&self) -> impl Iterator<Item = &Value> {
        let entries = self.inherited_encryption.iter().flatten();
        entries.filter_map(|entry| entry.get("providers")?.as_array()).flatten()
    }

    fn validate(&self) -> Result<()> {
        let version = self.version;
        ensure!(version <= FORMAT_VERSION, "version {version} of the keyring needs a newer Engram");
        for name in CaName::ALL {
            for ca in self.ca(name).iter() {
                Authority::from_pem(&ca.certificate, &ca.key)
                    .with_context(|| format!("the {} CA is damaged", name.as_str()))?;
            }
        }
        for key in self.service_account.iter() {
            SigningKey::from_pem(key).context("the service account key is damaged")?;
        }
        for EncryptionKey { name, secret } in self.encryption_keys() {
            let is_whole = STANDARD.decode(secret).is_ok_and(|bytes| bytes.len() == 32);
            ensure!(is_whole, "the encryption key {name} is damaged");
        }
        Ok(())
    }
}

/// The debug output never includes a key.
impl std::fmt::Debug for Keyring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keyring").field("generation", &self.generation).finish_non_exhaustive()
    }
}

impl<T> KeyVersions<T> {
    fn new(current: T) -> Self {
        KeyVersions { current, next: None, previous: None }
    }

    /// Returns the accepted keys. The key that is in use comes first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        std::iter::once(&self.current).chain(&self.next).chain(&self.previous)
    }
}

impl EncryptionKey {
    /// Creates a key. Its name is random, because a restored cluster repeats generations.
    pub(super) fn generate() -> Self {
        let name = format!("key-{:016x}", rand::random::<u64>());
        EncryptionKey { name, secret: STANDARD.encode(rand::random::<[u8; 32]>()) }
    }

    /// Encrypts a record, and returns its nonce and its ciphertext in base64.
    pub(crate) fn seal(&self, plain: &[u8]) -> Result<String> {
        let nonce: [u8; NONCE_BYTES] = rand::random();
        let sealed = self.cipher()?.encrypt(&nonce.into(), plain).ok().context("cannot encrypt")?;
        Ok(STANDARD.encode([&nonce[..], &sealed].concat()))
    }

    /// Decrypts the result of [`Self::seal`]. Returns `None` if it is damaged.
    pub(crate) fn open(&self, text: &str) -> Option<Vec<u8>> {
        let bytes = STANDARD.decode(text).ok()?;
        let (nonce, sealed) = bytes.split_first_chunk::<NONCE_BYTES>()?;
        self.cipher().ok()?.decrypt(nonce.into(), sealed).ok()
    }

    fn cipher(&self) -> Result<XSalsa20Poly1305> {
        let cipher = XSalsa20Poly1305::new_from_slice(&STANDARD.decode(&self.secret)?);
        cipher.ok().context("the encryption key is damaged")
    }
}

fn read_text(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}
