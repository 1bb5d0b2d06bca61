//! Lists every field that a client can write, and builds a valid object around each of them.
//!
//! Invariant: the list comes from the schema alone, so a new field is tested without a change
//! here. Must not know: which values a suite puts into a field.

mod examples;
pub(crate) mod items;
pub(crate) mod request;
pub(crate) mod shard;

use std::sync::LazyLock;

use schema::types::{Field, ResourceFacts, Schema, Shape, Type};
use serde_json::{Value, json};

use examples::{EXAMPLES, ordinary_value};

/// The schema of the custom resource that `widgets.yaml` defines.
static WIDGETS: LazyLock<Schema> = LazyLock::new(|| {
    schema::facts::parse_with_shared_types(include_str!("widgets.facts"))
        .expect("a test parses these facts")
});

/// The writable subresources, each with the only part of its request body that the server reads.
const SUBRESOURCES: [(&str, &[&str]); 9] = [
    ("approval", &["status", "conditions"]),
    ("binding", &[]),
    ("ephemeralcontainers", &["spec", "ephemeralContainers"]),
    ("eviction", &[]),
    ("finalize", &["spec"]),
    ("resize", &["spec", "containers", "resources"]),
    ("scale", &["spec"]),
    ("status", &["status"]),
    ("token", &["spec"]),
];

/// A resource or subresource that accepts writes.
#[derive(Clone, Copy)]
pub(crate) struct WriteTarget {
    pub(crate) schema: &'static Schema,
    pub(crate) resource: &'static ResourceFacts,
    /// Empty for the resource itself.
    pub(crate) subresource: &'static str,
    /// The type of the resource.
    kind: &'static Type,
    /// The type of the request body, which differs from `kind` for `scale` and a few others.
    body: &'static Type,
    /// The part of the body that the server reads.
    section: &'static [&'static str],
}

/// A field and the struct that declares it.
pub(crate) type PathStep = (&'static Type, &'static Field);

/// The path from the root of a request body to one field. It passes through the first element of
/// each list and map.
#[derive(Clone)]
pub(crate) struct FieldPath {
    pub(crate) target: WriteTarget,
    /// *Shape*: never empty.
    steps: Vec<PathStep>,
}

/// Returns every field of every target. Pods come first, so that a suite which visits each type
/// once visits a pod's types in a real pod.
pub(crate) fn all() -> Vec<FieldPath> {
    let mut targets = targets();
    targets.sort_by_key(|target| match target.resource.kind.as_str() {
        "Pod" => 0,
        // These kinds come last, because they restrict the objects that are created after them.
        "LimitRange" | "ResourceQuota" => 2,
        _ => 1,
    });
    let mut paths = Vec::new();
    for target in targets {
        collect(target, target.body, &[], &mut paths);
    }
    paths
}

/// Returns the definition of the custom resource.
fn widget_definition() -> Value {
    serde_saphyr::from_str(include_str!("widgets.yaml")).expect("a test parses this file")
}

fn targets() -> Vec<WriteTarget> {
    let mut targets = Vec::new();
    for schema in [&**Schema::builtin(), &*WIDGETS] {
        let type_of = |group: &str, version: &str, kind: &str| {
            schema.get(schema.kind(group, version, kind).expect("a served kind has a type"))
        };
        // `bindings` is an older path of `pods/binding`.
        let writable = schema.resources().iter().filter(|it| it.has_verb("create"));
        for resource in writable.filter(|it| it.plural != "bindings") {
            let kind = type_of(&resource.group, &resource.version, &resource.kind);
            let main =
                WriteTarget { schema, resource, subresource: "", kind, body: kind, section: &[] };
            targets.push(main);
            for (subresource, section) in SUBRESOURCES {
                let Some(facts) = resource.subresource(subresource) else { continue };
                let body = type_of(&facts.group, &facts.version, &facts.kind);
                targets.push(WriteTarget { subresource, body, section, ..main });
            }
        }
    }
    targets
}

fn collect(
    target: WriteTarget,
    parent: &'static Type,
    above: &[PathStep],
    paths: &mut Vec<FieldPath>,
) {
    for field in &parent.fields {
        let path = FieldPath { target, steps: [above, &[(parent, field)]].concat() };
        if !path.is_read_by_server() {
            continue;
        }
        // A definition's schema contains itself. One level of `properties` is enough.
        let visits = |child: &Type| path.steps.iter().filter(|it| it.0.name == child.name).count();
        let child = struct_in(target.schema, &field.shape)
            .filter(|child| visits(child) <= usize::from(field.json == "properties"));
        if path.steps.len() >= target.section.len() {
            paths.push(path.clone());
        }
        if let Some(child) = child {
            collect(target, child, &path.steps, paths);
        }
    }
}

