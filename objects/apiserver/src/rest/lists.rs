//! Builds list responses. They concatenate the cached bytes of the objects, unless the client
//! requested another format.

use api_base::status::Status;
use api_storage::cache::ListPage;
use bytes::Bytes;
use http::StatusCode;
use schema::Value;
use serde_json::json;

use super::negotiate::{Encoding, ResponseForm, ResponseShape};
use super::protobuf::{self, CachedEncoder};
use super::resource_request::ResourceRequest;
use super::response::{self, AuditedJson, Body, HttpResponse};
use super::shapes::Shaper;
use super::yaml;

/// Returns how many bytes [`respond`] has to decode: zero if it sends the cached JSON unchanged.
pub(super) fn decoded_bytes(
    request: &ResourceRequest<'_>,
    listed: &ListPage,
    form: ResponseForm,
) -> usize {
    if request.sends_cached_json(form) {
        return 0;
    }
    listed.items.iter().map(|item| item.json_bytes()).sum()
}

/// Builds the response to a list request.
pub(crate) fn respond(
    request: &ResourceRequest<'_>,
    listed: &ListPage,
    form: ResponseForm,
) -> Result<HttpResponse, Status> {
    let resource = request.resource();
    let cached = || response::list(form, resource.list(listed));
    if request.sends_cached_json(form) {
        return Ok(cached());
    }
    match convert(request, listed, form) {
        // An item cannot be decoded, so return the cached bytes for the client to see.
        Err(_) if form.shape == ResponseShape::Object && resource.is_stored_version() => {
            Ok(cached())
        }
        converted => converted,
    }
}

/// Decodes, converts and encodes the items one at a time, because a decoded object may take a
/// hundred times the memory of its JSON.
fn convert(
    request: &ResourceRequest<'_>,
    listed: &ListPage,
    form: ResponseForm,
) -> Result<HttpResponse, Status> {
    let (resource, shaper) = (request.resource(), Shaper::new(request)?);
    let decoded = || {
        listed.items.iter().map(|item| {
            serde_json::from_slice::<Value>(&resource.to_served_json(item))
                .map_err(Status::internal)
        })
    };
    let mut metadata = metadata(listed);
    let is_whole = form.shape == ResponseShape::Object;
    if resource.custom.is_some() && is_whole && listed.continue_token.is_none() {
        metadata["continue"] = "".into();
    }
    if listed.items.is_empty() || !shaper.shapes_items_alone(form) {
        let items: Vec<Value> = decoded().collect::<Result<_, _>>()?;
        let document = shaper.list(items.iter(), &metadata, form)?;
        return Ok(response::document(StatusCode::OK, form, &document));
    }
    let mut empty = shaper.list(std::iter::empty(), &metadata, form)?;
    let key = if matches!(form.shape, ResponseShape::Table(_)) { "rows" } else { "items" };
    let items = || decoded().map(|item| Ok(shaper.item(item?, &metadata, form)));
    let body = match form.encoding {
        Encoding::Yaml => print_yaml(&empty, key, items())?,
        Encoding::Json => print_json(&empty, key, items(), form.pretty)?,
        Encoding::Protobuf if is_whole => protobuf::list(resource, &metadata, items())?,
        Encoding::Protobuf => {
            empty[key] = items().collect::<Result<_, Status>>()?;
            return Ok(response::document(StatusCode::OK, form, &empty));
        }
    };
    let mut response = response::typed(StatusCode::OK, form.content_type(), body);
    if form.encoding == Encoding::Protobuf && request.info.annotations.is_some() {
        response.extensions_mut().insert(AuditedJson(print_json(&empty, key, items(), false)?));
    }
    Ok(response)
}

/// Serializes a list as YAML, with the non-empty `items` as its field `key`.
fn print_yaml(
    list: &Value,
    key: &str,
    mut items: impl Iterator<Item = Result<Value, Status>>,
) -> Result<Bytes, Status> {
    let mut out = String::new();
    for (name, value) in list.as_object().into_iter().flatten() {
        if name != key {
            out += &yaml::print(&json!({name: value}));
            continue;
        }
        out.extend([key, ":\n"]);
        for item in &mut items {
            out += &yaml::print(&Value::Array(vec![item?]));
        }
    }
    Ok(out.into())
}

/// Serializes a list like [`print_yaml`], but as JSON.
fn print_json(
    list: &Value,
    key: &str,
    mut items: impl Iterator<Item = Result<Value, Status>>,
    is_pretty: bool,
) -> Result<Bytes, Status> {
    let [colon, top, in_list, in_items] =
        if is_pretty { [": ", "\n", "\n  ", "\n    "] } else { [":", "", "", ""] };
    // JSON strings contain no raw line breaks, so every line break can safely be indented.
    let print = |value: &Value, line_start: &str| match is_pretty {
        true => format!("{value:#}").replace('\n', line_start),
        false => value.to_string(),
    };
    let mut out = String::new();
    for (at, (name, value)) in list.as_object().into_iter().flatten().enumerate() {
        out.extend([if at == 0 { "{" } else { "," }, in_list, "\"", name, "\"", colon]);
        if name != key {
            out += &print(value, in_list);
            continue;
        }
        for (at, item) in items.by_ref().enumerate() {
            out.extend([if at == 0 { "[" } else { "," }, in_items, &print(&item?, in_items)]);
        }
        out.extend([in_list, "]"]);
    }
    out.extend([top, "}"]);
    Ok(out.into())
}

/// Builds a protobuf list response from the encoded messages that the cache keeps.
pub(super) async fn respond_in_protobuf(
    request: &ResourceRequest<'_>,
    encoder: &CachedEncoder,
    listed: &ListPage,
    form: ResponseForm,
) -> Result<HttpResponse, Status> {
    let body = Body::list(encoder.list(&metadata(listed), &listed.items).await?);
    let mut response = response::typed(StatusCode::OK, form.content_type(), body);
    if request.info.annotations.is_some() && form.shape == ResponseShape::Object {
        response.extensions_mut().insert(AuditedJson(request.resource().list(listed).into_bytes()));
    }
    Ok(response)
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
