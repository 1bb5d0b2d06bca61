//! Builds the type schemas in `components.schemas` of an OpenAPI document.
//!
//! Must not know: paths.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, json};

use super::{custom, descriptions};
use crate::Value;
use crate::types::{
    CustomVersion, Field, Gvk, ListType, MapType, Omit, PatchStrategy, RawForm, Schema, SchemaOr,
    Shape, Type, TypeId, Union,
};

const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";
const DEFINITIONS: &str = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1";

/// Collects the schemas that a document refers to, directly or indirectly.
pub(super) struct Roots<'schema> {
    schema: &'schema Schema,
    group_version: (&'schema str, &'schema str),
    wanted: Vec<TypeId>,
    seen: BTreeSet<TypeId>,
    schemas: BTreeMap<String, Value>,
}

impl<'schema> Roots<'schema> {
    pub(super) fn new(schema: &'schema Schema, group: &'schema str, version: &'schema str) -> Self {
        let (wanted, seen, schemas) = (Vec::new(), BTreeSet::new(), BTreeMap::new());
        Self { schema, group_version: (group, version), wanted, seen, schemas }
    }

    /// Returns a reference to a type, and adds the type to the document.
    pub(super) fn reference(&mut self, id: TypeId) -> Value {
        if self.seen.insert(id) {
            self.wanted.push(id);
        }
        reference(&self.schema.get(id).openapi)
    }

    /// Returns a reference to a kind, given its group, version and kind.
    pub(super) fn kind(&mut self, group: &str, version: &str, kind: &str) -> Option<Value> {
        if let Some(custom) = self.schema.custom(version, kind) {
            return Some(self.custom(custom, kind));
        }
        self.schema.kind(group, version, kind).map(|id| self.reference(id))
    }

    /// Returns a reference to the `Patch` schema, which is a plain object.
    pub(super) fn patch(&mut self) -> Value {
        self.leaf(&format!("{META}.Patch"), json!({"type": "object"}))
    }

    /// Returns a reference to a custom kind or its list kind, and adds the schema to the document.
    fn custom(&mut self, version: &CustomVersion, kind: &str) -> Value {
        let name = version.openapi_name(kind);
        if !self.schemas.contains_key(&name) {
            let metadata = self.schema.named("meta/v1.ObjectMeta").map(|id| self.reference(id));
            let list = self.schema.named("meta/v1.ListMeta").map(|id| self.reference(id));
            let schema = if kind == version.list_kind {
                custom::list(version, list.unwrap_or_default())
            } else {
                custom::object(version, &metadata.unwrap_or_default())
            };
            self.schemas.insert(name.clone(), schema);
        }
        reference(&name)
    }

    pub(super) fn into_schemas(mut self) -> Map<String, Value> {
        while let Some(id) = self.wanted.pop() {
            let facts = self.schema.get(id);
            let schema = self.object(id, facts);
            self.schemas.insert(facts.openapi.clone(), schema);
        }
        self.schemas.into_iter().collect()
    }

    fn leaf(&mut self, name: &str, schema: Value) -> Value {
        self.schemas.entry(name.to_owned()).or_insert(schema);
        reference(name)
    }

    fn object(&mut self, id: TypeId, facts: &'schema Type) -> Value {
        let mut schema = Map::new();
        schema.insert("type".to_owned(), json!("object"));
        if let Some(text) = descriptions::find(facts, "") {
            set_description(text, &mut schema);
        }
        let mut properties = Map::new();
        for field in &facts.fields {
            let mut property = self.property(field);
            if let Some(text) = descriptions::find(facts, &field.json) {
                set_description(text, &mut property);
            } else if !facts.kinds.is_empty() {
                describe(&field.json, &mut property);
            }
            properties.insert(field.json.to_string(), property.into());
        }
        let required = facts.fields.iter().filter(|field| field.required);
        let required: Vec<&str> = required.map(|field| &*field.json).collect();
        if !properties.is_empty() {
            schema.insert("properties".to_owned(), properties.into());
        }
        if !required.is_empty() {
            schema.insert("required".to_owned(), json!(required));
        }
        if !facts.unions.is_empty() {
            let unions: Vec<Value> = facts.unions.iter().map(union).collect();
            schema.insert("x-kubernetes-unions".to_owned(), unions.into());
        }
        map_type(facts.map, &mut schema);
        let kinds = self.kinds(id, facts);
        if !kinds.is_empty() {
            schema.insert("x-kubernetes-group-version-kind".to_owned(), kinds.into());
        }
        schema.into()
    }

