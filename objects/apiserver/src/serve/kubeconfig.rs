//! Writes kubeconfig files: the server's address and a user's credentials.
//!
//! Invariant: an existing file is changed only if it holds a certificate that Engram issued, and
//! then only in Engram's own entries.

use std::io;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use credentials::issuer::PemPair;
use credentials::reload::PairFiles;
use schema::decode::{self, Limits};
use serde_json::{Value, json};

use super::pki::{self, PkiError};

/// The name of the cluster and of the context.
const NAME: &str = "engram";

/// A kubeconfig with one cluster, one user and one context.
#[derive(Debug, Clone)]
pub struct Kubeconfig(Value);

impl Kubeconfig {
    /// Builds a kubeconfig in which the user name is prefixed, so `admin` becomes `engram-admin`.
    /// `server` is a URL, and `cas` is PEM.
    pub fn new(user: &str, server: String, cas: &str, client: &PemPair) -> Result<Self, PkiError> {
        let source = format!("the client certificate of {user}");
        let certificate = pki::plain_certificates(&client.certificate, &source)?;
        let key = credentials::pem::encode_private_key(&pki::private_key(&client.key, &source)?);
        let user = format!("{NAME}-{user}");
        Ok(Kubeconfig(json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": NAME, "cluster": {
                "server": server,
                "certificate-authority-data": STANDARD.encode(cas),
            }}],
            "users": [{"name": user, "user": {
                "client-certificate-data": STANDARD.encode(certificate),
                "client-key-data": STANDARD.encode(key),
            }}],
            "contexts": [{"name": NAME, "context": {"cluster": NAME, "user": user}}],
            "current-context": NAME,
        })))
    }

    /// Refers to the user's certificate and key by file path instead of embedding them, so that a
    /// client sees renewals.
    pub fn with_files(mut self, files: &PairFiles) -> Self {
        if let (Some(certificate), Some(key)) = (files.certificate.to_str(), files.key.to_str()) {
            self.0["users"][0]["user"] =
                json!({"client-certificate": certificate, "client-key": key});
        }
        self
    }

    /// Refers to the trusted certificates by file path instead of embedding them, if `path` is a
    /// regular file.
    pub fn with_ca_file(mut self, path: &Path) -> Self {
        if let Some(path) = path.to_str().filter(|_| path.is_file()) {
            let cluster = &mut self.0["clusters"][0]["cluster"];
            *cluster = json!({"server": cluster["server"], "certificate-authority": path});
        }
        self
    }

    /// Returns the kubeconfig as JSON, which is also valid YAML.
    pub fn text(&self) -> String {
        format!("{:#}\n", self.0)
    }

    /// Creates or updates the kubeconfig file, readable only by its owner.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        let Some(text) = durable::read_if_present(path)? else {
            let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
            parent.map_or(Ok(()), durable::make_folder)?;
            return durable::create(path, &self.text());
        };
        // `kubectl config` rewrites the file as YAML.
        let old = decode::yaml(text.as_bytes(), Limits::default()).ok().map(|it| it.value);
        match old.clone().and_then(|old| self.merge_into(old)) {
            new @ Some(_) if new == old => Ok(()),
            Some(new) if !path.is_symlink() => durable::replace(path, &Self(new).text()),
            _ => {
                let path = path.display().to_string();
                tracing::warn!(
                    path,
                    "Engram did not create this kubeconfig, and leaves it as it is"
                );
                Ok(())
            }
        }
    }

    /// Updates Engram's entries in a kubeconfig. Returns `None` if it has none.
    fn merge_into(&self, mut file: Value) -> Option<Value> {
        let user = self.entry_in(&mut file, "users", "user")?;
        let certificate = values::base64::decode(user["client-certificate-data"].as_str()?).ok()?;
        if !pki::is_issued_by_engram(&String::from_utf8_lossy(&certificate)) {
            return None;
        }
        for (list, kind) in [("users", "user"), ("clusters", "cluster")] {
            let fields = self.0[list][0][kind].as_object()?.clone();
            self.entry_in(&mut file, list, kind)?.as_object_mut()?.extend(fields);
        }
        Some(file)
    }

    fn entry_in<'a>(&self, file: &'a mut Value, list: &str, kind: &str) -> Option<&'a mut Value> {
        let mut entries = file.get_mut(list)?.as_array_mut()?.iter_mut();
        entries.find(|entry| entry["name"] == self.0[list][0]["name"])?.get_mut(kind)
    }
}
