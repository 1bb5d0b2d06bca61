//! Builds valid values from the schema and from `examples.txt`, which adds the constraints that
//! only validation enforces.
//!
//! Must not know: how the values are sent.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use schema::types::{Field, RawForm, Schema, Shape, Type};
use serde_json::{Value, json};

/// The rules of `examples.txt`.
pub(super) static EXAMPLES: LazyLock<ExampleRules> =
    LazyLock::new(|| ExampleRules::parse(include_str!("examples.txt")));

/// The rules by the name of their type, in the order of the file.
pub(super) struct ExampleRules(BTreeMap<String, Vec<ExampleRule>>);

struct ExampleRule {
    /// The field names that are allowed at each step below the type.
    path: Vec<Vec<String>>,
    value: Value,
}

impl ExampleRules {
    fn parse(text: &str) -> Self {
        let mut rules: BTreeMap<String, Vec<ExampleRule>> = BTreeMap::new();
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (key, value) = line.split_once(' ').unwrap_or((line, ""));
            let value: Value = serde_saphyr::from_str(value)
                .unwrap_or_else(|error| panic!("examples.txt: {line}: {error}"));
            let split = |step: &str| step.split('|').map(str::to_owned).collect::<Vec<_>>();
            let steps: Vec<_> = key.split('.').map(split).collect();
            for name in &steps[0] {
                let rule = ExampleRule { path: steps[1..].to_vec(), value: value.clone() };
                rules.entry(name.replace(':', ".")).or_default().push(rule);
            }
        }
        Self(rules)
    }

    /// Returns the rules of a type whose path is a prefix of `path`, the most general ones first.
    fn matching(&self, of: &Type, path: &[&str]) -> impl Iterator<Item = &ExampleRule> {
        let lists = ["*", of.short_name(), &of.name].map(|name| self.0.get(name));
        lists.into_iter().flatten().flatten().filter(move |rule| {
            let mut steps = rule.path.iter().zip(path);
            rule.path.len() <= path.len()
                && steps.all(|(allowed, name)| allowed.iter().any(|it| it == name))
        })
    }

    /// Changes an object so that it stays valid when the field at `path` is set.
    pub(super) fn prepare(&self, of: &Type, path: &[&str], object: &mut Value) {
        for rule in self.matching(of, path).filter(|rule| !rule.path.is_empty()) {
            merge(object, &rule.value);
        }
    }

    /// Returns the companion objects that make the controllers process an object of this kind.
    pub(super) fn companions(&self, kind: &Type) -> Vec<Value> {
        let rules = self.matching(kind, &["+"]).filter(|rule| !rule.path.is_empty());
        rules.map(|rule| rule.value.clone()).collect()
    }
}

/// Returns the smallest valid value of a struct.
pub(super) fn smallest(schema: &'static Schema, of: &Type) -> Value {
    let mut object = json!({});
    for field in of.fields.iter().filter(|field| field.required) {
        object[field.json.as_str()] = ordinary_value(schema, field, &field.shape);
        EXAMPLES.prepare(of, &[&field.json], &mut object);
    }
    for rule in EXAMPLES.matching(of, &[]) {
        merge(&mut object, &rule.value);
    }
    object
}

/// Returns an ordinary value for a field, or for one of its elements if `shape` is the element's.
pub(super) fn ordinary_value(schema: &'static Schema, field: &Field, shape: &Shape) -> Value {
    match shape {
        Shape::Bool => json!(false),
        Shape::Int32 | Shape::Int64 | Shape::Float64 | Shape::IntOrString => json!(1),
        Shape::String => {
            json!(field.enumeration.iter().find(|it| !it.is_empty()).map_or("a", |it| it.as_str()))
        }
        Shape::Bytes => json!("YQ=="),
        Shape::Time => json!("2020-01-01T00:00:00Z"),
        Shape::MicroTime => json!("2020-01-01T00:00:00.000000Z"),
        Shape::Duration => json!("1s"),
        Shape::Quantity => json!("1"),
        Shape::Raw(RawForm::FieldsV1) => json!({"f:metadata": {}}),
        Shape::Raw(_) => json!({"a": "a"}),
        Shape::List(element) | Shape::WrappedList(element) => {
            json!([ordinary_value(schema, field, element)])
        }
        Shape::Map(element) if **element == Shape::Quantity => {
            json!({"cpu": "10m", "memory": "1Mi"})
        }
        Shape::Map(element) => json!({"a": ordinary_value(schema, field, element)}),
        Shape::Object(id) | Shape::SchemaOr(id, _) => smallest(schema, schema.get(*id)),
    }
}

/// Applies a JSON merge patch.
fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(members) = patch else {
        *target = patch.clone();
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (name, member) in members {
        match (member, target.as_object_mut()) {
            (Value::Null, Some(object)) => drop(object.remove(name)),
            _ => merge(&mut target[name], member),
        }
    }
}
