//! Lists: the cached bytes of every object in a row, unless another shape was asked for.

use http::StatusCode;
use schema::Value;
use serde_json::json;

use super::answer::{self, Answer, AuditedJson};
use super::negotiate::{ResponseForm, ResponseShape};
use super::protobuf::CachedEncoder;
use super::shapes::Shaper;
use super::verbs::ResourceRequest;
use crate::cache::ListPage;
use crate::status::Status;

/// Returns how many bytes [`answer`] has to decode: none if it sends the cached JSON as it is.
pub(super) fn decoded_bytes(
    asked: &ResourceRequest<'_>,
    listed: &ListPage,
    form: ResponseForm,
) -> usize {
    if asked.sends_cached_json(form) {
        return 0;
    }
    listed.items.iter().map(|item| item.body().len()).sum()
}

/// The answer of a list.
pub(crate) fn answer(
    asked: &ResourceRequest<'_>,
    listed: &ListPage,
    form: ResponseForm,
) -> Result<Answer, Status> {
    let resource = asked.resource();
    if form.shape == ResponseShape::Object && resource.is_stored_version() {
        return Ok(answer::list(form, resource.list(listed)));
    }
    let items = listed.items.iter().map(|item| {
        serde_json::from_slice::<Value>(&resource.presented(item)).map_err(Status::internal)
    });
    let shaper = Shaper::new(asked)?;
    if shaper.shapes_items_alone(form) {
        let document = shaper.list_one_by_one(items, &metadata(listed), form)?;
        return Ok(answer::document(StatusCode::OK, form, &document));
    }
    let mut items: Vec<Value> = items.collect::<Result<_, _>>()?;
    if form.shape == ResponseShape::Object && resource.custom.is_none() {
        items.iter_mut().filter_map(Value::as_object_mut).for_each(|item| {
            item.remove("kind");
            item.remove("apiVersion");
        });
    }
    let mut metadata = metadata(listed);
    if resource.custom.is_some()
        && form.shape == ResponseShape::Object
        && listed.continue_token.is_none()
    {
        metadata["continue"] = "".into();
    }
    let document = shaper.list(items.iter(), &metadata, form)?;
    Ok(answer::document(StatusCode::OK, form, &document))
}

/// The answer of a list, from the messages that the cache keeps.
pub(super) async fn in_protobuf(
    asked: &ResourceRequest<'_>,
    encoder: &CachedEncoder,
    listed: &ListPage,
    form: ResponseForm,
) -> Result<Answer, Status> {
    let bytes = encoder.list(&metadata(listed), &listed.items).await?;
    let mut answer = answer::typed(StatusCode::OK, form.content_type(), bytes);
    if asked.ask.annotations.is_some() && form.shape == ResponseShape::Object {
        answer.extensions_mut().insert(AuditedJson(asked.resource().list(listed).whole()));
    }
    Ok(answer)
}

fn metadata(listed: &ListPage) -> Value {
    let mut metadata = json!({"resourceVersion": listed.revision.to_string()});
    if let Some(token) = &listed.continue_token {
        metadata["continue"] = token.as_str().into();
    }
    if let Some(remaining) = listed.remaining {
        metadata["remainingItemCount"] = remaining.into();
    }
    metadata
}