    /// Returns the kinds of a type in the document's group version. If the type belongs to another
    /// group version, returns all its kinds.
    fn kinds(&self, id: TypeId, facts: &Type) -> Vec<Value> {
        let (group, version) = self.group_version;
        let of_document = |kind: &&Gvk| kind.group == group && kind.version == version;
        let own: Vec<&Gvk> =
            facts.kinds.iter().filter(|kind| kind.group != "meta.k8s.io").collect();
        let of_document: Vec<&Gvk> = own.iter().copied().filter(of_document).collect();
        let kinds = if of_document.is_empty() { own } else { of_document };
        let mut written: Vec<Value> = kinds.iter().copied().map(group_version_kind).collect();
        // A kind that is common to all group versions, such as `DeleteOptions`, is also listed for
        // this group version.
        if let [only] = kinds.as_slice()
            && (only.group.as_str(), only.version.as_str()) != self.group_version
            && self.schema.kind(group, version, &only.kind) == Some(id)
        {
            let (group, version) = (group.to_owned(), version.to_owned());
            let here = Gvk { group, version, kind: only.kind.clone() };
            written.push(group_version_kind(&here));
        }
        written
    }

    fn property(&mut self, field: &'schema Field) -> Map<String, Value> {
        let mut property = self.shape(&field.shape);
        if !field.enumeration.is_empty() {
            let inner = ["items", "additionalProperties"]
                .into_iter()
                .find(|name| property.get(*name).is_some_and(Value::is_object));
            let target = match inner {
                Some(name) => property.get_mut(name).and_then(Value::as_object_mut),
                None => Some(&mut property),
            };
            if let Some(target) = target {
                target.insert("enum".to_owned(), json!(field.enumeration));
            }
        }
        if let Some(default) = default_of(field) {
            property.insert("default".to_owned(), default);
        }
        let list = match &field.list {
            ListType::Unstated => None,
            ListType::Atomic => Some("atomic"),
            ListType::Set => Some("set"),
            ListType::Map(keys) => {
                property.insert("x-kubernetes-list-map-keys".to_owned(), json!(keys));
                Some("map")
            }
        };
        if let Some(list) = list {
            property.insert("x-kubernetes-list-type".to_owned(), json!(list));
        }
        map_type(field.map, &mut property);
        if let Some(strategy) = patch_strategy(field.patch) {
            property.insert("x-kubernetes-patch-strategy".to_owned(), json!(strategy));
        }
        if let Some(key) = &field.merge_key {
            property.insert("x-kubernetes-patch-merge-key".to_owned(), json!(key));
        }
        wrap_reference(property)
    }

    fn shape(&mut self, shape: &'schema Shape) -> Map<String, Value> {
        let schema = match shape {
            Shape::Bool => json!({"type": "boolean"}),
            Shape::Int32 => json!({"type": "integer", "format": "int32"}),
            Shape::Int64 => json!({"type": "integer", "format": "int64"}),
            Shape::Float64 => json!({"type": "number", "format": "double"}),
            Shape::String => json!({"type": "string"}),
            Shape::Bytes => json!({"type": "string", "format": "byte"}),
            Shape::List(element) | Shape::WrappedList(element) => {
                json!({"type": "array", "items": self.shape(element)})
            }
            Shape::Map(element) => {
                json!({"type": "object", "additionalProperties": self.shape(element)})
            }
            Shape::Object(id) => self.reference(*id),
            Shape::Raw(RawForm::Any) => json!({}),
            named => self.named(named),
        };
        match schema {
            Value::Object(schema) => schema,
            _ => Map::new(),
        }
    }

