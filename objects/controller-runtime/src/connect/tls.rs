//! Builds the TLS configuration for a kubeconfig, using the certificate parsers and the verifier
//! that all of Engram shares.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use credentials::handshake::certified_key;
use credentials::reload::FileReader;
use credentials::{ServerTrust, TrustedCertificates, pem};
use k8s_openapi::ByteString;
use kube::Config;
use kube::client::ConfigExt as _;
use kube::config::{AuthInfo, Kubeconfig};
use rustls::ClientConfig;
use rustls::client::ResolvesClientCert;
use rustls::sign::SingleCertAndKey;
use serde_json::{Value, json};

use super::{ConnectError, InProcessServer, parse_kubeconfig};

const CA: &str = "certificate-authority";
const CERTIFICATE: &str = "client-certificate";

/// Where the certificates of a client come from.
#[derive(Clone, Default)]
pub(super) struct TlsSource {
    /// The kubeconfig as it was loaded at startup.
    pub(super) kubeconfig: Kubeconfig,
    /// The file from which the kubeconfig is read again.
    pub(super) file: Option<PathBuf>,
    /// Whether the user's client certificate is omitted.
    pub(super) is_anonymous: bool,
    /// The server that gets the client certificate and the requests without a socket.
    pub(super) in_process: Option<InProcessServer>,
}

impl TlsSource {
    /// Reads the certificates and builds the TLS configuration. The server address and whether the
    /// server is verified come from `config`, which is never reloaded.
    pub(super) fn read(
        &self,
        config: &Config,
        reader: &mut FileReader,
    ) -> Result<ClientConfig, ConnectError> {
        let (cluster, user) = self.entries(reader)?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let trust = match read_field(&cluster, CA, reader)? {
            _ if config.accept_invalid_certs => ServerTrust::anyone(Arc::clone(&provider)),
            Some(file) => {
                let cas = read_cas(&file)?;
                self.record_expiry(&cluster, CA, &file, reader);
                ServerTrust::from_cas(Arc::clone(&provider), cas)
            }
            None => ServerTrust::from_system(Arc::clone(&provider)),
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the default provider has the default versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(trust));
        let identity = match plugin_identity(config)? {
            None if !self.is_anonymous => {
                if let Some(file) = read_field(&user, CERTIFICATE, reader)? {
                    self.record_expiry(&user, CERTIFICATE, &file, reader);
                }
                read_identity(&user, reader)?
            }
            identity => identity,
        };
        Ok(match identity {
            Some(identity) => builder.with_client_cert_resolver(identity),
            None => builder.with_no_client_auth(),
        })
    }

    /// Records the expiry of a field's certificates, under the file in which they are renewed.
    fn record_expiry(&self, fields: &Value, name: &str, content: &[u8], reader: &mut FileReader) {
        let is_embedded = text_of(fields, &format!("{name}-data")).is_some();
        let named = text_of(fields, name).filter(|_| !is_embedded).map(Path::new);
        let path = named.or(self.file.as_deref()).unwrap_or(Path::new("kubeconfig"));
        reader.record_expiry(path, name == CA, &pem::certificates(content).unwrap_or_default());
    }

    /// Returns whether the selected entries have certificates, or skip the server's verification.
    pub(super) fn has_tls_settings(&self) -> bool {
        let (cluster, user) = self.select(&self.kubeconfig);
        let is_insecure = cluster.get("insecure-skip-tls-verify") == Some(&Value::Bool(true));
        is_insecure || has_field(&cluster, CA) || has_field(&user, CERTIFICATE)
    }

    /// Returns whether the selected cluster has a `proxy-url`.
    pub(super) fn has_proxy_url(&self) -> bool {
        text_of(&self.select(&self.kubeconfig).0, "proxy-url").is_some()
    }

