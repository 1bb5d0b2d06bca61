//! Reads the address of a webhook, and the credentials for it, from a kubeconfig file.
//!
//! Invariant: a setting that would change the route or the identity of a call, and that Engram does
//! not support, is rejected.

use std::path::Path;
use std::sync::Arc;

use api_base::calls::{CallCredentials, CredentialsByHost, EgressNetwork, UrlClient};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use credentials::handshake::certified_key;
use credentials::pem;
use credentials::reload::FileReader;
use http::HeaderValue;
use rustls::sign::CertifiedKey;
use schema::Value;
use url::Url;

use crate::configuration::{self, ConfigurationError, InvalidSetting, require};

/// The URL of a webhook, and a client with the credentials for it.
#[derive(Debug)]
pub(super) struct WebhookConnection {
    pub(super) url: Url,
    pub(super) authorization: Option<HeaderValue>,
    pub(super) client: UrlClient,
}

impl WebhookConnection {
    pub(super) fn read(reader: &mut FileReader, path: &Path) -> Result<Self, ConfigurationError> {
        let folder = path.parent().unwrap_or(Path::new(""));
        configuration::load(reader, path, |file: Value, reader| {
            Self::from_file(&file, &mut ReferencedFiles { reader, folder })
        })
    }

    fn from_file(file: &Value, files: &mut ReferencedFiles<'_>) -> Result<Self, InvalidSetting> {
        let context = &find(file, "contexts", text(file, "current-context"))["context"];
        let cluster = &find(file, "clusters", text(context, "cluster"))["cluster"];
        require(!cluster.is_null(), "current-context", "must name a context that has a cluster")?;
        require(text(cluster, "proxy-url").is_empty(), "proxy-url", "is not supported")?;
        let url = parse_server(text(cluster, "server"))?;
        // Compat: credentials are sent only over TLS.
        let user = match url.scheme() {
            "https" => &find(file, "users", text(context, "user"))["user"],
            _ => &Value::Null,
        };
        let CallCredentials { identity, authorization } = files.read_user(user)?;
        let cas = files.read(cluster, "certificate-authority")?;
        let is_insecure = cluster["insecure-skip-tls-verify"] == true;
        let reason = "cannot be used with certificate-authority";
        require(!is_insecure || cas.is_none(), "insecure-skip-tls-verify", reason)?;
        require(cas.as_ref().is_none_or(|it| !it.is_empty()), "certificate-authority", "is empty")?;
        let cas = (!is_insecure).then(|| cas.unwrap_or_default());
        let name = Some(text(cluster, "tls-server-name")).filter(|name| !name.is_empty());
        let client = UrlClient::new(cas.as_deref(), identity, name, EgressNetwork::ControlPlane);
        let client = client.map_err(|error| InvalidSetting::new("cluster", error))?;
        Ok(Self { url, authorization, client })
    }
}

/// Reads a kubeconfig whose users are named after the servers that receive their credentials.
pub(super) fn read_users(
    reader: &mut FileReader,
    path: &Path,
) -> Result<CredentialsByHost, ConfigurationError> {
    let folder = path.parent().unwrap_or(Path::new(""));
    configuration::load(reader, path, |file: Value, reader| {
        // A file that is being rewritten is empty for a moment, and must not remove credentials.
        require(file.is_object(), "kubeconfig", "is empty or is not an object")?;
        let mut files = ReferencedFiles { reader, folder };
        let mut users = CredentialsByHost::default();
        for entry in file["users"].as_array().into_iter().flatten() {
            users.0.insert(text(entry, "name").to_owned(), files.read_user(&entry["user"])?);
        }
        // Compat: the user of the current context is the last choice.
        let context = &find(&file, "contexts", text(&file, "current-context"))["context"];
        if let Some(user) = users.0.get(text(context, "user")).cloned() {
            users.0.entry("*".to_owned()).or_insert(user);
        }
        Ok(users)
    })
}

fn text<'a>(entry: &'a Value, field: &str) -> &'a str {
    entry[field].as_str().unwrap_or_default()
}

/// Returns the entry with this name from a list of the kubeconfig, or null.
fn find<'a>(file: &'a Value, list: &str, name: &str) -> &'a Value {
    let mut entries = file[list].as_array().into_iter().flatten();
    entries.find(|entry| text(entry, "name") == name).unwrap_or(&Value::Null)
}

fn parse_server(server: &str) -> Result<Url, InvalidSetting> {
    let mut url = Url::parse(server).map_err(|error| InvalidSetting::new("server", error))?;
    require(matches!(url.scheme(), "http" | "https"), "server", "must be an http or https URL")?;
    let has_user = !url.username().is_empty() || url.password().is_some();
    require(!has_user, "server", "must not contain a user name or password; set them in users")?;
    // Compat: client-go drops a trailing slash and the query.
    let path = url.path().trim_end_matches('/').to_owned();
    url.set_path(&path);
    url.set_query(None);
    url.set_fragment(None);
    Ok(url)
}

