//! Records a request and its response in the audit log.

use http::header::CONTENT_TYPE;

use super::answer::{Answer, AuditedJson};
use super::request_info::RequestInfo;
use crate::access::path::Path;
use crate::access::user::User;
use crate::audit::{AnswerFacts, AuditLog, AuditSubject, AuditedObject, Record, RequestHead};

/// Starts the audit record of a request. `user` is `None` if the credential was invalid.
pub(super) fn begin(
    log: &std::sync::Arc<AuditLog>,
    ask: &RequestInfo,
    user: Option<&User>,
    id: &str,
) -> Option<Record> {
    let object = match &ask.attributes.path {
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
    let verb = ask.attributes.action().verb;
    // The audit policy must see the decoded path that is served: `/%6detrics` is `/metrics`.
    let path = match &ask.attributes.path {
        Path::Page(decoded) => decoded,
        Path::Resource(_) => ask.uri.path(),
    };
    let subject = AuditSubject { user, verb, path, object };
    let head = RequestHead { id, uri: &ask.uri, headers: &ask.headers, peer: ask.peer };
    log.begin(&head, &subject)
}

/// Records a response in the audit log. For a streamed response, its completion is recorded later.
pub(super) async fn end(record: Option<Record>, answer: Answer) -> Answer {
    let Some(mut record) = record else { return answer };
    let code = answer.status().as_u16();
    let media = answer.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let is_json = media.is_some_and(|media| media.starts_with("application/json"));
    match answer.body().pieces_so_far() {
        Some(pieces) => {
            let beside = answer.extensions().get::<AuditedJson>().map(|json| json.0.clone());
            let json = if is_json { pieces } else { Vec::from_iter(beside) };
            record.completed(&AnswerFacts { code, json }).await;
            answer
        }
        None => {
            record.started(&AnswerFacts { code, json: Vec::new() }).await;
            answer.map(|body| body.keeping(record))
        }
    }
}
