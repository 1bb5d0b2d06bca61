//! A minimal JSON client for the API requests of a joining node. It never uses a proxy.

use std::error::Error;
use std::io;
use std::path::Path;
use std::time::Duration;

use controller_runtime::clock::Clock;
use controller_runtime::connect::{
    ConnectError, ResponseBytesMax, connect_directly, connect_following,
};
use http::{Method, Request, header};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube::client::Body;
use kube::config::Kubeconfig;
use rustls::CertificateError;
use rustls::Error::InvalidCertificate;
use serde_json::{Value, json};

use super::node_watch::{COMPONENT, NodeSummary};
use crate::network::ip_range::IpRange;

/// The maximum size of a response, which exceeds that of any object. A limit is needed because the
/// server is not verified yet during discovery.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const ATTEMPTS_MAX: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
pub(super) const PUBLIC_CONFIG_MAPS: &str = "/api/v1/namespaces/kube-public/configmaps";
/// The ConfigMap in which the first node publishes the cluster's pod range.
pub(super) const POD_RANGE: &str = "engram-pod-range";

/// An error in one step of joining a cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The server did not respond. A retry may help.
    #[error("cannot reach the API server: {0}")]
    Unreachable(String),
    /// The server's certificate is not valid, or not issued by the cluster's CA.
    #[error("cannot verify the API server's certificate: {0}")]
    Certificate(String),
    /// The cluster's CA issued the server's certificate, but for other addresses.
    #[error("{0}; use an address that the API server's certificate names")]
    ServerName(String),
    /// The server rejected the request with this status code and message.
    #[error("the API server returned {0}: {1}")]
    Rejected(u16, String),
    /// A token, an address or a kubeconfig is wrong.
    #[error("{0}")]
    Input(String),
}

impl JoinError {
    /// Returns whether the same request may succeed later, or on another server.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Rejected(429 | 500.., _))
    }
}

impl From<ConnectError> for JoinError {
    fn from(error: ConnectError) -> Self {
        Self::Input(error.to_string())
    }
}

/// The address of an API server and the CA that signed its certificate.
#[derive(Debug, Clone)]
pub struct ClusterEndpoint {
    /// The server's URL, such as `https://192.0.2.1:6443`.
    pub server: String,
    /// The CA certificate as base64-encoded PEM, as in a kubeconfig.
    pub ca_data: String,
}

impl ClusterEndpoint {
    /// Returns the endpoint for a URL and the content of a CA file.
    pub fn new(server: String, ca_pem: Vec<u8>) -> Self {
        let ca_data = json!(k8s_openapi::ByteString(ca_pem));
        Self { server, ca_data: ca_data.as_str().unwrap_or_default().to_owned() }
    }

    /// Like [`Self::kubeconfig`], for a server whose certificate is valid for `server_name`
    /// instead of the host in its URL.
    pub fn kubeconfig_for_name(&self, server_name: &str, user: &Value) -> String {
        let cluster = json!({
            "server": self.server, "certificate-authority-data": self.ca_data,
            "tls-server-name": server_name,
        });
        kubeconfig(&cluster, user)
    }

    /// Returns the text of a kubeconfig for this cluster with the given user entry.
    pub fn kubeconfig(&self, user: &Value) -> String {
        kubeconfig(
            &json!({"server": self.server, "certificate-authority-data": self.ca_data}),
            user,
        )
    }

    /// Parses the text of a kubeconfig and returns its first cluster.
    pub fn from_kubeconfig(text: &str) -> Option<Self> {
        let cluster = Kubeconfig::from_yaml(text).ok()?.clusters.into_iter().next()?.cluster?;
        Some(Self { server: cluster.server?, ca_data: cluster.certificate_authority_data? })
    }

    /// Returns the CA certificate as PEM, or `None` if `ca_data` is not valid base64.
    pub fn ca_pem(&self) -> Option<Vec<u8>> {
        serde_json::from_value::<k8s_openapi::ByteString>(json!(self.ca_data)).ok().map(|it| it.0)
    }
}

