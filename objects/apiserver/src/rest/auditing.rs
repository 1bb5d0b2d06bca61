//! Records a request and its response in the audit log.

use api_base::access::path::Path;
use api_base::access::user::User;
use http::header::CONTENT_TYPE;

use super::request_info::RequestInfo;
use super::response::{AuditedJson, HttpResponse};
use crate::audit::{AuditLog, AuditSubject, AuditedObject, AuditedResponse, Record, RequestHead};

/// Starts the audit record of a request. `user` is `None` if the credential was invalid.
pub(super) fn begin(
    log: &std::sync::Arc<AuditLog>,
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
    let head = RequestHead { id, uri: &info.uri, headers: &info.headers, peer: info.peer };
    log.begin(&head, &subject)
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
