//! The parsed head of a request: everything except its body.
//!
//! Must not know: what the response will be.

use std::net::IpAddr;
use std::sync::Arc;

use api_base::access::path::{BadEscape, Path, ResourcePath, decode_bytes};
use api_base::access::user::User;
use api_base::access::{Attributes, QuerySelection, Verb};
use api_base::status::{Reason, Status};
use http::header::{ACCEPT, CONNECTION, CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, Method, Uri, request};
use hyper::upgrade::OnUpgrade;
use registry::Catalogue;

use super::negotiate::{self, NegotiationError, Offer, ResponseForm};
use super::query::Query;
use super::verbs;
use crate::audit::{Annotations, ParentRequest};

/// The media types available for objects, as listed in a 406 error.
const OBJECT_TYPES: &str =
    "application/json, application/yaml, application/vnd.kubernetes.protobuf";
const WATCH_TYPES: &str =
    "application/json;stream=watch, application/vnd.kubernetes.protobuf;stream=watch";

/// The parsed method, URL, headers and authorization attributes of a request.
#[derive(Debug, Clone)]
pub(crate) struct RequestInfo {
    pub(crate) attributes: Attributes,
    pub(crate) method: Method,
    pub(crate) query: Query,
    pub(crate) headers: HeaderMap,
    pub(crate) uri: Uri,
    /// The point in a path that starts with `/past/POINT`. The attributes describe the rest.
    pub(crate) past: Option<String>,
    /// The time at which the request times out, once that is known.
    pub(crate) deadline: Option<tokio::time::Instant>,
    /// The client's IP address.
    pub(crate) peer: Option<IpAddr>,
    /// The annotations for the request's audit record, if the request is audited.
    pub(crate) annotations: Option<Annotations>,
    /// The origin of the audit events for the objects of a history or an undeletion.
    pub(crate) audit_parent: Option<Arc<ParentRequest>>,
    /// The future connection after a 101 response, if the client requested a protocol upgrade.
    pub(crate) upgrade: Option<OnUpgrade>,
}

/// The IP address of a connection's peer, stored in the request's extensions.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Peer(pub(crate) IpAddr);

impl RequestInfo {
    /// Parses the request head. *Errors*: the path has an invalid escape.
    pub(crate) fn read(
        head: request::Parts,
        user: Arc<User>,
        served: &Catalogue,
    ) -> Result<Self, BadEscape> {
        let past =
            head.uri.path().strip_prefix("/past/").and_then(|it| Some(it.split_at(it.find('/')?)));
        let path = Path::parse(past.map_or(head.uri.path(), |(_, rest)| rest))?;
        let past = past.map(|(point, _)| decode_bytes(point)).transpose()?;
        let query = Query::parse(head.uri.query());
        let attributes = resolve(user, &head.method, path, &query, served);
        let peer = head.extensions.get::<Peer>().map(|peer| peer.0);
        let wants_upgrade = || header(&head.headers, CONNECTION).to_lowercase().contains("upgrade");
        let upgrade = head.extensions.get::<OnUpgrade>().filter(|_| wants_upgrade()).cloned();
        let request::Parts { method, headers, uri, .. } = head;
        Ok(RequestInfo {
            attributes,
            method,
            query,
            headers,
            uri,
            past: past.map(|point| String::from_utf8_lossy(&point).into_owned()),
            peer,
            deadline: None,
            annotations: None,
            audit_parent: None,
            upgrade,
        })
    }

    /// Returns this request as a server with other resources sees it. The action stays the same.
    pub(super) fn resolve_in(&self, path: &ResourcePath, served: &Catalogue) -> Self {
        let (user, path) = (Arc::clone(&self.attributes.user), Path::Resource(path.clone()));
        Self { attributes: resolve(user, &self.method, path, &self.query, served), ..self.clone() }
    }

    /// Returns whether the request is a watch, whose response streams until one side ends it.
    pub(crate) fn is_watch(&self) -> bool {
        self.attributes.verb == Some(Verb::Watch)
    }

    /// Returns whether the request opens a streaming connection to an object, which has no time
    /// limit.
    pub(crate) fn is_connection(&self) -> bool {
        matches!(&self.attributes.path,
            Path::Resource(path) if verbs::connection_subresource(path).is_some())
    }