pub(super) fn kubeconfig(cluster: &Value, user: &Value) -> String {
    let document = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "node",
        "clusters": [{"name": "node", "cluster": cluster}],
        "users": [{"name": "node", "user": user}],
        "contexts": [{"name": "node", "context": {"cluster": "node", "user": "node"}}],
    });
    document.to_string()
}

/// A client for the API requests that a node makes. It is cheap to clone.
#[derive(Clone)]
pub struct ClusterApi(pub Client);

impl ClusterApi {
    /// Builds a client from the text of a kubeconfig. No connection is opened yet.
    pub async fn new(kubeconfig: &str) -> Result<Self, JoinError> {
        let kubeconfig = Kubeconfig::from_yaml(kubeconfig).map_err(ConnectError::from)?;
        Ok(Self(connect_directly(kubeconfig).await?))
    }

    /// Builds a client that follows the certificates in a kubeconfig file. `server` overrides the
    /// address in that file.
    pub async fn open(path: &Path, server: Option<&str>) -> Result<Self, JoinError> {
        let text = json!(Kubeconfig::read_from(path).map_err(ConnectError::from)?).to_string();
        Ok(Self(connect_following(Some(path), &text, server, |_| None).await?.0))
    }

    /// Repeats an idempotent step for a few seconds while the server responds that it is busy or
    /// has failed. A step of a start needs this, because no later pass repeats it.
    pub async fn retry<T, F>(step: impl Fn() -> F) -> Result<T, JoinError>
    where
        F: Future<Output = Result<T, JoinError>>,
    {
        for _ in 1..ATTEMPTS_MAX {
            match step().await {
                Err(JoinError::Rejected(429 | 500.., _)) => tokio::time::sleep(RETRY_PAUSE).await,
                outcome => return outcome,
            }
        }
        step().await
    }

    /// Fetches the node with this name, if it exists.
    pub async fn node(&self, name: &str) -> Result<Option<NodeSummary>, JoinError> {
        match self.get(&format!("/api/v1/nodes/{name}")).await {
            Err(JoinError::Rejected(404, _)) => Ok(None),
            node => {
                let node = serde_json::from_str::<Node>(&node?.to_string());
                Ok(node.ok().as_ref().map(NodeSummary::from_node))
            }
        }
    }

    /// Fetches the cluster's default ranges of Service addresses.
    pub async fn service_ranges(&self) -> Result<Vec<IpRange>, JoinError> {
        let object = self.get("/apis/networking.k8s.io/v1/servicecidrs/kubernetes").await?;
        let texts = object["spec"]["cidrs"].as_array().into_iter().flatten();
        Ok(texts.filter_map(|text| text.as_str()?.parse().ok()).collect())
    }

    /// Returns the ranges of all pod addresses, or none if the cluster does not publish them.
    pub async fn pod_ranges(&self) -> Result<Vec<IpRange>, JoinError> {
        let object = match self.get(&format!("{PUBLIC_CONFIG_MAPS}/{POD_RANGE}")).await {
            // Status 403 means that the first node runs an earlier release, which does not grant
            // this permission.
            Err(JoinError::Rejected(403 | 404, _)) => return Ok(Vec::new()),
            object => object?,
        };
        let text = object["data"]["ranges"].as_str().or(object["data"]["range"].as_str());
        let ranges: Result<_, _> =
            text.unwrap_or_default().split(',').map(str::parse::<IpRange>).collect();
        ranges.map_err(|error| JoinError::Input(format!("kube-public/{POD_RANGE}: {error}")))
    }

