//! The destination of an outgoing call, and the CAs that are trusted for it.

use async_trait::async_trait;
use bytes::Bytes;
use url::Url;

use super::{CallError, EgressNetwork};

/// The default port for an HTTPS URL.
const HTTPS_PORT: u16 = 443;

/// A port of a Service in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ServicePort {
    /// The namespace of the Service.
    pub namespace: String,
    /// The name of the Service.
    pub name: String,
    /// The Service's port, which may differ from the target port of its pods.
    pub port: u16,
}

/// Resolves a Service to one of its endpoints.
#[async_trait]
pub trait FindEndpoint: Send + Sync {
    /// Returns the host and port of a ready endpoint of the service.
    ///
    /// *Errors*: the service or port does not exist, or no endpoint is ready.
    async fn endpoint(&self, service: &ServicePort) -> Result<(String, u16), CallError>;
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum CallTarget {
    Host(String, u16),
    Service(ServicePort),
}

/// The destination of a call: a URL or a Service, with a path and a CA bundle.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Destination {
    target: CallTarget,
    /// The host and optional port, as used in the `Host` header and in error messages.
    authority: String,
    path: String,
    /// The trusted CAs in PEM format. If the bundle is empty, the system's CAs are trusted.
    ca_bundle: Bytes,
}

impl Destination {
    /// Creates a destination from a URL of the form `https://HOST[:PORT][/PATH]`.
    ///
    /// *Errors*: `text` is not such a URL.
    pub fn url(text: &str, ca_bundle: Bytes) -> Result<Self, CallError> {
        let url = Url::parse(text).map_err(|error| CallError::Setup(error.to_string()))?;
        let host = url.host_str().filter(|_| url.scheme() == "https");
        let host = host.ok_or_else(|| CallError::Setup(format!("{text} is not an https URL")))?;
        let port = url.port();
        let authority = port.map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
        let target = CallTarget::Host(host.to_owned(), port.unwrap_or(HTTPS_PORT));
        Ok(Self { target, authority, path: normalize_path(url.path()), ca_bundle })
    }

    /// Creates a destination for a Service. The server's certificate must be valid for
    /// `NAME.NAMESPACE.svc`.
    pub fn service(service: ServicePort, path: &str, ca_bundle: Bytes) -> Self {
        let ServicePort { namespace, name, port } = &service;
        let authority = format!("{name}.{namespace}.svc:{port}");
        Self {
            target: CallTarget::Service(service),
            authority,
            path: normalize_path(path),
            ca_bundle,
        }
    }

    /// Returns the URL with the given query, for use in error messages.
    pub fn display_url(&self, query: &str) -> String {
        let Self { authority, path, .. } = self;
        if query.is_empty() {
            format!("https://{authority}{path}")
        } else {
            format!("https://{authority}{path}?{query}")
        }
    }

    pub(super) fn authority(&self) -> &str {
        &self.authority
    }

    /// Returns the server's name with its port, even if that is the default port.
    pub(super) fn name_and_port(&self) -> String {
        let (CallTarget::Host(_, port) | CallTarget::Service(ServicePort { port, .. })) =
            &self.target;
        host_and_port(&self.server_name(), *port)
    }

    pub(super) fn network(&self) -> EgressNetwork {
        match self.target {
            CallTarget::Host(..) => EgressNetwork::ControlPlane,
            CallTarget::Service(_) => EgressNetwork::Cluster,
        }
    }

    pub(super) fn path(&self) -> &str {
        &self.path
    }

    pub(super) fn ca_bundle(&self) -> &Bytes {
        &self.ca_bundle
    }

    /// Returns the name for which the server's certificate must be valid.
    pub(super) fn server_name(&self) -> String {
        match &self.target {
            CallTarget::Host(host, _) => host.trim_matches(['[', ']']).to_owned(),
            CallTarget::Service(ServicePort { namespace, name, .. }) => {
                format!("{name}.{namespace}.svc")
            }
        }
    }

    /// Resolves the host and port to connect to.
    pub(super) async fn endpoint(
        &self,
        services: &dyn FindEndpoint,
    ) -> Result<(String, u16), CallError> {
        match &self.target {
            CallTarget::Host(host, port) => Ok((host.clone(), *port)),
            CallTarget::Service(service) => services.endpoint(service).await,
        }
    }
}

/// Normalizes a path. Compat: the path has a leading slash and no trailing slash.
fn normalize_path(path: &str) -> String {
    format!("/{}", path.trim_matches('/'))
}

/// Formats `host:port`, with brackets around an IPv6 address.
pub fn host_and_port(host: &str, port: u16) -> String {
    let is_bare_v6 = host.contains(':') && !host.starts_with('[');
    if is_bare_v6 { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destination_derives_its_url_and_server_name_from_the_configuration() {
        let table = [
            ("https://a.example", "https://a.example/?timeout=1s", "a.example", 443),
            ("https://a.example:8443/x/", "https://a.example:8443/x?timeout=1s", "a.example", 8443),
            ("https://[::1]:9/x", "https://[::1]:9/x?timeout=1s", "::1", 9),
        ];
        for (text, expected_url, name, port) in table {
            let to = Destination::url(text, Bytes::new()).expect("an https URL");
            assert_eq!(
                (to.display_url("timeout=1s").as_str(), to.server_name().as_str()),
                (expected_url, name)
            );
            assert!(matches!(to.target, CallTarget::Host(_, actual) if actual == port));
        }
        assert!(Destination::url("http://a.example", Bytes::new()).is_err());
        let port = ServicePort { namespace: "n".to_owned(), name: "s".to_owned(), port: 443 };
        let to = Destination::service(port, "", Bytes::new());
        assert_eq!(
            (to.display_url("").as_str(), to.server_name().as_str()),
            ("https://s.n.svc:443/", "s.n.svc")
        );
    }
}
