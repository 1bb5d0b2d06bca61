//! Builds the single OpenAPI v2 document from the v3 documents.
//!
//! Clients without v3 support request it. Defaults and values with two possible types are not
//! represented in v2. Must not know: the schema.

use serde_json::{Map, json};

use super::Document;
use crate::Value;

const KINDS: &str = "x-kubernetes-group-version-kind";
const SELECTABLE: &str = "x-kubernetes-selectable-fields";

/// Builds the v2 document from these v3 documents.
pub(super) fn build(documents: impl Iterator<Item = Document>) -> Document {
    let mut definitions = Map::new();
    let mut paths = Map::new();
    for document in documents {
        let Ok(mut v3) = serde_json::from_slice::<Value>(&document.bytes) else { continue };
        if let Value::Object(schemas) = v3["components"]["schemas"].take() {
            for (name, schema) in schemas {
                add_definition(&mut definitions, name, definition(schema));
            }
        }
        if let Value::Object(items) = v3["paths"].take() {
            paths.extend(items.into_iter().map(|(path, item)| (path, path_item(item))));
        }
    }
    let token = json!({"type": "apiKey", "name": "authorization", "in": "header"});
    let value = json!({
        "swagger": "2.0",
        "info": {"title": "Kubernetes", "version": values::release::VERSION},
        "paths": paths,
        "definitions": definitions,
        "securityDefinitions": {"BearerToken": token},
        "security": [{"BearerToken": []}],
    });
    Document::at("/openapi/v2".to_owned(), &value)
}

/// Adds a definition. A definition that occurs in several documents lists the kinds from all of
/// them.
fn add_definition(definitions: &mut Map<String, Value>, name: String, schema: Value) {
    let Some(known) = definitions.get_mut(&name) else {
        definitions.insert(name, schema);
        return;
    };
    let kinds = schema.get(KINDS).and_then(Value::as_array).cloned().unwrap_or_default();
    if let Some(known) = known.get_mut(KINDS).and_then(Value::as_array_mut) {
        let new: Vec<Value> = kinds.into_iter().filter(|kind| !known.contains(kind)).collect();
        known.extend(new);
    }
}

fn definition(schema: Value) -> Value {
    match schema {
        Value::Object(mut map) if map.contains_key(KINDS) && keeps_unknown_fields(&map) => {
            // Compat: a kind that preserves unknown fields becomes a plain object, without even a
            // description.
            map.retain(|name, _| [KINDS, SELECTABLE, "type"].contains(&name.as_str()));
            map.into()
        }
        Value::Object(map) if is_custom(&map) => convert_custom(map).into(),
        Value::Object(map) if map.contains_key("oneOf") => {
            // A value that is either a number or a string is declared as a string.
            let format = map.get("format").map(|format| ("format".to_owned(), format.clone()));
            let text = [("type".to_owned(), json!("string"))];
            text.into_iter().chain(format).collect::<Map<_, _>>().into()
        }
        Value::Object(map) => map.into_iter().filter_map(keyword).collect::<Map<_, _>>().into(),
        other => other,
    }
}

fn keeps_unknown_fields(map: &Map<String, Value>) -> bool {
    map.get("x-kubernetes-preserve-unknown-fields") == Some(&Value::Bool(true))
}

/// Returns whether a schema uses keywords that only custom resources have.
fn is_custom(map: &Map<String, Value>) -> bool {
    ["anyOf", "not", "nullable"].iter().any(|name| map.contains_key(*name))
        || map.contains_key("x-kubernetes-preserve-unknown-fields")
        || map.contains_key("x-kubernetes-int-or-string")
        || (map.contains_key("oneOf") && map.contains_key("type"))
}

/// Converts the schema of a custom resource to v2. A value that is nullable, has two types or
/// preserves unknown fields gets no type, because clients would otherwise reject objects that the
/// server accepts.
fn convert_custom(map: Map<String, Value>) -> Map<String, Value> {
    let is_free =
        ["nullable", "x-kubernetes-preserve-unknown-fields", "x-kubernetes-int-or-string"]
            .iter()
            .any(|name| map.get(*name) == Some(&Value::Bool(true)));
    const KEPT: [&str; 2] = ["description", "title"];
    let stays = |name: &str| match name {
        "anyOf" | "oneOf" | "allOf" | "not" | "nullable" => false,
        name => !is_free || KEPT.contains(&name) || name.starts_with("x-"),
    };
    map.into_iter().filter(|(name, _)| stays(name)).filter_map(keyword).collect()
}