    /// Returns an error message if this machine's clock differs from the API server's by more than
    /// `seconds_max`.
    pub async fn check_clock_skew(&self, seconds_max: i64) -> Result<Option<String>, JoinError> {
        let before = Clock::SYSTEM.now().as_second();
        let (head, _) = self.send(Method::GET, "/version", &Value::Null).await?;
        let date = head.headers.get(header::DATE);
        let date = date.and_then(|it| DateTimeParser::new().parse_timestamp(it.as_bytes()).ok());
        let Some(server) = date.map(Timestamp::as_second) else { return Ok(None) };
        // Do not count the request's round-trip time as clock skew.
        let (seconds, side) =
            (before - server, "ahead of").max((server - Clock::SYSTEM.now().as_second(), "behind"));
        Ok((seconds > seconds_max).then(|| {
            format!(
                "the machine's clock is {seconds} s {side} the API server's, so certificates and \
                 tokens may look invalid: set it, for example with `timedatectl set-ntp true`"
            )
        }))
    }

    /// Records a warning event for a node and waits until it is stored.
    pub async fn warn(&self, node: &str, reason: &str, message: &str) -> Result<(), JoinError> {
        let now = format!("{:.0}", Clock::SYSTEM.now());
        let event = json!({
            "metadata": {"generateName": format!("{node}-")},
            "involvedObject": {"kind": "Node", "name": node, "uid": node},
            "type": "Warning", "reason": reason, "message": message, "count": 1,
            "source": {"component": COMPONENT}, "firstTimestamp": now, "lastTimestamp": now,
        });
        self.create("/api/v1/namespaces/default/events", &event).await
    }

