//! Merge patches for a user who may `update` but not `patch`: reads the object, patches it locally,
//! and writes it back.
//!
//! Kubernetes' own roles let its controllers update most statuses; ours patch them. So both work
//! with the same service accounts.
//!
//! Invariant: as with a patch, no concurrent write of another client is lost.

use std::collections::HashSet;
use std::future::Future;

use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{HeaderValue, Method, Request, StatusCode, Uri};
use http_body_util::BodyExt as _;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::Value;
use tower::BoxError;

use super::transport::TransportResponse;

/// How often an update begins again because others wrote before it.
const ATTEMPTS_MAX: usize = 5;

/// Who sends a request, where several users share a way to the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Sender(pub(crate) &'static str);

/// An extension of a request whose path ends with a subresource, such as `status`. The path alone
/// does not say so, because an object may have the same name.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OfSubresource;

/// A sort of patches: who sends them, and a path without names.
type Sort = (Option<Sender>, String);

/// The ways to patch of one client's users.
#[derive(Debug, Default)]
pub(super) struct Updates {
    /// Patches that were refused where the update was not: the next one begins with the update.
    refused: Mutex<HashSet<Sort>>,
}

impl Updates {
    /// Sends a request; as an update if it is a patch that this user may not send.
    pub(super) async fn send<F>(
        &self,
        request: Request<Body>,
        answer: impl Fn(Request<Body>) -> F,
    ) -> Result<TransportResponse, BoxError>
    where
        F: Future<Output = Result<TransportResponse, BoxError>>,
    {
        let Some(patch) = merge_patch(&request) else { return answer(request).await };
        let (head, _) = request.into_parts();
        let sort = (head.extensions.get::<Sender>().copied(), without_names(split_path(&head)));
        let bytes = patch.collect_bytes().await?;
        let patched = || answer(again(&head, Method::PATCH, &head.uri, bytes.to_vec()));
        let mut refusal = None;
        if !self.refused.lock().contains(&sort) {
            let answered = patched().await?;
            if answered.status() != StatusCode::FORBIDDEN {
                return Ok(answered);
            }
            refusal = Some(answered);
        }
        if let Some(updated) = update(&head, &serde_json::from_slice(&bytes)?, &answer).await? {
            self.refused.lock().insert(sort);
            return Ok(updated);
        }
        self.refused.lock().remove(&sort);
        match refusal {
            Some(refusal) => Ok(refusal),
            None => patched().await,
        }
    }
}

/// Another request of the same user.
fn again(head: &Parts, method: Method, uri: &Uri, body: Vec<u8>) -> Request<Body> {
    let mut request = Request::new(Body::from(body));
    *request.method_mut() = method;
    *request.uri_mut() = uri.clone();
    *request.headers_mut() = head.headers.clone();
    request
}

/// Reads the object, patches it here and writes it back; none if the user may not.
async fn update<F>(
    head: &Parts,
    patch: &Value,
    answer: &impl Fn(Request<Body>) -> F,
) -> Result<Option<TransportResponse>, BoxError>
where
    F: Future<Output = Result<TransportResponse, BoxError>>,
{
    let insists = !patch["metadata"]["resourceVersion"].is_null();
    let mut attempts = 1;
    loop {
        let there = answer(again(head, Method::GET, &object_of(head)?, Vec::new())).await?;
        match there.status() {
            StatusCode::FORBIDDEN => return Ok(None),
            status if !status.is_success() => return Ok(Some(there)),
            _ => {}
        }
        let mut object = serde_json::from_slice(&there.into_body().collect().await?.to_bytes())?;
        merge(&mut object, patch);
        let mut update = again(head, Method::PUT, &head.uri, serde_json::to_vec(&object)?);
        update.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let updated = answer(update).await?;
        match updated.status() {
            StatusCode::FORBIDDEN => return Ok(None),
            StatusCode::CONFLICT if !insists && attempts < ATTEMPTS_MAX => attempts += 1,
            _ => return Ok(Some(updated)),
        }
    }
}

fn merge_patch(request: &Request<Body>) -> Option<Body> {
    let content_type = request.headers().get(CONTENT_TYPE)?;
    let is_patch = *request.method() == Method::PATCH;
    (is_patch && content_type == "application/merge-patch+json")
        .then(|| request.body().try_clone())?
}

/// Returns the path of the object, and the rest: `/status`, say, or nothing.
fn split_path(head: &Parts) -> (&str, &str) {
    let path = head.uri.path();
    let end = path.rfind('/').filter(|_| head.extensions.get::<OfSubresource>().is_some());
    path.split_at(end.unwrap_or(path.len()))
}

/// The address from which the patched object is read.
fn object_of(head: &Parts) -> Result<Uri, BoxError> {
    let (uri, (path, _)) = (&head.uri, split_path(head));
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(path.parse()?);
    Ok(Uri::from_parts(parts)?)
}

