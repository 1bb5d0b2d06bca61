//! Lists: the cached bytes of every object in a row, unless another shape was asked for.

use http::StatusCode;
use schema::Value;
use serde_json::json;

use super::answer::{self, Answer, AuditedJson};
use super::negotiate::{Form, Shape};
use super::protobuf::CachedEncoder;
use super::shapes::Shaper;
use super::verbs::Asked;
use crate::cache::Listed;
use crate::status::Status;

/// The answer of a list.
pub(crate) fn answer(asked: &Asked<'_>, listed: &Listed, form: Form) -> Result<Answer, Status> {
    let resource = asked.resource();
    if form.shape == Shape::Object && resource.is_stored_version() {
        return Ok(answer::list(form, resource.list(listed)));
    }
    let items = listed.items.iter().map(|item| {
        serde_json::from_slice::<Value>(&resource.presented(item)).map_err(Status::internal)
    });
    let mut items: Vec<Value> = items.collect::<Result<_, _>>()?;
    if form.shape == Shape::Object && resource.custom.is_none() {
        items.iter_mut().filter_map(Value::as_object_mut).for_each(|item| {
            item.remove("kind");
            item.remove("apiVersion");
        });
    }
    let mut metadata = metadata(listed);
    if resource.custom.is_some() && form.shape == Shape::Object && listed.continue_token.is_none() {
        metadata["continue"] = "".into();
    }
    let document = Shaper::new(asked)?.list(items.iter(), &metadata, form)?;
    Ok(answer::document(StatusCode::OK, form, &document))
}

/// The answer of a list, from the messages that the cache keeps.
pub(super) async fn in_protobuf(
    asked: &Asked<'_>,
    encoder: &CachedEncoder,
    listed: &Listed,
    form: Form,
) -> Result<Answer, Status> {
    let bytes = encoder.list(&metadata(listed), &listed.items).await?;
    let mut answer = answer::typed(StatusCode::OK, form.content_type(), bytes);
    if asked.ask.annotations.is_some() && form.shape == Shape::Object {
        answer.extensions_mut().insert(AuditedJson(asked.resource().list(listed).whole()));
    }
    Ok(answer)
}

fn metadata(listed: &Listed) -> Value {
    let mut metadata = json!({"resourceVersion": listed.revision.to_string()});
    if let Some(token) = &listed.continue_token {
        metadata["continue"] = token.as_str().into();
    }
    if let Some(remaining) = listed.remaining {
        metadata["remainingItemCount"] = remaining.into();
    }
    metadata
}