    /// Creates an object in the collection at this path. An existing object with the same name is
    /// left unchanged.
    pub async fn create(&self, path: &str, object: &Value) -> Result<(), JoinError> {
        match self.call(Method::POST, path, object).await {
            Ok(_) | Err(JoinError::Rejected(409, _)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Deletes the object at this path, if it exists.
    pub async fn delete(&self, path: &str) -> Result<(), JoinError> {
        if !self.exists(path).await? {
            return Ok(());
        }
        // An admission webhook can reject the request with any code, including 404.
        let Err(error) = self.call(Method::DELETE, path, &Value::Null).await else { return Ok(()) };
        if self.exists(path).await? { Err(error) } else { Ok(()) }
    }

    /// Deletes the object that was `found` at this path. *Errors*: it has changed since.
    pub async fn delete_unchanged(
        &self,
        path: &str,
        found: Option<&Value>,
    ) -> Result<(), JoinError> {
        let Some(object) = found else { return Ok(()) };
        let conditions = json!({"resourceVersion": object["metadata"]["resourceVersion"]});
        self.call(Method::DELETE, path, &json!({"preconditions": conditions})).await.map(drop)
    }

    pub(super) async fn exists(&self, path: &str) -> Result<bool, JoinError> {
        Ok(self.find(path).await?.is_some())
    }

    /// Fetches the object at this path, if it exists.
    pub async fn find(&self, path: &str) -> Result<Option<Value>, JoinError> {
        match self.get(path).await {
            Err(JoinError::Rejected(404, _)) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Lists a collection in pages, and returns what `select` makes of each object.
    pub async fn list<T>(&self, path: &str, select: fn(&Value) -> T) -> Result<Vec<T>, JoinError> {
        let mut all = Vec::new();
        let mut next = String::new();
        loop {
            let page = self.get(&format!("{path}?limit=50&continue={next}")).await?;
            all.extend(page["items"].as_array().into_iter().flatten().map(select));
            next = page["metadata"]["continue"].as_str().unwrap_or_default().to_owned();
            if next.is_empty() {
                return Ok(all);
            }
        }
    }

    /// Replaces the object at this path.
    pub async fn replace(&self, path: &str, object: &Value) -> Result<(), JoinError> {
        self.call(Method::PUT, path, object).await.map(drop)
    }

    /// Changes the object at this path, and starts again if another client has changed it first.
    /// `change` returns whether the object has to be written. `subresource` is empty or `/status`.
    pub async fn update(
        &self,
        path: &str,
        subresource: &str,
        change: impl Fn(&mut Value) -> bool,
    ) -> Result<(), JoinError> {
        let mut attempts_left = ATTEMPTS_MAX;
        loop {
            let mut object = self.get(path).await?;
            if !change(&mut object) {
                return Ok(());
            }
            attempts_left -= 1;
            match self.replace(&format!("{path}{subresource}"), &object).await {
                Err(JoinError::Rejected(409, _)) if attempts_left > 0 => {}
                outcome => return outcome,
            }
        }
    }

    /// Sets an annotation of a node.
    pub async fn annotate(&self, node: &str, key: &str, value: &str) -> Result<(), JoinError> {
        let patch = json!({"metadata": {"annotations": {key: value}}});
        self.call(Method::PATCH, &format!("/api/v1/nodes/{node}"), &patch).await.map(drop)
    }

    /// Fetches a path. A response that is not JSON is returned as null.
    pub async fn get(&self, path: &str) -> Result<Value, JoinError> {
        self.call(Method::GET, path, &Value::Null).await
    }

    /// Fetches the API server's metrics.
    pub async fn metrics(&self) -> Result<String, JoinError> {
        let mut request = Request::new(Vec::new());
        *request.uri_mut() = http::Uri::from_static("/metrics");
        self.0.request_text(request).await.map_err(|error| root_cause(&error))
    }

    pub(super) async fn call(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<Value, JoinError> {
        let (head, response_body) = self.send(method, path, body).await?;
        if head.status.is_success() {
            return Ok(response_body);
        }
        let message =
            response_body["message"].as_str().unwrap_or(path).replace(char::is_control, " ");
        Err(JoinError::Rejected(head.status.as_u16(), message))
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<(http::response::Parts, Value), JoinError> {
        let bytes = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let content_type = match method {
            Method::PATCH => "application/merge-patch+json",
            _ => "application/json",
        };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::CONTENT_TYPE, content_type)
            .extension(ResponseBytesMax(RESPONSE_BYTES_MAX))
            .body(Body::from(bytes))
            .map_err(|error| JoinError::Input(format!("{path}: {error}")))?;
        let response = tokio::time::timeout(REQUEST_TIMEOUT, self.0.send(request)).await;
        let timeout_error = |_| JoinError::Unreachable("the request timed out".to_owned());
        let (head, body) =
            response.map_err(timeout_error)?.map_err(|it| root_cause(&it))?.into_parts();
        let bytes = body.collect_bytes().await.map_err(|it| root_cause(&it))?;
        Ok((head, serde_json::from_slice(&bytes).unwrap_or_default()))
    }
}

fn root_cause(error: &(dyn Error + 'static)) -> JoinError {
    // The `source` of an I/O error skips the error that it wraps.
    let wrapped = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
    match (wrapped, error.source(), error.downcast_ref()) {
        (Some(cause), ..) => root_cause(cause),
        (_, _, Some(InvalidCertificate(CertificateError::NotValidForNameContext { .. }))) => {
            JoinError::ServerName(error.to_string())
        }
        (_, _, Some(InvalidCertificate(_))) => JoinError::Certificate(error.to_string()),
        (_, Some(cause), _) => root_cause(cause),
        _ => JoinError::Unreachable(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_rejected_server_certificate_is_a_certificate_error() {
        let wrap = |error| kube::Error::Service(Box::new(io::Error::other(error)));
        let expired = io::Error::other(rustls::Error::from(CertificateError::Expired));
        assert!(matches!(root_cause(&wrap(expired)), JoinError::Certificate(_)));
        let lookup = io::Error::other("no such host: certificates.example");
        assert!(matches!(root_cause(&wrap(lookup)), JoinError::Unreachable(_)));
    }

    #[test]
    fn a_certificate_for_another_address_is_not_mistaken_for_another_cluster() {
        let expected = "192.0.2.1".try_into().expect("an address");
        let error = CertificateError::NotValidForNameContext { expected, presented: Vec::new() };
        let error = io::Error::other(InvalidCertificate(error));
        assert!(matches!(root_cause(&error), JoinError::ServerName(_)));
    }
}