    /// Returns a reference to a named type without fields, such as `Time` or `Quantity`.
    fn named(&mut self, shape: &'schema Shape) -> Value {
        let date = || json!({"type": "string", "format": "date-time"});
        match shape {
            Shape::Time => self.leaf(&format!("{META}.Time"), date()),
            Shape::MicroTime => self.leaf(&format!("{META}.MicroTime"), date()),
            Shape::Duration => self.leaf(&format!("{META}.Duration"), json!({"type": "string"})),
            Shape::Quantity => self.leaf(
                "io.k8s.apimachinery.pkg.api.resource.Quantity",
                json!({"oneOf": [{"type": "string"}, {"type": "number"}]}),
            ),
            Shape::IntOrString => self.leaf(
                "io.k8s.apimachinery.pkg.util.intstr.IntOrString",
                json!({
                    "format": "int-or-string",
                    "oneOf": [{"type": "integer"}, {"type": "string"}],
                }),
            ),
            Shape::Raw(RawForm::Extension) => {
                let name = "io.k8s.apimachinery.pkg.runtime.RawExtension";
                self.leaf(name, json!({"type": "object"}))
            }
            Shape::Raw(RawForm::FieldsV1) => {
                self.leaf(&format!("{META}.FieldsV1"), json!({"type": "object"}))
            }
            Shape::Raw(_) => self.leaf(&format!("{DEFINITIONS}.JSON"), json!({})),
            Shape::SchemaOr(_, other) => {
                let other = match other {
                    SchemaOr::Array => "Array",
                    SchemaOr::Bool => "Bool",
                    SchemaOr::StringArray => "StringArray",
                };
                self.leaf(&format!("{DEFINITIONS}.JSONSchemaPropsOr{other}"), json!({}))
            }
            _ => json!({}),
        }
    }
}

pub(super) fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

/// Moves a `$ref` into an `allOf` if it has sibling keywords, which OpenAPI would otherwise ignore.
pub(super) fn wrap_reference(mut property: Map<String, Value>) -> Map<String, Value> {
    if property.len() > 1
        && let Some(target) = property.remove("$ref")
    {
        property.insert("allOf".to_owned(), json!([{"$ref": target}]));
    }
    property
}

/// Returns a field's default. If Go cannot omit the field, its zero value is the default.
pub(crate) fn default_of(field: &Field) -> Option<Value> {
    if let Some(default) = &field.default {
        return Some(default.clone());
    }
    if field.pointer {
        return None;
    }
    match &field.shape {
        Shape::Object(_) => Some(json!({})),
        _ if field.omit != Omit::Never => None,
        Shape::String => Some(json!("")),
        Shape::Bool => Some(json!(false)),
        Shape::Int32 | Shape::Int64 | Shape::Float64 => Some(json!(0)),
        _ => None,
    }
}

/// Adds a short description to a field that every kind has.
///
/// Compat: Kubernetes' conformance suite requires the first words of `apiVersion`, `metadata` and
/// `metadata.creationTimestamp`.
pub(super) fn describe(name: &str, property: &mut Map<String, Value>) {
    let text = match name {
        "apiVersion" => "APIVersion defines the group and version in which this object is written.",
        "kind" => "The kind of this object.",
        "metadata" => "Standard object's metadata: its name, labels, owners and more.",
        "spec" => "The desired state of the object.",
        "status" => "The most recently observed state.",
        "items" => "The objects of the list.",
        _ => return,
    };
    set_description(text, property);
}

fn set_description(text: &str, property: &mut Map<String, Value>) {
    property.insert("description".to_owned(), json!(text));
    *property = wrap_reference(std::mem::take(property));
}

fn map_type(map: MapType, schema: &mut Map<String, Value>) {
    let text = match map {
        MapType::Unstated => return,
        MapType::Atomic => "atomic",
        MapType::Granular => "granular",
    };
    schema.insert("x-kubernetes-map-type".to_owned(), json!(text));
}

fn patch_strategy(strategy: PatchStrategy) -> Option<&'static str> {
    match strategy {
        PatchStrategy::Unstated => None,
        PatchStrategy::Replace => Some("replace"),
        PatchStrategy::Merge => Some("merge"),
        PatchStrategy::RetainKeys => Some("retainKeys"),
        PatchStrategy::MergeRetainKeys => Some("merge,retainKeys"),
    }
}

fn union(union: &Union) -> Value {
    let fields: Map<String, Value> =
        union.fields.iter().map(|(name, value)| (name.to_string(), json!(value))).collect();
    let mut schema = Map::new();
    if let Some(discriminator) = &union.discriminator {
        schema.insert("discriminator".to_owned(), json!(discriminator));
    }
    schema.insert("fields-to-discriminateBy".to_owned(), fields.into());
    schema.into()
}

/// Formats a kind as an entry of `x-kubernetes-group-version-kind`.
pub(super) fn group_version_kind(kind: &Gvk) -> Value {
    json!({"group": kind.group, "version": kind.version, "kind": kind.kind})
}