    /// Returns the cluster entry and the user entry of the context that was selected at startup. A
    /// missing entry is returned as JSON null.
    fn select(&self, file: &Kubeconfig) -> (Value, Value) {
        let Kubeconfig { contexts, current_context, .. } = &self.kubeconfig;
        let context = contexts.iter().find(|it| Some(&it.name) == current_context.as_ref());
        let Some(context) = context.and_then(|it| it.context.as_ref()) else {
            return (Value::Null, Value::Null);
        };
        let cluster = file.clusters.iter().find(|it| it.name == context.cluster);
        let user = file.auth_infos.iter().find(|it| Some(&it.name) == context.user.as_ref());
        (json!(cluster.map(|it| &it.cluster)), json!(user.map(|it| &it.auth_info)))
    }

    /// Returns the selected entries as they are now in the kubeconfig's file.
    fn entries(&self, reader: &mut FileReader) -> Result<(Value, Value), ConnectError> {
        let at_start = self.select(&self.kubeconfig);
        let Some(path) = &self.file else { return Ok(at_start) };
        let text = reader.read(path)?;
        let current = self.select(&parse_kubeconfig(&String::from_utf8_lossy(&text), Some(path))?);
        // Truncated YAML is often still valid. If the CA were missing, the client would trust the
        // system's CAs instead.
        let is_lost =
            |old: &Value, new: &Value, name| has_field(old, name) && !has_field(new, name);
        if is_lost(&at_start.0, &current.0, CA) || is_lost(&at_start.1, &current.1, CERTIFICATE) {
            return Err(ConnectError::Incomplete);
        }
        Ok(current)
    }
}

fn text_of<'a>(fields: &'a Value, name: &str) -> Option<&'a str> {
    fields[name].as_str().filter(|text| !text.is_empty())
}

fn has_field(fields: &Value, name: &str) -> bool {
    text_of(fields, name).or(text_of(fields, &format!("{name}-data"))).is_some()
}

/// Returns the content of a field that is either embedded or names a file.
fn read_field(
    fields: &Value,
    name: &'static str,
    reader: &mut FileReader,
) -> Result<Option<Vec<u8>>, ConnectError> {
    if let Some(data) = text_of(fields, &format!("{name}-data")) {
        let data = serde_json::from_value::<ByteString>(json!(data));
        return Ok(Some(data.map_err(|error| ConnectError::Field(name, error.into()))?.0));
    }
    Ok(text_of(fields, name).map(|path| reader.read(Path::new(path))).transpose()?)
}

fn read_cas(file: &[u8]) -> Result<TrustedCertificates, ConnectError> {
    let invalid = |error| ConnectError::Field(CA, error);
    let cas = TrustedCertificates::new(&pem::certificates(file).map_err(|it| invalid(it.into()))?);
    if cas.is_empty() { Err(invalid("it holds no valid certificate".into())) } else { Ok(cas) }
}

fn read_identity(
    user: &Value,
    reader: &mut FileReader,
) -> Result<Option<Arc<dyn ResolvesClientCert>>, ConnectError> {
    let Some(file) = read_field(user, CERTIFICATE, reader)? else { return Ok(None) };
    let key = read_field(user, "client-key", reader)?;
    let invalid = |error| ConnectError::Field(CERTIFICATE, error);
    let chain = pem::certificates(&file).map_err(|it| invalid(it.into()))?;
    // The key may be in the certificate's file.
    let key = pem::private_key(key.as_ref().unwrap_or(&file)).map_err(|it| invalid(it.into()))?;
    let pair = certified_key(chain, &key).map_err(|it| invalid(it.into()))?;
    Ok(Some(Arc::new(SingleCertAndKey::from(pair))))
}

/// Returns the client certificate of a credential plugin. Only the `kube` crate can run the plugin.
fn plugin_identity(config: &Config) -> Result<Option<Arc<dyn ResolvesClientCert>>, ConnectError> {
    let exec @ Some(_) = config.auth_info.exec.clone() else { return Ok(None) };
    let auth_info = AuthInfo { exec, ..AuthInfo::default() };
    let mut plugin = Config::new(config.cluster_url.clone());
    (plugin.auth_info, plugin.root_cert) = (auth_info, Some(Vec::new()));
    let resolver = plugin.rustls_client_config().map_err(Box::new)?.client_auth_cert_resolver;
    Ok(resolver.has_certs().then_some(resolver))
}
