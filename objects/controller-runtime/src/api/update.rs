//! Updates some fields of an object, for a controller whose role allows `update` but not `patch`.
//!
//! The object is read and written back as JSON. An update from a cached, typed copy would drop the
//! fields that k8s-openapi does not know, and those that the informer trims.

use kube::Result;
use kube::api::PostParams;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Api, body};
use crate::error::is_conflict;

/// The maximum number of attempts of an update that has no resource version as a precondition.
const ATTEMPTS_MAX: u32 = 5;

impl<K: DeserializeOwned> Api<K> {
    /// Reads an object, sets `fields` in it as a merge patch would, and updates the object or its
    /// `subresource`. The caller needs the verbs `get` and `update`.
    ///
    /// *Errors*: a conflict, if the object changed after the `metadata.resourceVersion` in
    /// `fields`. Without that precondition, a conflict is retried first.
    pub async fn update_fields(
        &self,
        name: &str,
        subresource: Option<&'static str>,
        fields: &Value,
    ) -> Result<K> {
        let is_conditional = !fields["metadata"]["resourceVersion"].is_null();
        let mut attempts_left = if is_conditional { 1 } else { ATTEMPTS_MAX };
        loop {
            let mut object: Value = self.call(|to| to.get(name)).returning().await?;
            merge(&mut object, fields);
            let (params, object) = (PostParams::default(), body(&object));
            let update = self.call(|to| match subresource {
                Some(subresource) => to.replace_subresource(subresource, name, &params, object),
                None => to.replace(name, &params, object),
            });
            attempts_left -= 1;
            match update.returning().await {
                Err(error) if is_conflict(&error) && attempts_left > 0 => {}
                result => return result,
            }
        }
    }
}

/// Sets the fields of `patch` in `object`, and removes those that are null. *Source*: RFC 7396.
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
    use http::{Request, Response};
    use k8s_openapi::api::batch::v1::Job;
    use kube::client::Body;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn an_update_keeps_unknown_fields_and_the_callers_version() {
        let (sender, requests) = std::sync::mpsc::channel();
        let server = tower::service_fn(move |request: Request<Body>| {
            let sender = sender.clone();
            async move {
                let line = format!("{} {}", request.method(), request.uri().path());
                let sent = request.into_body().collect_bytes().await?;
                sender.send((line, serde_json::from_slice::<Value>(&sent).ok()))?;
                let status = json!({"active": 1, "ready": 1, "future": 2});
                let stored = json!({"metadata": {"resourceVersion": "6"}, "status": status});
                Ok::<_, tower::BoxError>(Response::new(Body::from(body(&stored))))
            }
        });
        let jobs = Api::<Job>::namespaced(kube::Client::new(server, "default"), "n");
        let metadata = json!({"resourceVersion": "5"});
        let fields = json!({"metadata": metadata, "status": {"active": 3, "ready": null}});
        jobs.update_fields("a", Some("status"), &fields).await.unwrap();
        let written = json!({"metadata": metadata, "status": {"active": 3, "future": 2}});
        let path = "/apis/batch/v1/namespaces/n/jobs/a";
        let expected =
            [(format!("GET {path}"), None), (format!("PUT {path}/status"), Some(written))];
        assert_eq!(Vec::from_iter(requests.try_iter()), expected);
    }
}
