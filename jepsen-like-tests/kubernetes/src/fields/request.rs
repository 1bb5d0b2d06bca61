//! Turns an example into the requests that write it.
//!
//! Must not know: what a suite concludes from the responses.

use std::net::Ipv4Addr;
use std::sync::LazyLock;
use std::time::Duration;

use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use schema::types::{ResourceFacts, Schema};
use serde_json::{Value, json};

use super::WriteTarget;
use super::examples::EXAMPLES;
use crate::client::{ApiHttpResponse, Client};
use crate::diff::steps::{JSON, MERGE, STRATEGIC};
use crate::pause;
use crate::workload::get;

/// The placeholders whose values are generated from a private key, such as certificates.
static CREDENTIALS: LazyLock<[(&str, String); 4]> =
    LazyLock::new(|| generate_credentials().expect("the system has random numbers"));

/// A request with a JSON body.
pub(crate) struct JsonRequest {
    pub(crate) method: &'static str,
    pub(crate) path: String,
    pub(crate) content_type: &'static str,
    pub(crate) body: Value,
}

impl JsonRequest {
    pub(crate) fn post(path: &str, body: Value) -> Self {
        Self { method: "POST", path: path.to_owned(), content_type: JSON, body }
    }

    pub(crate) fn patch(path: &str, body: Value) -> Self {
        Self { method: "PATCH", path: path.to_owned(), content_type: MERGE, body }
    }

    pub(crate) fn delete(path: &str) -> Self {
        let body = json!({"propagationPolicy": "Background"});
        Self { method: "DELETE", path: path.to_owned(), content_type: JSON, body }
    }

    /// Sends the request and returns the response, whatever its status.
    pub(crate) async fn send(&self, client: &Client) -> Result<ApiHttpResponse> {
        let headers = [("Content-Type", self.content_type), ("Accept", JSON)];
        client.send(self.method, &self.path, &headers, Bytes::from(self.body.to_string())).await
    }

    /// Sends a request that must succeed.
    pub(crate) async fn require(&self, client: &Client) -> Result<()> {
        let ApiHttpResponse { status, body, .. } = self.send(client).await?;
        let message = String::from_utf8_lossy(&body);
        ensure!(status.is_success(), "{} {}: {status}: {message}", self.method, self.path);
        Ok(())
    }
}

/// The namespace and number that make one case's objects differ from all others.
pub(crate) struct ObjectName {
    pub(crate) namespace: String,
    number: u32,
}

impl ObjectName {
    pub(crate) fn new(namespace: &str, number: u32) -> Self {
        Self { namespace: namespace.to_owned(), number }
    }

    /// Replaces the placeholders in every string of a value.
    pub(crate) fn substitute(&self, value: &mut Value) {
        match value {
            Value::String(text) if text.contains("{{") => {
                let own = [
                    ("{{name}}", format!("x{}", self.number)),
                    ("{{ns}}", self.namespace.clone()),
                    ("{{ip}}", test_address(self.number).to_string()),
                ];
                for (placeholder, replacement) in own.iter().chain(&*CREDENTIALS) {
                    *text = text.replace(placeholder, replacement);
                }
            }
            Value::Array(items) => items.iter_mut().for_each(|it| self.substitute(it)),
            Value::Object(members) => members.values_mut().for_each(|it| self.substitute(it)),
            _ => {}
        }
    }
}

/// Returns an address of 198.18.0.0/15, which is reserved for tests. Nothing connects to it.
pub(crate) fn test_address(number: u32) -> Ipv4Addr {
    Ipv4Addr::from(0xc612_0000 | (number & 0x1_ffff))
}

impl WriteTarget {
    /// Returns the path of the resource's collection.
    pub(crate) fn collection(&self, name: &ObjectName) -> String {
        collection(self.resource, &name.namespace)
    }

    /// Returns the request that creates the object which a subresource belongs to. `example` is a
    /// valid body for the subresource.
    pub(crate) fn create_parent(&self, example: &Value, name: &ObjectName) -> Option<JsonRequest> {
        if self.subresource.is_empty() {
            return None;
        }
        let mut parent = example.clone();
        if self.kind.name != self.body.name {
            parent = self.smallest_object(self.kind);
            EXAMPLES.prepare(self.kind, &[self.subresource], &mut parent);
            name.substitute(&mut parent);
        }
        parent.as_object_mut()?.remove("status");
        if let Some(spec) = parent.get_mut("spec").and_then(Value::as_object_mut) {
            spec.remove("ephemeralContainers");
        }
        Some(JsonRequest::post(&self.collection(name), parent))
    }