fn keyword((name, value): (String, Value)) -> Option<(String, Value)> {
    let value = match (name.as_str(), value) {
        ("default", _) => return None,
        ("allOf", Value::Array(mut one)) => {
            return one.pop().and_then(|mut one| {
                Some(("$ref".to_owned(), reference(one.get_mut("$ref")?.take())))
            });
        }
        ("$ref", value) => reference(value),
        ("properties", Value::Object(properties)) => properties
            .into_iter()
            .map(|(name, property)| (name, definition(property)))
            .collect::<Map<_, _>>()
            .into(),
        ("items" | "additionalProperties" | "schema", value) => definition(value),
        (_, value) => value,
    };
    Some((name, value))
}

fn reference(value: Value) -> Value {
    match value {
        Value::String(text) => text.replace("#/components/schemas/", "#/definitions/").into(),
        other => other,
    }
}

fn path_item(item: Value) -> Value {
    let Value::Object(item) = item else { return item };
    let member = |(name, value): (String, Value)| match name.as_str() {
        "parameters" => (name, parameters(value)),
        _ => (name, operation(value)),
    };
    item.into_iter().map(member).collect::<Map<_, _>>().into()
}

fn parameters(list: Value) -> Value {
    let Value::Array(list) = list else { return list };
    let flat = |mut parameter: Value| {
        if let Value::Object(schema) = parameter["schema"].take()
            && let Some(map) = parameter.as_object_mut()
        {
            map.remove("schema");
            map.extend(schema);
        }
        parameter
    };
    list.into_iter().map(flat).collect()
}

fn operation(mut operation: Value) -> Value {
    let mut listed = match parameters(operation["parameters"].take()) {
        Value::Array(listed) => listed,
        _ => Vec::new(),
    };
    let mut body = operation["requestBody"].take();
    let mut consumes = vec![json!("*/*")];
    if let Value::Object(content) = body["content"].take() {
        consumes = content.keys().map(|media| json!(media)).collect();
        let schema = content.into_values().next().map(|mut media| media["schema"].take());
        let mut parameter = json!({"in": "body", "name": "body"});
        parameter["schema"] = definition(schema.unwrap_or_default());
        if body["required"] == true {
            parameter["required"] = json!(true);
        }
        listed.insert(0, parameter);
    }
    let mut produces = Vec::new();
    if let Some(responses) = operation["responses"].as_object_mut() {
        for response in responses.values_mut() {
            let Value::Object(content) = response["content"].take() else {
                response.as_object_mut().map(|response| response.remove("content"));
                continue;
            };
            produces = content.keys().map(|media| json!(media)).collect();
            let schema = content.into_values().next().map(|mut media| media["schema"].take());
            response["schema"] = definition(schema.unwrap_or_default());
            response.as_object_mut().map(|response| response.remove("content"));
        }
    }
    if let Some(map) = operation.as_object_mut() {
        map.remove("requestBody");
        map.remove("parameters");
        if !listed.is_empty() {
            map.insert("parameters".to_owned(), listed.into());
        }
        map.insert("consumes".to_owned(), consumes.into());
        map.insert("produces".to_owned(), produces.into());
        map.insert("schemes".to_owned(), json!(["https"]));
    }
    operation
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_that_keeps_unknown_fields_is_a_plain_object() {
        let kinds = json!([{"group": "example.com", "version": "v1", "kind": "Thing"}]);
        let free = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        let mut kind = free.clone();
        kind[KINDS] = kinds.clone();
        kind["properties"] = json!({"kind": {"type": "string"}});
        assert_eq!(definition(kind), json!({"type": "object", KINDS: kinds}));
        assert_eq!(definition(free), json!({"x-kubernetes-preserve-unknown-fields": true}));
    }
}
