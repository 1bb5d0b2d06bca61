//! Reads an EgressSelectorConfiguration, which names the proxies for outgoing calls.
//!
//! Invariant: a proxy for nodes or webhooks that cannot be used fails the startup. Direct calls
//! would let the cluster's users reach the network of the control plane.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api_base::calls::{EgressProxies, EgressProxy, trust};
use credentials::TrustedCertificates;
use credentials::reload::{FileError, FileReader, PairFiles, Reloading};
use rustls::ClientConfig;
use serde::Deserialize;
use url::Url;

use crate::configuration::{ConfigurationError, InvalidSetting, load, require};

const KIND: &str = "EgressSelectorConfiguration";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct EgressFile {
    api_version: String,
    kind: String,
    #[serde(default)]
    egress_selections: Vec<EgressSelection>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EgressSelection {
    name: String,
    connection: ProxyConnection,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ProxyConnection {
    proxy_protocol: String,
    transport: Option<ProxyTransport>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", deny_unknown_fields)]
enum ProxyTransport {
    Tcp { url: String, tls_config: Option<ProxyTlsFiles> },
    Uds { uds_name: PathBuf },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct ProxyTlsFiles {
    #[serde(default)]
    ca_bundle: String,
    client_cert: PathBuf,
    client_key: PathBuf,
    tls_server_name: Option<String>,
}

/// Reads the proxies from a file, and adds a warning for each entry that has no effect.
///
/// *Errors*: the file is invalid, or a proxy uses gRPC.
pub fn read_egress_proxies(
    path: &Path,
    warnings: &mut Vec<String>,
) -> Result<EgressProxies, ConfigurationError> {
    load(&mut FileReader::default(), path, |file: EgressFile, _| {
        let version = file.api_version.strip_prefix("apiserver.k8s.io/");
        let is_known = matches!(version, Some("v1beta1" | "v1alpha1"));
        require(is_known, "apiVersion", "must be apiserver.k8s.io/v1beta1")?;
        require(file.kind == KIND, "kind", &format!("must be {KIND}"))?;
        let (mut proxies, mut seen) = (EgressProxies::default(), BTreeSet::new());
        for EgressSelection { name, connection } in file.egress_selections {
            // Compat: `master` is the former name of `controlplane`.
            let name = if name == "master" { "controlplane".into() } else { name.to_lowercase() };
            require(seen.insert(name.clone()), &name, "is listed twice")?;
            match name.as_str() {
                "cluster" => proxies.cluster = connection.build()?,
                "controlplane" => proxies.control_plane = connection.build()?,
                "etcd" if connection.proxy_protocol == "Direct" => {}
                "etcd" => warnings.push(format!(
                    "{}: the proxy for etcd has no effect: the store is reached directly",
                    path.display()
                )),
                _ => {
                    return Err(InvalidSetting::new(&name, "is not cluster, controlplane or etcd"));
                }
            }
        }
        Ok(proxies)
    })
}

impl ProxyConnection {
    fn build(self) -> Result<Option<EgressProxy>, InvalidSetting> {
        let (field, reason) = match (self.proxy_protocol.as_str(), self.transport) {
            ("Direct", None) => return Ok(None),
            ("HTTPConnect", Some(transport)) => return transport.build().map(Some),
            ("Direct", Some(_)) => ("transport", "must be absent for Direct"),
            ("HTTPConnect", None) => ("transport", "must be set for HTTPConnect"),
            _ => ("proxyProtocol", "must be Direct or HTTPConnect; GRPC is not supported"),
        };
        Err(InvalidSetting::new(field, reason))
    }
}

impl ProxyTransport {
    fn build(self) -> Result<EgressProxy, InvalidSetting> {
        let (url, files) = match self {
            Self::Uds { uds_name } => return Ok(EgressProxy::Unix(uds_name)),
            Self::Tcp { url, tls_config } => (url, tls_config),
        };
        let url = Url::parse(&url).map_err(|error| InvalidSetting::new("url", error))?;
        let scheme = if files.is_some() { "https" } else { "http" };
        require(url.scheme() == scheme, "url", "must be https with tlsConfig, and http without")?;
        let name = files.as_ref().and_then(|it| it.tls_server_name.clone());
        let tls = files.map(|files| Reloading::new(move |reader| files.read(reader))).transpose();
        let tls = tls.map_err(|error| InvalidSetting::new("tlsConfig", error))?;
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let tls = tls.zip(name.filter(|it| !it.is_empty()).or_else(|| Some(host.to_owned())));
        Ok(EgressProxy::Tcp(host.to_owned(), url.port_or_known_default().unwrap_or_default(), tls))
    }
}

impl ProxyTlsFiles {
    fn read(&self, reader: &mut FileReader) -> Result<ClientConfig, FileError> {
        let cas = match self.ca_bundle.as_str() {
            "" => TrustedCertificates::from_system(),
            path => reader.read_cas(&[path.into()])?,
        };
        let (certificate, key) = (self.client_cert.clone(), self.client_key.clone());
        let identity = reader.read_pair(&PairFiles { certificate, key })?;
        Ok(Arc::unwrap_or_clone(trust::config(Some(cas), Some(Arc::new(identity)))))
    }
}
