//! The schema of custom resources, whose kinds are defined by a CustomResourceDefinition.
//!
//! The built-in types describe only the metadata of a custom object; the structural schema of its
//! version describes everything else. Invariant: all custom schemas share the types that are common
//! to every object, so each definition costs only its own content. Must not know: the format of a
//! definition.

use std::sync::{Arc, OnceLock};

use crate::facts::parse_with_shared_types;
use crate::types::{ByKind, CustomVersion, ResourceFacts, Schema, TypeId};

/// The type definition of the fields that every custom resource has.
const ANY: &str = "\
type custom/v1.Object custom
inline TypeMeta 0
 kind string 1 omitempty
 apiVersion string 2 omitempty
end
 metadata meta/v1.ObjectMeta 1 omitempty
";

/// Returns the shared schema and the type that describes the kind, API version and metadata of any
/// object.
pub(crate) fn any_object() -> (&'static Schema, TypeId) {
    static SHARED: OnceLock<(Schema, TypeId)> = OnceLock::new();
    let (schema, id) = SHARED.get_or_init(|| {
        let mut schema = parse_with_shared_types(ANY).expect("a test reads it");
        let id = schema.named("custom/v1.Object").expect("the type is defined in ANY");
        Arc::make_mut(&mut schema.types)[id.0 as usize].is_open = true;
        (schema, id)
    });
    (schema, *id)
}

impl Schema {
    /// Builds the schema for the versions of one custom resource.
    #[must_use]
    pub fn from_custom_versions(versions: Vec<CustomVersion>) -> Self {
        let (shared, any) = any_object();
        let mut kinds = shared.kinds.clone();
        for CustomVersion { facts, .. } in &versions {
            kinds.add(&facts.group, &facts.version, &facts.kind, any);
        }
        Self {
            types: Arc::clone(&shared.types),
            by_name: Arc::clone(&shared.by_name),
            kinds,
            deprecations: ByKind::default(),
            resources: versions.iter().map(|version| Arc::new(version.facts.clone())).collect(),
            custom: versions,
        }
    }

    /// Returns the custom resource version that has this kind or list kind.
    pub(crate) fn custom(&self, version: &str, kind: &str) -> Option<&CustomVersion> {
        let is_it = |it: &&CustomVersion| {
            it.facts.version == version && (it.facts.kind == kind || it.list_kind == kind)
        };
        self.custom.iter().find(is_it)
    }

    /// Returns the kind of a resource's list objects.
    #[must_use]
    pub fn list_kind(&self, facts: &ResourceFacts) -> String {
        match self.custom(&facts.version, &facts.kind) {
            Some(custom) => custom.list_kind.to_string(),
            None => format!("{}List", facts.kind),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::openapi::{DescribedResource, OpenApi};
    use crate::{Value, typed};

    fn tabs() -> Schema {
        let facts = "resource a.example.com/v1 tabs tab Tab namespaced verbs=get,list\n";
        let of_facts = parse_with_shared_types(&format!(
            "type x/v1.Tab x\nkind a.example.com/v1 Tab\n{facts}"
        ));
        let facts = ResourceFacts::clone(&of_facts.expect("facts").resources()[0]);
        let schema = json!({"type": "object", "properties": {
            "spec": {"type": "object", "properties": {"size": {"type": "integer"}}},
        }});
        let list_kind = "Tabs".into();
        let schema = schema.to_string().into();
        Schema::from_custom_versions(vec![CustomVersion {
            facts,
            list_kind,
            schema,
            selectable: Vec::new(),
        }])
    }

    #[test]
    fn custom_object_metadata_is_normalized_and_other_fields_are_kept() {
        let schema = tabs();
        let id = schema.kind("a.example.com", "v1", "Tab").expect("the kind");
        let object = json!({"metadata": {"name": "a", "odd": 1}, "spec": {"any": [null]}});
        let unknown = typed::unknown_fields(&schema, id, &object);
        assert_eq!(unknown, ["unknown field \"metadata.odd\""]);
        let left = typed::normalize(&schema, id, object).expect("valid");
        assert_eq!(left, json!({"metadata": {"name": "a"}, "spec": {"any": [null]}}));
    }

    #[test]
    fn openapi_describes_a_custom_kind_with_its_own_schema() {
        let described = DescribedResource::all_of(&Arc::new(tabs()));
        let document = OpenApi::new(&described, None).document("apis/a.example.com/v1");
        let document = document.expect("a document");
        let document: Value = serde_json::from_slice(&document.bytes).expect("JSON");
        let schemas = &document["components"]["schemas"];
        let tab = &schemas["com.example.a.v1.Tab"];
        assert_eq!(tab["properties"]["spec"]["properties"]["size"]["type"], "integer");
        let kind = json!([{"group": "a.example.com", "version": "v1", "kind": "Tab"}]);
        assert_eq!(tab["x-kubernetes-group-version-kind"], kind);
        let items = &schemas["com.example.a.v1.Tabs"]["properties"]["items"]["items"];
        assert_eq!(items["$ref"], "#/components/schemas/com.example.a.v1.Tab");
        assert!(schemas["io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"].is_object());
    }
}