/// A path with neither the object's name nor its namespace's.
fn without_names((object, part): (&str, &str)) -> String {
    let resource = object.rsplit_once('/').map_or(object, |(resource, _)| resource);
    let sort = match resource.split_once("/namespaces/") {
        Some((group, rest)) => [group, rest.split_once('/').map_or("", |(_, rest)| rest)].join("/"),
        None => resource.to_owned(),
    };
    sort + part
}

/// *Source*: RFC 7396.
fn merge(object: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        *object = patch.clone();
        return;
    };
    if !object.is_object() {
        *object = Value::Object(serde_json::Map::new());
    }
    let members = object.as_object_mut().expect("made an object just above");
    for (key, value) in patch {
        if value.is_null() {
            members.remove(key);
        } else {
            merge(members.entry(key.as_str()).or_insert(Value::Null), value);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use http::Response;
    use http_body_util::Either;
    use parking_lot::Mutex;
    use serde_json::json;

    use super::*;

    /// A server whose user may get and update one object, which others change `writers` times.
    async fn patched_again(updates: &Updates, patch: Value, writers: usize) -> (u16, Vec<String>) {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let answer = |request: Request<Body>| {
            let seen = Arc::clone(&seen);
            async move {
                let (head, body) = request.into_parts();
                let body = body.collect_bytes().await?;
                let mut seen = seen.lock();
                let conflicts =
                    seen.iter().filter(|line: &&String| line.starts_with("PUT")).count();
                seen.push(format!(
                    "{} {} {}",
                    head.method,
                    head.uri,
                    String::from_utf8_lossy(&body)
                ));
                let (code, text) = match head.method {
                    Method::GET => (200, json!({"status": {"a": 1, "b": 2}})),
                    Method::PUT if conflicts < writers => (409, json!({})),
                    Method::PUT => (200, json!({})),
                    _ => (403, json!({})),
                };
                let mut response =
                    Response::new(Either::Right(Body::from(text.to_string().into_bytes())));
                *response.status_mut() = StatusCode::from_u16(code)?;
                Ok::<_, BoxError>(response)
            }
        };
        let request = Request::patch("http://a/apis/apps/v1/replicasets/x/status")
            .header(CONTENT_TYPE, "application/merge-patch+json")
            .extension(OfSubresource)
            .body(Body::from(patch.to_string().into_bytes()))
            .expect("a request");
        let answered = updates.send(request, answer).await.expect("answered");
        let seen = seen.lock().clone();
        (answered.status().as_u16(), seen)
    }

    async fn patched(patch: Value, writers: usize) -> (u16, Vec<String>) {
        patched_again(&Updates::default(), patch, writers).await
    }

    #[tokio::test]
    async fn a_patch_that_was_refused_is_an_update_from_then_on() {
        let (updates, patch) = (Updates::default(), json!({"status": {}}));
        assert_eq!(patched_again(&updates, patch.clone(), 0).await.1.len(), 3);
        let (code, seen) = patched_again(&updates, patch, 0).await;
        assert_eq!((code, seen.len()), (200, 2), "{seen:?}");
    }

    #[test]
    fn patches_of_a_sort_differ_in_names_alone() {
        for (path, sort) in [
            ("/apis/apps/v1/namespaces/a/deployments/b/status", "/apis/apps/v1/deployments/status"),
            ("/api/v1/namespaces/a/pods/b", "/api/v1/pods"),
            ("/api/v1/namespaces/a/status", "/api/v1/namespaces/status"),
            ("/api/v1/nodes/a", "/api/v1/nodes"),
        ] {
            let object = path.strip_suffix("/status").unwrap_or(path);
            assert_eq!(without_names(path.split_at(object.len())), sort);
        }
    }

    #[test]
    fn an_object_may_have_the_name_of_a_subresource() {
        let (head, ()) = Request::patch("/api/v1/nodes/status").body(()).unwrap().into_parts();
        assert_eq!(object_of(&head).unwrap(), "/api/v1/nodes/status");
    }

    #[tokio::test]
    async fn who_may_not_patch_updates_what_is_there() {
        let (code, seen) = patched(json!({"status": {"a": 3, "b": null}}), 1).await;
        assert_eq!(code, 200);
        let update = "PUT http://a/apis/apps/v1/replicasets/x/status {\"status\":{\"a\":3}}";
        assert_eq!(seen.last().map(String::as_str), Some(update));
        assert_eq!(seen[1], "GET http://a/apis/apps/v1/replicasets/x ");
        assert_eq!(seen.len(), 5, "it begins again when somebody else wrote: {seen:?}");
    }

    #[tokio::test]
    async fn a_patch_of_one_version_meets_its_conflict() {
        let patch = json!({"metadata": {"resourceVersion": "5"}, "status": {}});
        assert_eq!(patched(patch, 9).await.0, 409);
    }
}