/// Returns the struct that a field holds, directly or in a list or map.
fn struct_in(schema: &'static Schema, shape: &Shape) -> Option<&'static Type> {
    match shape {
        Shape::Object(id) => Some(schema.get(*id)),
        _ => struct_in(schema, shape.element()?),
    }
}

impl WriteTarget {
    /// Returns a name such as `apps/v1/Deployment/status`.
    pub(crate) fn name(&self) -> String {
        let (version, kind) = (self.resource.api_version(), &self.resource.kind);
        format!("{version}/{kind}/{}", self.subresource).trim_end_matches('/').to_owned()
    }

    /// Returns the smallest valid request body.
    pub(crate) fn smallest_body(&self) -> Value {
        self.smallest_object(self.body)
    }

    fn smallest_object(&self, root: &'static Type) -> Value {
        let mut object = examples::smallest(self.schema, root);
        let kind = root.kinds.first().expect("the root of a body is a kind");
        object["apiVersion"] = kind.api_version().into();
        object["kind"] = kind.kind.as_str().into();
        if self.resource.has_verb("get") && object["metadata"]["name"].is_null() {
            object["metadata"]["name"] = json!("{{name}}");
        }
        object
    }
}

impl FieldPath {
    /// Returns a name such as `apps/v1/Deployment spec.template.spec.containers.name`.
    pub(crate) fn name(&self) -> String {
        format!("{} {}", self.target.name(), self.field_names().join("."))
    }

    /// Returns the field at the end of the path.
    pub(crate) fn field(&self) -> &'static Field {
        self.last_step().1
    }

    /// Identifies the field's declaration, which many paths can share.
    pub(crate) fn declaration(&self) -> (&'static str, &'static str) {
        let (parent, field) = self.last_step();
        (&parent.name, &field.json)
    }

    /// Gives the field an ordinary value in a request body, together with the other fields that
    /// validation then requires. Returns the JSON pointer of the field.
    pub(crate) fn insert_into(&self, body: &mut Value) -> String {
        let names = self.field_names();
        let (mut pointer, mut value) = (String::new(), body);
        for (depth, (parent, field)) in self.steps.iter().enumerate() {
            EXAMPLES.prepare(parent, &names[depth..], value);
            value = &mut value[field.json.as_str()];
            pointer += &format!("/{}", field.json);
            if value.is_null() {
                *value = ordinary_value(self.target.schema, field, &field.shape);
            }
            if depth + 1 == self.steps.len() {
                break;
            }
            if value.is_array() {
                pointer += "/0";
                value = &mut value[0];
            } else if matches!(field.shape, Shape::Map(_)) {
                let key = value.as_object().and_then(|map| map.keys().next().cloned());
                let key = key.expect("the maps of the examples are not empty");
                pointer += &format!("/{}", key.replace('/', "~1"));
                value = &mut value[key];
            }
        }
        pointer
    }

    fn last_step(&self) -> PathStep {
        *self.steps.last().expect("a path is never empty")
    }

    fn field_names(&self) -> Vec<&'static str> {
        self.steps.iter().map(|(_, field)| field.json.as_str()).collect()
    }

    fn is_read_by_server(&self) -> bool {
        let (names, target) = (self.field_names(), &self.target);
        // Only their own subresource accepts ephemeral containers.
        let is_ephemeral = names[..names.len() - 1].contains(&"ephemeralContainers");
        match names[0] {
            _ if is_ephemeral && target.subresource != "ephemeralcontainers" => false,
            "apiVersion" | "kind" => false,
            "status" if target.subresource.is_empty() => false,
            _ => names.iter().zip(target.section).all(|(name, wanted)| name == wanted),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_writable_subresource_is_a_target() {
        for resource in Schema::builtin().resources() {
            for facts in resource.subresources.iter().filter(|it| !it.kind.ends_with("Options")) {
                let is_known = SUBRESOURCES.iter().any(|(name, _)| facts.name == *name);
                assert!(is_known || facts.verbs == ["get"], "{}/{}", resource.plural, facts.name);
            }
        }
    }

    #[test]
    fn the_example_of_every_field_contains_it_and_has_the_right_types() {
        assert_eq!(widget_definition()["spec"]["names"]["kind"], "Widget");
        let mut seen = std::collections::BTreeSet::new();
        for path in all().iter().filter(|path| seen.insert(path.declaration())) {
            let mut body = path.target.smallest_body();
            let pointer = path.insert_into(&mut body);
            assert!(body.pointer(&pointer).is_some_and(|it| !it.is_null()), "{}", path.name());
            request::ObjectName::new("default", 1).substitute(&mut body);
            let schema = path.target.schema;
            let id = schema.named(&path.target.body.name).expect("the type is in its schema");
            if let Err(error) = schema::typed::normalize(schema, id, body) {
                panic!("{}: {}", path.name(), error.message);
            }
        }
    }
}
