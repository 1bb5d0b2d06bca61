//! Builds OpenAPI operations: the requests that a path accepts, with their query parameters and
//! responses.
//!
//! Must not know: which paths exist.

use serde_json::{Map, json};

use super::schemas::group_version_kind;
use crate::Value;
use crate::types::{Gvk, Shape, Type};

/// The media types of responses that contain objects.
const RESPONSE_TYPES: &[&str] = &["application/json", "application/yaml"];
/// The media types of patches. The last, strategic merge patch, needs list merge strategies, which
/// custom kinds do not have.
const PATCHES: [&str; 3] = [
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
];

/// A query parameter: its name and the type of its value.
type Parameter = (&'static str, &'static str);

const DRY_RUN: Parameter = ("dryRun", "string");
const WRITE: &[Parameter] = &[DRY_RUN, ("fieldManager", "string"), ("fieldValidation", "string")];
const PATCH: &[Parameter] =
    &[DRY_RUN, ("fieldManager", "string"), ("fieldValidation", "string"), ("force", "boolean")];
const DELETE: &[Parameter] = &[
    DRY_RUN,
    ("gracePeriodSeconds", "integer"),
    ("ignoreStoreReadErrorWithClusterBreakingPotential", "boolean"),
    ("orphanDependents", "boolean"),
    ("propagationPolicy", "string"),
];
const LIST: &[Parameter] = &[
    ("allowWatchBookmarks", "boolean"),
    ("continue", "string"),
    ("fieldSelector", "string"),
    ("labelSelector", "string"),
    ("limit", "integer"),
    ("resourceVersion", "string"),
    ("resourceVersionMatch", "string"),
    ("sendInitialEvents", "boolean"),
    ("timeoutSeconds", "integer"),
    ("watch", "boolean"),
];
const DELETE_COLLECTION: &[Parameter] = &[
    ("continue", "string"),
    DRY_RUN,
    ("fieldSelector", "string"),
    ("gracePeriodSeconds", "integer"),
    ("ignoreStoreReadErrorWithClusterBreakingPotential", "boolean"),
    ("labelSelector", "string"),
    ("limit", "integer"),
    ("orphanDependents", "boolean"),
    ("propagationPolicy", "string"),
    ("resourceVersion", "string"),
    ("resourceVersionMatch", "string"),
    ("sendInitialEvents", "boolean"),
    ("timeoutSeconds", "integer"),
];

/// The action that an OpenAPI operation performs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OperationAction {
    Get,
    List,
    Create,
    Replace,
    Patch,
    Delete,
    DeleteCollection,
    Connect,
}

impl OperationAction {
    /// Returns the value of `x-kubernetes-action`.
    fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::List => "list",
            Self::Create => "post",
            Self::Replace => "put",
            Self::Patch => "patch",
            Self::Delete => "delete",
            Self::DeleteCollection => "deletecollection",
            Self::Connect => "connect",
        }
    }

    fn parameters(self) -> &'static [Parameter] {
        match self {
            Self::Get | Self::Connect => &[],
            Self::List => LIST,
            Self::Create | Self::Replace => WRITE,
            Self::Patch => PATCH,
            Self::Delete => DELETE,
            Self::DeleteCollection => DELETE_COLLECTION,
        }
    }
}

/// The request and response schemas of an operation.
pub(super) struct OperationSchemas {
    /// The body of the request, if it has one.
    pub(super) request: Option<Value>,
    /// The schema of the response body.
    pub(super) response: Value,
    /// Whether the operation is for a custom resource.
    pub(super) is_custom: bool,
}