    /// Returns whether the request's method may modify data.
    pub(crate) fn writes(&self) -> bool {
        is_write(&self.method)
    }

    /// Returns a header's first value, or an empty string.
    pub(crate) fn header(&self, name: http::HeaderName) -> &str {
        header(&self.headers, name)
    }

    /// Returns the `Content-Type` header, if present.
    pub(crate) fn content_type(&self) -> Option<&str> {
        Some(self.header(CONTENT_TYPE)).filter(|text| !text.is_empty())
    }

    /// Negotiates the response format. *Errors*: 406, with kube-apiserver's message.
    pub(crate) fn form(&self, offer: Offer) -> Result<ResponseForm, Status> {
        self.choose(offer, true).map_err(|error| not_acceptable(error, offer))
    }

    /// Negotiates like `form`, but returns the reason for a failure. `has_messages` is true only
    /// for built-in kinds, which have a protobuf encoding.
    pub(crate) fn choose(
        &self,
        offer: Offer,
        has_messages: bool,
    ) -> Result<ResponseForm, NegotiationError> {
        negotiate::choose_among(self.header(ACCEPT), offer, self.pretty(), has_messages)
    }

    /// Returns the format for an error response: the requested format if possible, otherwise JSON.
    pub(crate) fn error_form(&self) -> ResponseForm {
        error_form(&self.headers, self.query.first("pretty"))
    }

    fn pretty(&self) -> Option<bool> {
        negotiate::wants_pretty(self.query.first("pretty"), self.header(USER_AGENT))
    }
}

fn resolve(
    user: Arc<User>,
    method: &Method,
    path: Path,
    query: &Query,
    served: &Catalogue,
) -> Attributes {
    let selected = QuerySelection {
        watch: query.flag("watch").unwrap_or(false),
        fields: query.first("fieldSelector").unwrap_or_default(),
        labels: query.first("labelSelector").unwrap_or_default(),
    };
    let find = |group: &str, version: &str, plural: &str| {
        Some(Arc::clone(&served.resource(group, version, plural)?.facts))
    };
    Attributes::new(user, method, path, selected, &find)
}

/// Returns whether requests with this method may modify data.
pub(super) fn is_write(method: &Method) -> bool {
    !matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

/// Returns the format for an error response, for use before the request has been parsed.
pub(crate) fn error_form(headers: &HeaderMap, pretty: Option<&str>) -> ResponseForm {
    let pretty = negotiate::wants_pretty(pretty, header(headers, USER_AGENT));
    let plain = ResponseForm { pretty: pretty.unwrap_or(false), ..ResponseForm::PLAIN };
    let form = negotiate::choose(header(headers, ACCEPT), Offer::Documents, pretty);
    form.unwrap_or(plain)
}

/// Returns a header's first value, or an empty string. A value that is not UTF-8 becomes the
/// replacement character, so that it is never taken for a missing header.
pub(crate) fn header(headers: &HeaderMap, name: http::HeaderName) -> &str {
    api_base::access::headers::first(headers, name.as_str()).unwrap_or("\u{fffd}")
}

/// Builds the 406 error for a failed negotiation, with kube-apiserver's message.
pub(crate) fn not_acceptable(error: NegotiationError, offer: Offer) -> Status {
    let mut types = match offer {
        Offer::Json => "application/json".to_owned(),
        Offer::Watch => format!("{OBJECT_TYPES}, {WATCH_TYPES}"),
        _ => OBJECT_TYPES.to_owned(),
    };
    match error {
        // Compat: a different component of kube-apiserver returns this error, with a different
        // message.
        NegotiationError::UnknownType if offer != Offer::Discovery => {
            let message = format!("406: Not Acceptable\n\nAvailable representations: {types}");
            let mut status = Status::plain(406, Reason::NotAcceptable, message);
            status.details = Some(Box::default());
            status
        }
        _ => {
            if offer == Offer::Watch {
                types = WATCH_TYPES.to_owned();
            }
            let types: Vec<&str> = types.split(", ").collect();
            Status::not_acceptable(&types)
        }
    }
}
