//! Records a request and its response in the audit log.

use std::sync::Arc;

use api_base::access::path::Path;
use api_base::access::user::User;
use http::header::CONTENT_TYPE;

use super::request_info::RequestInfo;
use super::response::{AuditedJson, HttpResponse};
use crate::audit::{
    AuditLog, AuditSubject, AuditedObject, AuditedResponse, ParentRequest, Record, RequestHead,
};
use crate::past;

/// Starts the audit record of a request. `user` is `None` if the credential was invalid.
pub(super) fn begin(
    log: &Arc<AuditLog>,
    info: &RequestInfo,
    user: Option<&User>,
    id: &str,
) -> Option<Record> {
    let object = match &info.attributes.path {
        Path::Page(_) => None,
        Path::Resource(path) => Some(AuditedObject {
            group: &path.group,
            version: &path.version,
            resource: &path.resource,
            subresource: path.subresource.as_deref().unwrap_or_default(),
            namespace: path.scope(),
            name: path.name.as_deref().unwrap_or_default(),
        }),
    };
    let verb = info.attributes.action().verb;
    // The audit policy must see the decoded path that is served: `/%6detrics` is `/metrics`.
    let path = match &info.attributes.path {
        Path::Page(decoded) => decoded,
        Path::Resource(_) => info.uri.path(),
    };
    let subject = AuditSubject { user, verb, path, object };
    let uri = info.uri.path_and_query().map_or("", |uri| uri.as_str());
    let head = RequestHead { id, uri, headers: &info.headers, peer: info.peer };
    let mut record = log.begin(&head, &subject)?;
    // A history holds objects of any resource. Each has its own event, at its own level.
    if object.is_some_and(|it| (it.group, it.resource) == (past::GROUP, "history")) {
        record.omit_response();
    }
    Some(record)
}

/// Describes a request that acts on the objects of other resources. Returns `None` for all others.
pub(super) fn describe_parent(
    log: &Arc<AuditLog>,
    info: &RequestInfo,
    id: &str,
) -> Option<Arc<ParentRequest>> {
    matches!(&info.attributes.path, Path::Resource(path) if path.group == past::GROUP).then(|| {
        Arc::new(ParentRequest {
            log: Arc::clone(log),
            id: id.to_owned(),
            user: Arc::clone(&info.attributes.user),
            headers: info.headers.clone(),
            peer: info.peer,
        })
    })
}

/// Records a response in the audit log. For a streamed response, its completion is recorded later.
pub(super) async fn end(record: Option<Record>, response: HttpResponse) -> HttpResponse {
    let Some(mut record) = record else { return response };
    let code = response.status().as_u16();
    let media = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let is_json = media.is_some_and(|media| media.starts_with("application/json"));
    match response.body().pieces_so_far() {
        Some(pieces) => {
            let audited_json =
                response.extensions().get::<AuditedJson>().map(|json| json.0.clone());
            let json = if is_json { pieces } else { Vec::from_iter(audited_json) };
            record.log_completed(&AuditedResponse { code, json }).await;
            response
        }
        None => {
            record.log_started(&AuditedResponse { code, json: Vec::new() }).await;
            response.map(|body| body.keep_alive(record))
        }
    }
}