/// Builds an OpenAPI operation.
pub(super) fn operation(
    action: OperationAction,
    id: String,
    kind: &Gvk,
    schemas: OperationSchemas,
) -> Value {
    let mut operation = Map::new();
    operation.insert("operationId".to_owned(), id.into());
    let parameters: Vec<Value> = action.parameters().iter().map(query).collect();
    if !parameters.is_empty() {
        operation.insert("parameters".to_owned(), parameters.into());
    }
    if let Some(schema) = schemas.request {
        let (types, required) = match action {
            OperationAction::Patch if schemas.is_custom => (&PATCHES[..2], true),
            OperationAction::Patch => (&PATCHES[..], true),
            OperationAction::Delete | OperationAction::DeleteCollection => (&["*/*"][..], false),
            _ => (&["*/*"][..], true),
        };
        let mut body = json!({"content": content(types, &schema)});
        if required {
            body["required"] = json!(true);
        }
        operation.insert("requestBody".to_owned(), body);
    }
    operation.insert("responses".to_owned(), responses(action, &schemas.response));
    operation.insert("x-kubernetes-action".to_owned(), action.name().into());
    let extension = "x-kubernetes-group-version-kind".to_owned();
    operation.insert(extension, group_version_kind(kind));
    operation.into()
}

/// Builds the operation of a discovery endpoint.
pub(super) fn discovery(id: String, response: &Value) -> Value {
    let ok = ok_response(&content(RESPONSE_TYPES, response));
    json!({"operationId": id, "responses": {"200": ok}})
}

/// Changes an operation's response to text. A subresource with its own options, such as logs,
/// returns text regardless of its kind.
pub(super) fn set_text_response(operation: &mut Value) {
    let mut types = vec!["text/plain"];
    types.extend(RESPONSE_TYPES);
    let text = json!({"type": "string"});
    operation["responses"]["200"]["content"] = content(&types, &text).into();
}

fn responses(action: OperationAction, response: &Value) -> Value {
    let types = if action == OperationAction::Connect { &["*/*"][..] } else { RESPONSE_TYPES };
    let mut content = content(types, response);
    if action == OperationAction::List {
        let stream = json!({"schema": response});
        content.insert("application/json;stream=watch".to_owned(), stream);
    }
    let success = ok_response(&content);
    let mut responses = Map::new();
    responses.insert("200".to_owned(), success.clone());
    let others: &[&str] = match action {
        OperationAction::Create => &["201", "202"],
        OperationAction::Replace | OperationAction::Patch => &["201"],
        OperationAction::Delete => &["202"],
        _ => &[],
    };
    responses.extend(others.iter().map(|code| ((*code).to_owned(), success.clone())));
    responses.insert("401".to_owned(), json!({"description": "Unauthorized"}));
    responses.into()
}

fn ok_response(content: &Map<String, Value>) -> Value {
    json!({"description": "OK", "content": content})
}

fn content(types: &[&str], schema: &Value) -> Map<String, Value> {
    types.iter().map(|media| ((*media).to_owned(), json!({"schema": schema}))).collect()
}

fn query((name, kind): &Parameter) -> Value {
    parameter("query", name, kind)
}

fn parameter(place: &str, name: &str, kind: &str) -> Value {
    json!({"in": place, "name": name, "schema": {"type": kind, "uniqueItems": true}})
}

/// Returns the parameters shared by all operations of a path: its path variables and, optionally,
/// `pretty`.
pub(super) fn path_parameters(path: &str, pretty: bool) -> Vec<Value> {
    let named = ["name", "namespace", "path"].into_iter();
    let mut parameters: Vec<Value> = named
        .filter(|name| path.contains(&format!("{{{name}}}")))
        .map(|name| {
            let mut parameter = parameter("path", name, "string");
            parameter["required"] = json!(true);
            parameter
        })
        .collect();
    if pretty {
        parameters.push(parameter("query", "pretty", "string"));
    }
    parameters
}

/// Returns the query parameters for an options type, as used by `exec`, `proxy` and similar
/// subresources.
pub(super) fn options(facts: &Type) -> Vec<Value> {
    let fields = facts.fields.iter().filter(|field| field.tag != 0 && !field.shape.is_struct());
    fields
        .map(|field| {
            let kind = match field.shape {
                Shape::Bool => "boolean",
                Shape::Int32 | Shape::Int64 => "integer",
                _ => "string",
            };
            parameter("query", &field.json, kind)
        })
        .collect()
}
