//! Parses the `openAPIV3Schema` of a CRD.
//!
//! Constructs that are not structural are skipped here; [`super::checks`] rejects them before a CRD
//! is accepted.
//!
//! Must not know: the rules for a valid schema.

use std::collections::BTreeMap;

use serde_json::Map;

use super::{AdditionalProperties, Limits, StructuralSchema, formats};
use crate::Value;
use crate::types::{ListType, MapType, Name};

/// The keywords that a structural schema cannot contain, such as `definitions` or `$ref`.
const UNSUPPORTED: [&str; 7] =
    ["id", "schema", "$ref", "patternProperties", "dependencies", "additionalItems", "definitions"];

/// A construct of OpenAPI that a structural schema cannot have.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedSchema {
    /// The schema uses this keyword.
    #[error("OpenAPIV3Schema '{0}' is not supported")]
    Keyword(&'static str),
    /// The keyword `items` holds a list of schemas.
    #[error("OpenAPIV3Schema 'items' must be a schema, but is an array")]
    ItemsArray,
}

impl StructuralSchema {
    /// Parses a CRD's `openAPIV3Schema`.
    ///
    /// *Errors*: the schema uses a construct that a structural schema cannot represent.
    pub fn read(schema: &Value) -> Result<Self, UnsupportedSchema> {
        check_supported(schema)?;
        Ok(Self::read_node(schema))
    }

    /// Parses the schema of a whole resource, whose root has an `apiVersion`, a `kind` and
    /// metadata, like an embedded resource.
    ///
    /// *Errors*: those of [`Self::read`].
    pub fn read_resource(schema: &Value) -> Result<Self, UnsupportedSchema> {
        check_supported(schema)?;
        Ok(schema.as_object().map(|map| Self::read_members(map, true)).unwrap_or_default())
    }

    /// Parses the keywords of a node like [`Self::read`].
    pub(super) fn read_keywords(map: &Map<String, Value>) -> Result<Self, UnsupportedSchema> {
        check_keywords(map)?;
        Ok(Self::read_members(map, false))
    }

    fn read_node(schema: &Value) -> Self {
        schema.as_object().map(|map| Self::read_members(map, false)).unwrap_or_default()
    }

    fn read_members(map: &Map<String, Value>, is_resource: bool) -> Self {
        let mut read = Self {
            kind: text(map, "type").into(),
            is_nullable: flag(map, "nullable"),
            keeps_unknown: flag(map, "x-kubernetes-preserve-unknown-fields"),
            is_below_unknown: false,
            has_special_format: !matches!(text(map, "format"), "" | "byte"),
            is_unpruned: false,
            is_resource: is_resource || flag(map, "x-kubernetes-embedded-resource"),
            is_int_or_string: flag(map, "x-kubernetes-int-or-string"),
            default: map.get("default").filter(|value| !value.is_null()).cloned(),
            list: list_type(map),
            map: match text(map, "x-kubernetes-map-type") {
                "atomic" => MapType::Atomic,
                "granular" => MapType::Granular,
                _ => MapType::Unstated,
            },
            items: read_child(map.get("items")),
            properties: properties(map),
            additional: additional(map.get("additionalProperties")),
            limits: limits(map),
        };
        // Compat: unknown fields are also pruned from the schema's own defaults.
        if let Some(mut default) = read.default.take() {
            read.prune_part(&mut default);
            read.default = Some(default);
        }
        if read.keeps_unknown {
            read.mark_descendants();
        }
        read
    }

    /// Sets `is_below_unknown` on all nodes below this node.
    fn mark_descendants(&mut self) {
        let additional = match &mut self.additional {
            AdditionalProperties::Of(schema) => Some(&mut **schema),
            _ => None,
        };
        let children = self.properties.values_mut().chain(self.items.as_deref_mut());
        for child in children.chain(additional) {
            child.is_below_unknown = true;
            // A child that keeps unknown fields has marked its own descendants.
            if !child.keeps_unknown {
                child.mark_descendants();
            }
        }
    }
}

/// Returns the first construct of a schema that a structural schema cannot represent. Unlike
/// reading the schema, this copies none of its values.
pub(super) fn check_supported(schema: &Value) -> Result<(), UnsupportedSchema> {
    schema.as_object().map_or(Ok(()), check_keywords)
}

