//! Encodes an OpenAPI v3 document in protobuf.
//!
//! *Source*: the field numbers come from gnostic's `openapiv3/OpenAPIv3.proto`. Fields that
//! Engram's documents never have are omitted. Must not know: the schema.

use super::gnostic::{Message, any, named, texts};
use crate::Value;

/// Encodes an OpenAPI v3 document in protobuf.
pub(super) fn document(v3: &Value) -> Vec<u8> {
    let info = Message::default().text(1, &v3["info"]["title"]).text(6, &v3["info"]["version"]);
    let scheme = |it: &Value| {
        inline(Message::default().text(1, &it["type"]).text(3, &it["name"]).text(4, &it["in"]))
    };
    let components = Message::default()
        .part(1, named(1, &v3["components"]["schemas"], schema_or_reference))
        .part(7, named(1, &v3["components"]["securitySchemes"], scheme));
    let paths = named(1, &v3["paths"], path_item);
    Message::default().text(1, &v3["openapi"]).part(2, info).part(4, paths).part(5, components).0
}

/// Wraps a message in the oneof that holds either the message or a reference.
fn inline(message: Message) -> Message {
    Message::default().part(1, message)
}

fn path_item(item: &Value) -> Message {
    let methods = ["get", "put", "post", "delete", "options", "head", "patch"];
    let mut message = Message::default();
    for (tag, method) in (4..).zip(methods) {
        message = message.optional(tag, &item[method], operation);
    }
    message.each(13, &item["parameters"], parameter).extensions(14, item)
}

fn operation(it: &Value) -> Message {
    let described = |it: &Value| Message::default().text(1, &it["description"]);
    let body = |it: &Value| {
        inline(described(it).optional(2, &it["content"], content).flag(3, &it["required"]))
    };
    let response = |it: &Value| inline(described(it).optional(3, &it["content"], content));
    texts(1, &it["tags"])
        .text(2, &it["summary"])
        .text(3, &it["description"])
        .text(5, &it["operationId"])
        .each(6, &it["parameters"], parameter)
        .optional(7, &it["requestBody"], body)
        .part(8, named(2, &it["responses"], response))
        .extensions(13, it)
}

fn content(by_media_type: &Value) -> Message {
    named(1, by_media_type, |it| Message::default().optional(1, &it["schema"], schema_or_reference))
}

fn parameter(it: &Value) -> Message {
    let message = Message::default()
        .text(1, &it["name"])
        .text(2, &it["in"])
        .text(3, &it["description"])
        .flag(4, &it["required"])
        .optional(10, &it["schema"], schema_or_reference);
    inline(message)
}

fn schema_or_reference(it: &Value) -> Message {
    if it["$ref"].is_null() {
        return inline(schema(it));
    }
    let reference = Message::default().text(1, &it["$ref"]).text(3, &it["description"]);
    Message::default().part(2, reference)
}

fn schema(it: &Value) -> Message {
    let link = |it: &Value| Message::default().text(1, &it["description"]).text(2, &it["url"]);
    let additional = |it: &Value| match it {
        Value::Bool(_) => Message::default().flag(2, it),
        _ => inline(schema_or_reference(it)),
    };
    // gnostic cannot represent a default that is an object or a list.
    let default = |it: &Value| Message::default().double(1, it).flag(2, it).text(3, it);
    Message::default()
        .flag(1, &it["nullable"])
        .optional(6, &it["externalDocs"], link)
        .optional(7, &it["example"], any)
        .text(9, &it["title"])
        .double(10, &it["multipleOf"])
        .double(11, &it["maximum"])
        .flag(12, &it["exclusiveMaximum"])
        .double(13, &it["minimum"])
        .flag(14, &it["exclusiveMinimum"])
        .count(15, &it["maxLength"])
        .count(16, &it["minLength"])
        .text(17, &it["pattern"])
        .count(18, &it["maxItems"])
        .count(19, &it["minItems"])
        .flag(20, &it["uniqueItems"])
        .count(21, &it["maxProperties"])
        .count(22, &it["minProperties"])
        .with(texts(23, &it["required"]))
        .each(24, &it["enum"], any)
        .text(25, &it["type"])
        .each(26, &it["allOf"], schema_or_reference)
        .each(27, &it["oneOf"], schema_or_reference)
        .each(28, &it["anyOf"], schema_or_reference)
        .optional(29, &it["not"], schema)
        .optional(30, &it["items"], |it| inline(schema_or_reference(it)))
        .optional(31, &it["properties"], |it| named(1, it, schema_or_reference))
        .optional(32, &it["additionalProperties"], additional)
        .optional(33, &it["default"], default)
        .text(34, &it["description"])
        .text(35, &it["format"])
        .extensions(36, it)
}