/// Reads the files that a kubeconfig refers to. Their paths are relative to its folder.
struct ReferencedFiles<'a> {
    reader: &'a mut FileReader,
    folder: &'a Path,
}

impl ReferencedFiles<'_> {
    /// Returns the content of the field `FIELD-data`, or else of the file that `FIELD` names.
    fn read(&mut self, entry: &Value, field: &str) -> Result<Option<Vec<u8>>, InvalidSetting> {
        let content = match (text(entry, &format!("{field}-data")), text(entry, field)) {
            ("", "") => return Ok(None),
            ("", path) => self.reader.read(&self.folder.join(path)).map_err(|it| it.to_string()),
            (data, _) => values::base64::decode(data).map_err(|it| it.to_string()),
        };
        content.map(Some).map_err(|error| InvalidSetting::new(field, error))
    }

    fn read_user(&mut self, user: &Value) -> Result<CallCredentials, InvalidSetting> {
        for field in ["exec", "auth-provider", "as"] {
            require(user[field].is_null(), field, "is not supported")?;
        }
        let identity = self.read_identity(user)?;
        Ok(CallCredentials { identity, authorization: self.read_authorization(user)? })
    }

    fn read_identity(&mut self, user: &Value) -> Result<Option<Arc<CertifiedKey>>, InvalidSetting> {
        let Some(chain) = self.read(user, "client-certificate")? else { return Ok(None) };
        let chain = pem::certificates(&chain);
        let chain = chain.map_err(|error| InvalidSetting::new("client-certificate", error))?;
        let key = pem::private_key(&self.read(user, "client-key")?.unwrap_or_default());
        let key = key.map_err(|error| InvalidSetting::new("client-key", error))?;
        let pair = certified_key(chain, &key);
        Ok(Some(Arc::new(pair.map_err(|error| InvalidSetting::new("client-key", error))?)))
    }

    fn read_authorization(&mut self, user: &Value) -> Result<Option<HeaderValue>, InvalidSetting> {
        let header = match (self.read(user, "tokenFile")?, text(user, "token")) {
            (Some(token), _) => format!("Bearer {}", String::from_utf8_lossy(&token).trim()),
            (None, "") if text(user, "username").is_empty() => return Ok(None),
            (None, "") => {
                let pair = format!("{}:{}", text(user, "username"), text(user, "password"));
                format!("Basic {}", STANDARD.encode(pair))
            }
            (None, token) => format!("Bearer {token}"),
        };
        let header = HeaderValue::from_bytes(header.as_bytes());
        let mut header = header.map_err(|error| InvalidSetting::new("token", error))?;
        header.set_sensitive(true);
        Ok(Some(header))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(cluster: &str, user: &str) -> Result<WebhookConnection, ConfigurationError> {
        let folder = tempfile::tempdir().expect("a folder");
        let file = format!(
            "{{current-context: x, contexts: [{{name: x, context: {{cluster: c, user: u}}}}], \
             clusters: [{{name: c, cluster: {{{cluster}}}}}], \
             users: [{{name: u, user: {{{user}}}}}]}}"
        );
        for (name, text) in [("kubeconfig", &*file), ("token", "filed\n"), ("empty", "")] {
            std::fs::write(folder.path().join(name), text).expect("written");
        }
        WebhookConnection::read(&mut FileReader::default(), &folder.path().join("kubeconfig"))
    }

    #[test]
    fn webhook_credentials_are_sent_only_over_tls() {
        let secure = "server: 'https://127.0.0.1/a/', insecure-skip-tls-verify: true";
        for (cluster, user, wanted) in [
            (secure, "token: t", Some("Bearer t")),
            (secure, "tokenFile: token", Some("Bearer filed")),
            (secure, "username: a, password: b", Some("Basic YTpi")),
            ("server: 'http://127.0.0.1/a'", "token: t", None),
        ] {
            let connection = read(cluster, user).expect(user);
            let header = connection.authorization.as_ref().and_then(|it| it.to_str().ok());
            assert_eq!((header, connection.url.path()), (wanted, "/a"));
        }
    }

    #[test]
    fn unsupported_or_invalid_webhook_kubeconfig_is_rejected() {
        let server = "server: 'https://127.0.0.1'";
        for (cluster, user, wanted) in [
            ("", "exec: {command: x}", "exec: is not supported"),
            ("", "client-certificate: token", "client-"),
            ("proxy-url: 'http://127.0.0.1'", "", "proxy-url: is not supported"),
            ("certificate-authority: missing", "", "cannot read"),
            ("certificate-authority: empty", "", "certificate-authority: is empty"),
            ("certificate-authority: token", "", "unable to load root certificates"),
            ("certificate-authority: token, insecure-skip-tls-verify: true", "", "cannot be used"),
        ] {
            let error = read(&format!("{server}, {cluster}"), user).expect_err(wanted).to_string();
            assert!(error.contains(wanted), "{error}");
        }
        for server in ["", "server: 'ftp://127.0.0.1'", "server: 'https://a:b@127.0.0.1'"] {
            assert!(read(server, "").is_err(), "{server}");
        }
    }
}
