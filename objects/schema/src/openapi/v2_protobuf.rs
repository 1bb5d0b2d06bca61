//! Encodes the OpenAPI v2 document in protobuf, the format in which client-go reads it.
//!
//! *Source*: the field numbers come from gnostic's `openapiv2/OpenAPIv2.proto`. Fields that `v2`
//! never writes are omitted. Must not know: the schema.

use super::gnostic::{Message, any, items, named, texts};
use crate::Value;

/// Encodes an OpenAPI v2 document in protobuf.
pub fn document(v2: &Value) -> Vec<u8> {
    let info = &v2["info"];
    let info = Message::default().text(1, &info["title"]).text(2, &info["version"]);
    let paths = named(2, &v2["paths"], path_item);
    let definitions = named(1, &v2["definitions"], schema);
    let mut required = Message::default();
    for requirement in items(&v2["security"]) {
        required = required.part(12, named(1, requirement, |scopes| texts(1, scopes)));
    }
    // The security scheme is a oneof; an API key is its second field.
    let definition = |it: &Value| {
        let key = Message::default().text(1, &it["type"]).text(2, &it["name"]).text(3, &it["in"]);
        Message::default().part(2, key)
    };
    Message::default()
        .text(1, &v2["swagger"])
        .part(2, info)
        .part(8, paths)
        .part(9, definitions)
        .with(required)
        .part(13, named(1, &v2["securityDefinitions"], definition))
        .0
}

fn path_item(item: &Value) -> Message {
    let methods = [("get", 2), ("put", 3), ("post", 4), ("delete", 5), ("options", 6), ("head", 7)];
    let mut message = Message::default();
    for (method, tag) in methods.into_iter().chain([("patch", 8)]) {
        if item[method].is_object() {
            message = message.part(tag, operation(&item[method]));
        }
    }
    message.each(9, &item["parameters"], inline_parameter).extensions(10, item)
}

fn operation(it: &Value) -> Message {
    let response = |response: &Value| {
        let mut message = Message::default().text(1, &response["description"]);
        if response["schema"].is_object() {
            message = message.part(2, Message::default().part(1, schema(&response["schema"])));
        }
        // Wrap the response in the oneof that holds either a response or a reference.
        Message::default().part(1, message)
    };
    Message::default()
        .text(2, &it["summary"])
        .text(3, &it["description"])
        .text(5, &it["operationId"])
        .with(texts(6, &it["produces"]))
        .with(texts(7, &it["consumes"]))
        .each(8, &it["parameters"], inline_parameter)
        .part(9, named(1, &it["responses"], response))
        .with(texts(10, &it["schemes"]))
        .extensions(13, it)
}

fn parameter(it: &Value) -> Message {
    let place = it["in"].as_str().unwrap_or_default();
    if place == "body" {
        let body = Message::default()
            .text(1, &it["description"])
            .text(2, &it["name"])
            .text(3, &it["in"])
            .flag(4, &it["required"])
            .part(5, schema(&it["schema"]));
        return Message::default().part(1, body);
    }
    let message = Message::default()
        .flag(1, &it["required"])
        .text(2, &it["in"])
        .text(3, &it["description"])
        .text(4, &it["name"]);
    let (choice, message) = match place {
        "path" => (4, message.text(5, &it["type"]).flag(19, &it["uniqueItems"])),
        _ => (3, message.text(6, &it["type"]).flag(20, &it["uniqueItems"])),
    };
    Message::default().part(2, Message::default().part(choice, message))
}

fn schema(it: &Value) -> Message {
    let mut message = Message::default()
        .text(1, &it["$ref"])
        .text(2, &it["format"])
        .text(3, &it["title"])
        .text(4, &it["description"])
        .optional(5, &it["default"], any)
        .double(6, &it["multipleOf"])
        .double(7, &it["maximum"])
        .flag(8, &it["exclusiveMaximum"])
        .double(9, &it["minimum"])
        .flag(10, &it["exclusiveMinimum"])
        .count(11, &it["maxLength"])
        .count(12, &it["minLength"])
        .text(13, &it["pattern"])
        .count(14, &it["maxItems"])
        .count(15, &it["minItems"])
        .flag(16, &it["uniqueItems"])
        .count(17, &it["maxProperties"])
        .count(18, &it["minProperties"])
        .with(texts(19, &it["required"]));
    for allowed in items(&it["enum"]) {
        message = message.part(20, any(allowed));
    }
    if it["additionalProperties"].is_object() {
        let inner = schema(&it["additionalProperties"]);
        message = message.part(21, Message::default().part(1, inner));
    }
    if it["additionalProperties"].is_boolean() {
        message = message.part(21, Message::default().flag(2, &it["additionalProperties"]));
    }
    if it["type"].is_string() {
        message = message.part(22, Message::default().text(1, &it["type"]));
    }
    if it["items"].is_object() {
        message = message.part(23, Message::default().part(1, schema(&it["items"])));
    }
    if it["properties"].is_object() {
        message = message.part(25, named(1, &it["properties"], schema));
    }
    message.optional(30, &it["example"], any).extensions(31, it)
}

/// Encodes a parameter in the oneof that holds either a parameter or a reference.
fn inline_parameter(it: &Value) -> Message {
    Message::default().part(1, parameter(it))
}
