//! Formats schemas and versions for error messages, as Go marshals kube-apiserver's internal types.
//!
//! These types have no JSON tags, so every field is shown, under its Go name. Invariant: the text
//! is cut off near [`BYTES_MAX`], because an empty schema alone takes several hundred bytes.

use api_base::status::{BadValue, json_html};
use schema::Value;

const BYTES_MAX: usize = 1 << 20;

/// The Go type of a field.
#[derive(Clone, Copy)]
enum GoType {
    Text,
    Flag,
    Number,
    /// A pointer, list or map that holds no struct.
    Plain,
    Struct(GoFields),
    List(&'static GoType),
    Map(&'static GoType),
    Schema,
    /// A schema or a list of schemas.
    Items,
    /// A schema or a boolean.
    Additional,
}
use GoType::{Additional, Flag, Items, List, Map, Number, Plain, Schema, Struct, Text};

/// The Go name, the JSON name in `v1`, and the type of each field of a struct.
type GoFields = &'static [(&'static str, &'static str, GoType)];

const SCHEMA: GoFields = &[
    ("ID", "id", Text),
    ("Schema", "$schema", Text),
    ("Ref", "$ref", Plain),
    ("Description", "description", Text),
    ("Type", "type", Text),
    ("Nullable", "nullable", Flag),
    ("Format", "format", Text),
    ("Title", "title", Text),
    ("Default", "default", Plain),
    ("Maximum", "maximum", Plain),
    ("ExclusiveMaximum", "exclusiveMaximum", Flag),
    ("Minimum", "minimum", Plain),
    ("ExclusiveMinimum", "exclusiveMinimum", Flag),
    ("MaxLength", "maxLength", Plain),
    ("MinLength", "minLength", Plain),
    ("Pattern", "pattern", Text),
    ("MaxItems", "maxItems", Plain),
    ("MinItems", "minItems", Plain),
    ("UniqueItems", "uniqueItems", Flag),
    ("MultipleOf", "multipleOf", Plain),
    ("Enum", "enum", Plain),
    ("MaxProperties", "maxProperties", Plain),
    ("MinProperties", "minProperties", Plain),
    ("Required", "required", Plain),
    ("Items", "items", Items),
    ("AllOf", "allOf", List(&Schema)),
    ("OneOf", "oneOf", List(&Schema)),
    ("AnyOf", "anyOf", List(&Schema)),
    ("Not", "not", Schema),
    ("Properties", "properties", Map(&Schema)),
    ("AdditionalProperties", "additionalProperties", Additional),
    ("PatternProperties", "patternProperties", Map(&Schema)),
    ("Dependencies", "dependencies", Plain),
    ("AdditionalItems", "additionalItems", Additional),
    ("Definitions", "definitions", Map(&Schema)),
    ("ExternalDocs", "externalDocs", Struct(DOCUMENTATION)),
    ("Example", "example", Plain),
    ("XPreserveUnknownFields", "x-kubernetes-preserve-unknown-fields", Plain),
    ("XEmbeddedResource", "x-kubernetes-embedded-resource", Flag),
    ("XIntOrString", "x-kubernetes-int-or-string", Flag),
    ("XListMapKeys", "x-kubernetes-list-map-keys", Plain),
    ("XListType", "x-kubernetes-list-type", Plain),
    ("XMapType", "x-kubernetes-map-type", Plain),
    ("XValidations", "x-kubernetes-validations", List(&Struct(RULE))),
];

const DOCUMENTATION: GoFields = &[("Description", "description", Text), ("URL", "url", Text)];

const RULE: GoFields = &[
    ("Rule", "rule", Text),
    ("Message", "message", Text),
    ("MessageExpression", "messageExpression", Text),
    ("Reason", "reason", Plain),
    ("FieldPath", "fieldPath", Text),
    ("OptionalOldSelf", "optionalOldSelf", Plain),
];

const VERSION: GoFields = &[
    ("Name", "name", Text),
    ("Served", "served", Flag),
    ("Storage", "storage", Flag),
    ("Deprecated", "deprecated", Flag),
    ("DeprecationWarning", "deprecationWarning", Plain),
    ("Schema", "schema", Struct(&[("OpenAPIV3Schema", "openAPIV3Schema", Schema)])),
    ("Subresources", "subresources", Struct(SUBRESOURCES)),
    ("AdditionalPrinterColumns", "additionalPrinterColumns", List(&Struct(COLUMN))),
    ("SelectableFields", "selectableFields", List(&Struct(&[("JSONPath", "jsonPath", Text)]))),
];

const SUBRESOURCES: GoFields = &[("Status", "status", Plain), ("Scale", "scale", Struct(SCALE))];

const SCALE: GoFields = &[
    ("SpecReplicasPath", "specReplicasPath", Text),
    ("StatusReplicasPath", "statusReplicasPath", Text),
    ("LabelSelectorPath", "labelSelectorPath", Plain),
];

const COLUMN: GoFields = &[
    ("Name", "name", Text),
    ("Type", "type", Text),
    ("Format", "format", Text),
    ("Description", "description", Text),
    ("Priority", "priority", Number),
    ("JSONPath", "jsonPath", Text),
];

pub(super) fn format_schema(schema: &Value) -> BadValue {
    format(Schema, schema)
}

pub(super) fn format_versions(versions: &Value) -> BadValue {
    format(List(&Struct(VERSION)), versions)
}

/// Returns the Go names of the keywords that a schema uses, in the order of the struct.
pub(super) fn list_keywords(schema: &Value) -> impl Iterator<Item = &'static str> {
    SCHEMA.iter().filter(|(_, json, _)| !schema[*json].is_null()).map(|(name, ..)| *name)
}

fn format(go_type: GoType, value: &Value) -> BadValue {
    let mut text = String::new();
    write_value(&mut text, go_type, value);
    BadValue::Raw(text)
}

fn write_value(text: &mut String, go_type: GoType, value: &Value) {
    let (null, yes) = (&Value::Null, &Value::Bool(true));
    match (go_type, value) {
        (Text, Value::Null) => text.push_str("\"\""),
        (Flag, Value::Null) => text.push_str("false"),
        (Number, Value::Null) => text.push('0'),
        (Schema, Value::Object(_)) => write_value(text, Struct(SCHEMA), value),
        (Struct(fields), Value::Object(_)) => {
            write_members(text, fields.iter().map(|(name, json, it)| (*name, *it, &value[*json])));
        }
        (Map(inner), Value::Object(map)) => {
            write_members(text, map.iter().map(|(name, value)| (name.as_str(), *inner, value)));
        }
        (List(inner), Value::Array(items)) => {
            text.push('[');
            for (index, item) in items.iter().enumerate() {
                if start_entry(text, index) {
                    write_value(text, *inner, item);
                }
            }
            text.push(']');
        }
        (Items, Value::Object(_) | Value::Array(_)) => {
            let (one, many) = if value.is_object() { (value, null) } else { (null, value) };
            write_members(text, [("Schema", Schema, one), ("JSONSchemas", List(&Schema), many)]);
        }
        (Additional, Value::Object(_) | Value::Bool(_)) => {
            let (allows, schema) = if value.is_object() { (yes, value) } else { (value, null) };
            write_members(text, [("Allows", Flag, allows), ("Schema", Schema, schema)]);
        }
        _ => text.push_str(&json_html(value)),
    }
}

fn write_members<'v>(
    text: &mut String,
    members: impl IntoIterator<Item = (&'v str, GoType, &'v Value)>,
) {
    text.push('{');
    for (index, (name, go_type, value)) in members.into_iter().enumerate() {
        if start_entry(text, index) {
            text.push_str(&json_html(&name.into()));
            text.push(':');
            write_value(text, go_type, value);
        }
    }
    text.push('}');
}

/// Writes the separator before an entry of a list or an object. Returns false if the text is full.
fn start_entry(text: &mut String, index: usize) -> bool {
    let has_room = text.len() < BYTES_MAX;
    if has_room && index > 0 {
        text.push(',');
    }
    has_room
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_large_schema_is_cut_off() {
        let BadValue::Raw(text) = format_schema(&json!({"anyOf": vec![json!({}); 10_000]})) else {
            panic!("the text is preformatted");
        };
        assert!(text.len() < BYTES_MAX + 100, "{}", text.len());
    }
}
