//! The inputs and results of verbs.
//!
//! Must not know: how requests are read or answers written.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use schema::Value;
use schema::typed::EmptyPart;

use super::options::CreateOptions;
use super::served_resource::ServedResource;
use crate::access::authz::Authorizers;
use crate::access::user::User;
use crate::audit::Annotations;
use crate::status::Status;

/// What surrounds a request.
#[derive(Debug, Clone, Default)]
pub struct RequestContext {
    /// The requesting user.
    pub user: Arc<User>,
    /// The client's `User-Agent`; its first part is the default field manager.
    pub user_agent: String,
    /// The verb that was authorized, such as `patch`; empty for the server's own writes.
    pub(crate) verb: String,
    /// For additional permission checks; with `None` all such checks fail.
    pub(crate) authorizers: Option<Arc<Authorizers>>,
    /// Where something is added to the events of the audit log; none for what is not recorded.
    pub(crate) annotations: Option<Annotations>,
    /// Warnings that the client gets with the response.
    pub(crate) warnings: Warnings,
    /// The verb's options as untyped JSON, for admission; null if it has no options.
    pub(crate) options: Arc<Value>,
    /// Whether webhooks are skipped: for the server's own writes, and for what a request
    /// entails that was admitted as a whole.
    pub(crate) is_admitted: bool,
    /// Whether it deletes a collection. Compat: webhooks and policies then get no name.
    pub(crate) omits_name: bool,
    /// Whether it is an update without a resourceVersion. Compat: mutations see none either.
    pub(crate) omits_version: bool,
}

/// Texts for `Warning` headers that a request was given on its way; clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Warnings(Arc<Mutex<Vec<String>>>);

impl Warnings {
    /// Adds some. The answer carries each text once, also when a write begins again and adds it
    /// again.
    pub(crate) fn add(&self, texts: &[String]) {
        if !texts.is_empty() {
            self.0.lock().extend_from_slice(texts);
        }
    }

    /// All of them, in order.
    pub(crate) fn all(&self) -> Vec<String> {
        self.0.lock().clone()
    }
}

/// What a request is about.
#[derive(Debug, Clone)]
pub struct Target {
    /// The row, of the version asked for.
    pub resource: Arc<ServedResource>,
    /// The namespace of the path; empty for cluster resources and for lists over all namespaces.
    pub namespace: String,
    /// The name of the path; empty for collections and creations.
    pub name: String,
    /// The subresource, as `status`.
    pub subresource: Option<String>,
}

impl Target {
    /// Whether it is a connection into the object, of which admission sees the options.
    pub(crate) fn is_connection(&self) -> bool {
        matches!(self.subresource.as_deref(), Some("attach" | "exec" | "portforward" | "proxy"))
    }

    /// Whether the object would be in a namespace and none is named.
    pub(crate) fn lacks_namespace(&self) -> bool {
        self.resource.namespaced() && self.namespace.is_empty()
    }

    /// Whether what is created here is stored as it is: a binding or an eviction is not.
    pub(crate) fn is_stored(&self) -> bool {
        self.subresource.is_none() && self.resource.facts.has_verb("get")
    }

    /// *Errors*: 400 for an object of no namespace where it must have one.
    pub(crate) fn check_namespace(&self) -> Result<(), Status> {
        if !self.name.is_empty() && self.lacks_namespace() {
            return Err(Status::bad_request("Namespace parameter required."));
        }
        Ok(())
    }
}

/// A request's body: decoded and normalised, with what strict decoding found.
#[derive(Debug, Clone, Default)]
pub struct Input {
    /// The object, with `apiVersion` and `kind` checked by the decoder. Null for no body.
    pub value: Value,
    /// Findings as `unknown field "spec.foo"`, in the order of the real one.
    pub findings: Vec<String>,
    /// Its lists and maps that came empty.
    pub empty_parts: Vec<EmptyPart>,
}

/// A POST to a resource or to a subresource.
#[derive(Debug)]
pub struct Creation<'a> {
    /// The request's context.
    pub context: &'a RequestContext,
    /// Where it is sent to.
    pub target: &'a Target,
    /// What is sent.
    pub input: Input,
    /// What the query says.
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
    /// The kind of a media type, parameters cut off.
    #[must_use]
    pub fn of_media_type(media_type: &str) -> Option<Self> {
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

/// What a verb answers.
#[derive(Debug, Clone)]
pub struct VerbAnswer {
    /// The HTTP status code: 200 or 201, 202 for a deletion under way where asked so.
    pub code: u16,
    /// The answer itself.
    pub body: Body,
    /// Texts for `Warning` headers, in order.
    pub warnings: Vec<String>,
}

/// The body of an answer.
#[derive(Debug, Clone)]
pub enum Body {
    /// One object as JSON, in the version asked for, with `kind`, `apiVersion` and
    /// `metadata.resourceVersion`.
    Object(Bytes),
    /// A `Status` that reports success, as JSON.
    Status(Bytes),
}

impl Body {
    /// The JSON.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        match self {
            Self::Object(bytes) | Self::Status(bytes) => bytes,
        }
    }
}

impl VerbAnswer {
    /// 200 with an object.
    #[must_use]
    pub fn object(bytes: Bytes) -> Self {
        Self { code: 200, body: Body::Object(bytes), warnings: Vec::new() }
    }

    /// A success report.
    #[must_use]
    pub fn status(code: u16, bytes: Vec<u8>) -> Self {
        Self { code, body: Body::Status(bytes.into()), warnings: Vec::new() }
    }

    /// The same with another code.
    #[must_use]
    pub fn with_code(mut self, code: u16) -> Self {
        self.code = code;
        self
    }
}