fn check_keywords(map: &Map<String, Value>) -> Result<(), UnsupportedSchema> {
    for name in UNSUPPORTED {
        let found = map.get(if name == "schema" { "$schema" } else { name });
        if found.is_some_and(|value| !is_zero(value)) {
            return Err(UnsupportedSchema::Keyword(name));
        }
    }
    if !list(map, "items").is_empty() {
        return Err(UnsupportedSchema::ItemsArray);
    }
    let properties = map.get("properties").and_then(Value::as_object);
    let properties = properties.into_iter().flat_map(Map::values);
    let alternatives = ["allOf", "anyOf", "oneOf"].into_iter().flat_map(|name| list(map, name));
    let children = map.get("items").into_iter().chain(properties);
    let children = children.chain(map.get("additionalProperties")).chain(alternatives);
    children.chain(map.get("not")).try_for_each(check_supported)
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Object(map) => map.is_empty(),
        _ => false,
    }
}

fn text<'a>(map: &'a Map<String, Value>, name: &str) -> &'a str {
    map.get(name).and_then(Value::as_str).unwrap_or_default()
}

fn flag(map: &Map<String, Value>, name: &str) -> bool {
    map.get(name).and_then(Value::as_bool).unwrap_or_default()
}

fn list<'a>(map: &'a Map<String, Value>, name: &str) -> &'a [Value] {
    map.get(name).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn names(map: &Map<String, Value>, name: &str) -> Vec<Name> {
    list(map, name).iter().filter_map(Value::as_str).map(Name::from).collect()
}

fn list_type(map: &Map<String, Value>) -> ListType {
    match text(map, "x-kubernetes-list-type") {
        "atomic" => ListType::Atomic,
        "set" => ListType::Set,
        "map" => ListType::Map(names(map, "x-kubernetes-list-map-keys")),
        _ => ListType::Unstated,
    }
}

fn read_child(schema: Option<&Value>) -> Option<Box<StructuralSchema>> {
    schema.filter(|schema| schema.is_object()).map(StructuralSchema::read_node).map(Box::new)
}

fn read_children(map: &Map<String, Value>, name: &str) -> Vec<StructuralSchema> {
    list(map, name).iter().map(StructuralSchema::read_node).collect()
}

fn properties(map: &Map<String, Value>) -> BTreeMap<Name, StructuralSchema> {
    let members = map.get("properties").and_then(Value::as_object).into_iter().flatten();
    members.map(|(name, schema)| (name.into(), StructuralSchema::read_node(schema))).collect()
}

fn additional(keyword: Option<&Value>) -> AdditionalProperties {
    match keyword {
        Some(Value::Bool(allowed)) => AdditionalProperties::Any(*allowed),
        _ => read_child(keyword).map_or(AdditionalProperties::Unstated, AdditionalProperties::Of),
    }
}

/// Parses the value constraints of a node. Returns `None` if there are none, as in most nodes.
fn limits(map: &Map<String, Value>) -> Option<Box<Limits>> {
    const LIMITING: [&str; 18] = [
        "format",
        "maximum",
        "minimum",
        "multipleOf",
        "maxLength",
        "minLength",
        "pattern",
        "maxItems",
        "minItems",
        "maxProperties",
        "minProperties",
        "required",
        "enum",
        "allOf",
        "anyOf",
        "oneOf",
        "not",
        "uniqueItems",
    ];
    if !LIMITING.iter().any(|name| map.contains_key(*name)) {
        return None;
    }
    let float = |name: &str| map.get(name).and_then(Value::as_f64);
    let count = |name: &str| map.get(name).and_then(Value::as_i64);
    let kind =
        if flag(map, "x-kubernetes-int-or-string") { "int-or-string" } else { text(map, "type") };
    let format = text(map, "format");
    let pattern = text(map, "pattern");
    Some(Box::new(Limits {
        format: if formats::is_known(kind, format) { format.into() } else { Name::default() },
        maximum: float("maximum"),
        is_maximum_excluded: flag(map, "exclusiveMaximum"),
        minimum: float("minimum"),
        is_minimum_excluded: flag(map, "exclusiveMinimum"),
        multiple_of: float("multipleOf"),
        length_max: count("maxLength"),
        length_min: count("minLength"),
        pattern: (!pattern.is_empty()).then(|| values::regex::Regex::new(pattern)),
        items_max: count("maxItems"),
        items_min: count("minItems"),
        properties_max: count("maxProperties"),
        properties_min: count("minProperties"),
        required: names(map, "required"),
        allowed: list(map, "enum").to_vec(),
        all_of: read_children(map, "allOf"),
        any_of: read_children(map, "anyOf"),
        one_of: read_children(map, "oneOf"),
        not: read_child(map.get("not")),
    }))
}