    /// Returns the request that writes `body`. `parent` is the path of a subresource's object.
    pub(crate) fn write(&self, body: Value, parent: &str, name: &ObjectName) -> JsonRequest {
        let path = format!("{parent}/{}", self.subresource);
        match (self.subresource, self.section) {
            ("", _) => JsonRequest::post(&self.collection(name), body),
            ("binding" | "eviction" | "token", _) => JsonRequest::post(&path, body),
            ("finalize", _) => JsonRequest { method: "PUT", ..JsonRequest::post(&path, body) },
            // Unlike an update, a patch cannot conflict with a controller's write.
            (subresource, section) => {
                let patch = JsonRequest::patch(&path, json!({(section[0]): body[section[0]]}));
                let content_type = if subresource == "resize" { STRATEGIC } else { MERGE };
                JsonRequest { content_type, ..patch }
            }
        }
    }

    /// Encodes a request body as protobuf.
    pub(crate) fn encode_protobuf(&self, body: &Value) -> Result<Bytes> {
        let id = self.schema.named(&self.body.name).expect("the type is in its schema");
        Ok(schema::protobuf::encode(self.schema, id, body)?)
    }

    /// Returns the requests that create the objects which use an object of this resource.
    pub(crate) fn create_companions(&self, name: &ObjectName) -> Vec<JsonRequest> {
        let create = |mut object: Value| {
            let mut resources = Schema::builtin().resources().iter();
            let resource = resources.find(|it| object["kind"] == it.kind.as_str());
            let resource = resource.expect("a companion has a built-in kind");
            object["apiVersion"] = resource.api_version().into();
            object["metadata"]["name"] = json!("{{name}}");
            name.substitute(&mut object);
            JsonRequest::post(&collection(resource, &name.namespace), object)
        };
        EXAMPLES.companions(self.kind).into_iter().map(create).collect()
    }
}

/// Creates the cluster-scoped objects that the examples refer to.
pub(crate) async fn create_fixtures(client: &Client) -> Result<()> {
    let metadata = json!({"name": "a"});
    let overhead = json!({"podFixed": {"cpu": "10m", "memory": "1Mi"}});
    let pool = json!({"name": "a", "generation": 1, "resourceSliceCount": 1});
    let devices = json!([{"name": "a", "allowMultipleAllocations": true}]);
    let slice = json!({"driver": "a", "allNodes": true, "pool": pool, "devices": devices});
    let runtime = json!({"metadata": metadata, "handler": "a", "overhead": overhead});
    for (collection, object) in [
        ("apiextensions.k8s.io/v1/customresourcedefinitions", super::widget_definition()),
        ("node.k8s.io/v1/runtimeclasses", runtime),
        ("resource.k8s.io/v1/deviceclasses", json!({"metadata": metadata, "spec": {}})),
        ("resource.k8s.io/v1/resourceslices", json!({"metadata": metadata, "spec": slice})),
    ] {
        JsonRequest::post(&format!("/apis/{collection}"), object).require(client).await?;
    }
    pause::until("widgets are served", Duration::from_secs(120), async || {
        let widgets = get(client, "/apis/example.com/v1/widgets").await;
        widgets.map(drop).map_err(|error| format!("{error:#}"))
    })
    .await
}

/// Creates a namespace in which every example is allowed.
pub(crate) async fn create_namespace(client: &Client, name: &str) -> Result<()> {
    let labels = json!({"resource.kubernetes.io/admin-access": "true"});
    let namespace = json!({"metadata": {"name": name, "labels": labels}});
    JsonRequest::post("/api/v1/namespaces", namespace).require(client).await
}

fn collection(resource: &ResourceFacts, namespace: &str) -> String {
    let root = if resource.group.is_empty() { "api" } else { "apis" };
    let scope =
        if resource.namespaced { format!("/namespaces/{namespace}") } else { String::new() };
    format!("/{root}/{}{scope}/{}", resource.api_version(), resource.plural)
}

fn generate_credentials() -> Result<[(&'static str, String); 4], rcgen::Error> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut params = rcgen::CertificateParams::default();
    let request = params.serialize_request(&key)?;
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let certificate = params.self_signed(&key)?.pem();
    Ok([
        ("{{request}}", STANDARD.encode(request.pem()?)),
        ("{{request-der}}", STANDARD.encode(request.der())),
        ("{{certificate-base64}}", STANDARD.encode(&certificate)),
        ("{{certificate}}", certificate),
    ])
}
