//! The inputs and results of the registry's verbs.
//!
//! Must not know: how requests are parsed or how responses are written.

use std::collections::HashMap;
use std::sync::Arc;

use api_base::access::authz::Authorizers;
use api_base::access::user::User;
use api_base::audit::Annotations;
use api_base::status::Status;
use bytes::Bytes;
use parking_lot::Mutex;
use schema::Value;
use schema::typed::EmptyPart;

use super::options::CreateOptions;
use super::served_resource::ServedResource;

/// The per-request information that accompanies a verb, such as the user and the collected
/// warnings.
#[derive(Debug, Clone, Default)]
pub struct RequestContext {
    /// The requesting user.
    pub user: Arc<User>,
    /// The client's `User-Agent`; its first part is the default field manager.
    pub user_agent: String,
    /// The verb that was authorized, such as `patch`. Empty for the server's own writes.
    pub verb: String,
    /// The authorizers for additional permission checks. If `None`, all such checks fail.
    pub authorizers: Option<Arc<Authorizers>>,
    /// The annotations of the request's audit events. `None` if the request is not audited.
    pub annotations: Option<Annotations>,
    /// The time at which the request times out. `None` if it has no time limit.
    pub deadline: Option<tokio::time::Instant>,
    /// The warnings to send with the response.
    pub warnings: Warnings,
    /// The verb's options as untyped JSON, for admission. Null if the verb has no options.
    pub options: Arc<Value>,
    /// Whether webhooks and policies are skipped. This is set for the server's own writes, and for
    /// follow-up writes of a request that has already been admitted.
    pub is_admitted: bool,
    /// Whether the request deletes a collection. Compat: webhooks and policies then receive no
    /// object name.
    pub omits_name: bool,
    /// Whether the request is an update without a `resourceVersion`. Compat: mutating admission
    /// then sees none either.
    pub omits_version: bool,
    /// The deleted object that the request creates again. The new object gets its UID, its creation
    /// time, its generation, its field owners and, if it has one, its status.
    pub undeleted: Option<Arc<Value>>,
    /// The objects that admission takes to exist in a dry run, by their storage keys.
    pub assumed: Option<Arc<HashMap<String, Value>>>,
}

/// The messages for `Warning` headers that were collected while handling a request. Clones share
/// the list.
#[derive(Debug, Clone, Default)]
pub struct Warnings(Arc<Mutex<Vec<String>>>);

impl Warnings {
    /// Adds warnings. The response carries each message only once, even if a retried write adds the
    /// message again.
    pub fn add(&self, texts: &[String]) {
        if !texts.is_empty() {
            self.0.lock().extend_from_slice(texts);
        }
    }

    /// Returns all warnings, in order.
    pub fn all(&self) -> Vec<String> {
        self.0.lock().clone()
    }
}

/// The resource, object and subresource that a request targets.
#[derive(Debug, Clone)]
pub struct Target {
    /// The resource, in the requested version.
    pub resource: Arc<ServedResource>,
    /// The namespace from the path. Empty for cluster-scoped resources and for lists across all
    /// namespaces.
    pub namespace: String,
    /// The object name from the path. Empty for collections and for creates.
    pub name: String,
    /// The subresource, such as `status`.
    pub subresource: Option<String>,
}

impl Target {
    /// Returns whether the request connects to the object, as `exec` does. Admission sees the
    /// options of such a request.
    pub fn is_connection(&self) -> bool {
        matches!(self.subresource.as_deref(), Some("attach" | "exec" | "portforward" | "proxy"))
    }

    /// Returns whether the resource is namespaced but the request names no namespace.
    pub(crate) fn lacks_namespace(&self) -> bool {
        self.resource.namespaced() && self.namespace.is_empty()
    }

    /// Returns whether an object posted to this target is stored as it is. A binding or an eviction
    /// is not.
    pub fn is_stored(&self) -> bool {
        self.subresource.is_none() && self.resource.facts.has_verb("get")
    }

    /// Checks that a request for a namespaced object names a namespace. *Errors*: 400.
    pub fn check_namespace(&self) -> Result<(), Status> {
        if !self.name.is_empty() && self.lacks_namespace() {
            return Err(Status::bad_request("Namespace parameter required."));
        }
        Ok(())
    }
}

/// A decoded and normalized request body, with the findings of strict decoding.
#[derive(Debug, Clone, Default)]
pub struct Input {
    /// The object, whose `apiVersion` and `kind` the decoder has checked. Null if the request has
    /// no body.
    pub value: Value,
    /// The findings of strict decoding, such as `unknown field "spec.foo"`, in kube-apiserver's
    /// order.
    pub findings: Vec<String>,
    /// The lists and maps that the client sent empty.
    pub empty_parts: Vec<EmptyPart>,
}

/// A POST request to a resource or to a subresource.
#[derive(Debug)]
pub struct Creation<'a> {
    /// The request's context.
    pub context: &'a RequestContext,
    /// The target of the request.
    pub target: &'a Target,
    /// The request body.
    pub input: Input,
    /// The options from the query.
    pub options: &'a CreateOptions,
}

/// The media type of a patch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PatchKind {
    /// `application/json-patch+json`
    Json,
    /// `application/merge-patch+json`
    Merge,
    /// `application/strategic-merge-patch+json`
    Strategic,
    /// `application/apply-patch+yaml`
    ApplyYaml,
    /// `application/apply-patch+cbor`
    ApplyCbor,
}

impl PatchKind {
    /// Returns the patch kind for a media type without parameters.
    #[must_use]
    pub fn from_media_type(media_type: &str) -> Option<Self> {
        Some(match media_type {
            "application/json-patch+json" => Self::Json,
            "application/merge-patch+json" => Self::Merge,
            "application/strategic-merge-patch+json" => Self::Strategic,
            "application/apply-patch+yaml" => Self::ApplyYaml,
            "application/apply-patch+cbor" => Self::ApplyCbor,
            _ => return None,
        })
    }
}

/// The successful response of a verb.
#[derive(Debug, Clone)]
pub struct VerbResponse {
    /// The HTTP status code: 200, 201, or 202 for a pending deletion with `orphanDependents=false`.
    pub code: u16,
    /// The response body.
    pub body: Body,
    /// The messages for `Warning` headers, which follow those in the request's context.
    pub warnings: Vec<String>,
}

/// The body of a response.
#[derive(Debug, Clone)]
pub enum Body {
    /// One object as JSON in the requested version, with `kind`, `apiVersion` and
    /// `metadata.resourceVersion`.
    Object(Bytes),
    /// A `Status` that reports success, as JSON.
    Status(Bytes),
}

impl Body {
    /// Returns the JSON of the body.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        match self {
            Self::Object(bytes) | Self::Status(bytes) => bytes,
        }
    }
}

impl VerbResponse {
    /// Creates a 200 response with an object.
    #[must_use]
    pub fn object(bytes: Bytes) -> Self {
        Self { code: 200, body: Body::Object(bytes), warnings: Vec::new() }
    }

    /// Creates a response with a `Status` that reports success.
    #[must_use]
    pub fn status(code: u16, bytes: Vec<u8>) -> Self {
        Self { code, body: Body::Status(bytes.into()), warnings: Vec::new() }
    }

    /// Replaces the status code.
    #[must_use]
    pub fn with_code(mut self, code: u16) -> Self {
        self.code = code;
        self
    }
}
