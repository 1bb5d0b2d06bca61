//! Builds the served resource, with its schemas and rules, from a CRD.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use api_base::tables::CustomColumn;
use api_base::tables::read::{items, text, texts};
use api_storage::storage::Revision;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cel_rules::definition::SchemaRules;
use registry::custom::{CustomRules, CustomVersions, ScalePaths};
use registry::{CustomResource, ParentObject, Registry};
use resources::apiextensions::conditions::is_terminating;
use resources::apiextensions::versions::{has_schema, preserves_unknown_fields};
use schema::Value;
use schema::structural::StructuralSchema;
use schema::types::{CustomVersion, Name, ResourceFacts, Schema, SubresourceFacts};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use values::versions::priority;

use super::conversion::ConversionWebhook;

/// The verbs of a custom resource, as listed in discovery.
const VERBS: [&str; 8] =
    ["delete", "deletecollection", "get", "list", "patch", "create", "update", "watch"];

/// The reason why a stored CustomResourceDefinition cannot be served.
#[derive(Debug, thiserror::Error)]
pub(super) enum UnservableDefinition {
    #[error("the definition has no storage version")]
    NoStorageVersion,
    #[error(transparent)]
    Schema(schema::structural::UnsupportedSchema),
}

/// Builds the custom resource for a CRD whose names are accepted.
///
/// *Errors*: a schema cannot be parsed, or the CRD has no storage version. Both occur only in CRDs
/// that were stored before CRDs were validated.
pub(super) fn build_custom_resource(
    registry: &Arc<Registry>,
    definition: &Value,
) -> Result<CustomResource, UnservableDefinition> {
    let versions = items(definition, "spec.versions");
    let stored = versions.iter().find(|version| version["storage"] == true);
    let stored = stored.ok_or(UnservableDefinition::NoStorageVersion)?;
    let all = Arc::new(build_versions(registry, definition, stored)?);
    let (mut rules, mut described) = (Vec::new(), Vec::new());
    for version in versions {
        let (api_version, is_served) =
            (api_version(definition, version), version["served"] == true);
        let schema = &*served_schema(definition, version);
        let selectable = selectable_fields(version);
        rules.push(Arc::new(CustomRules {
            schema: Arc::clone(&all.schemas[&api_version]),
            api_version,
            rules: if is_served { SchemaRules::compile(schema) } else { None },
            columns: CustomColumn::all_of(items(version, "additionalPrinterColumns")),
            selectable: selectable.clone(),
            scale: scale_paths(version),
            deprecation: deprecation_warning(definition, version),
            is_terminating: is_terminating(definition),
            definition: ParentObject::new(
                ("apiextensions.k8s.io", "v1", "customresourcedefinitions"),
                text(definition, "metadata.name"),
                text(definition, "metadata.uid"),
                Revision::NONE,
            ),
            is_served,
            versions: Arc::clone(&all),
        }));
        described.push(CustomVersion {
            facts: resource_facts(definition, version, text(stored, "name")),
            list_kind: text(definition, "status.acceptedNames.listKind").into(),
            schema: schema.to_string().into(),
            selectable,
        });
    }
    Ok(CustomResource { schema: Arc::new(Schema::from_custom_versions(described)), rules })
}

fn build_versions(
    registry: &Arc<Registry>,
    definition: &Value,
    stored: &Value,
) -> Result<CustomVersions, UnservableDefinition> {
    let conversion = &definition["spec"]["conversion"];
    let (mut schemas, mut digest) = (HashMap::new(), Sha256::new());
    digest.update(text(definition, "metadata.uid"));
    digest.update(conversion.to_string());
    digest.update([u8::from(preserves_unknown_fields(definition))]);
    for version in items(definition, "spec.versions") {
        let mut schema = StructuralSchema::read(&served_schema(definition, version))
            .map_err(UnservableDefinition::Schema)?;
        if preserves_unknown_fields(definition) {
            schema.stop_pruning();
        } else if !has_schema(version) {
            schema.stop_pruning();
            tracing::warn!(
                name = text(definition, "metadata.name"),
                version = text(version, "name"),
                "a definition has no schema, so its objects are neither validated nor pruned; \
                 apply the definition again"
            );
        }
        schemas.insert(api_version(definition, version), Arc::new(schema));
        for field in ["name", "served", "schema", "selectableFields"] {
            digest.update(version[field].to_string());
        }
    }
    let webhook = || ConversionWebhook::new(&conversion["webhook"], Arc::downgrade(registry));
    Ok(CustomVersions {
        schemas,
        stored: api_version(definition, stored),
        converter: (conversion["strategy"] == "Webhook").then(|| Box::new(webhook()) as _),
        digest: digest.finalize().into(),
    })
}

/// Returns the schema that validates and describes a version. If pruning is off, the schema is
/// marked as preserving unknown fields, so that clients accept such fields.
fn served_schema<'a>(definition: &Value, version: &'a Value) -> Cow<'a, Value> {
    let schema = &version["schema"]["openAPIV3Schema"];
    if has_schema(version) && !preserves_unknown_fields(definition) {
        return Cow::Borrowed(schema);
    }
    let is_usable = has_schema(version) && StructuralSchema::read(schema).is_ok();
    let mut schema = if is_usable { schema.clone() } else { json!({"type": "object"}) };
    schema["x-kubernetes-preserve-unknown-fields"] = true.into();
    Cow::Owned(schema)
}

fn api_version(definition: &Value, version: &Value) -> String {
    format!("{}/{}", text(definition, "spec.group"), text(version, "name"))
}

fn selectable_fields(version: &Value) -> Vec<Name> {
    let fields = items(version, "selectableFields").iter();
    fields.map(|field| text(field, "jsonPath").trim_start_matches('.').into()).collect()
}

fn scale_paths(version: &Value) -> Option<ScalePaths> {
    let scale = version["subresources"].get("scale").filter(|scale| scale.is_object())?;
    let path = |name| text(scale, name).to_owned();
    Some(ScalePaths {
        spec_replicas: path("specReplicasPath"),
        status_replicas: path("statusReplicasPath"),
        selector: path("labelSelectorPath"),
    })
}

fn deprecation_warning(definition: &Value, version: &Value) -> Option<String> {
    if version["deprecated"] != true {
        return None;
    }
    if let Some(warning) = version["deprecationWarning"].as_str() {
        return Some(warning.to_owned());
    }
    let (group, kind) = (text(definition, "spec.group"), text(definition, "spec.names.kind"));
    let name = text(version, "name");
    let replacement = items(definition, "spec.versions").iter();
    let replacement = replacement.filter(|it| it["served"] == true && it["deprecated"] != true);
    let replacement = replacement.map(|it| text(it, "name")).max_by_key(|name| priority(name));
    let replacement = replacement.filter(|replacement| priority(replacement) > priority(name));
    let instead = replacement.map(|replacement| format!("; use {group}/{replacement} {kind}"));
    Some(format!("{group}/{name} {kind} is deprecated{}", instead.unwrap_or_default()))
}

fn resource_facts(definition: &Value, version: &Value, stored: &str) -> ResourceFacts {
    let names = &definition["status"]["acceptedNames"];
    let (group, kind) = (text(definition, "spec.group"), text(names, "kind"));
    let list = |name: &'static str| texts(names, name).into_iter().map(Name::from).collect();
    let has_subresource = |name: &str| version["subresources"][name].is_object();
    let verbs = |verbs: &[&str]| verbs.iter().copied().map(Name::from).collect::<Vec<_>>();
    let subresource = |name: &str, (group, version, kind): (&str, &str, &str)| SubresourceFacts {
        name: name.into(),
        kind: kind.into(),
        group: group.into(),
        version: version.into(),
        verbs: verbs(&["get", "patch", "update"]),
    };
    let version = text(version, "name");
    let status = has_subresource("status").then(|| subresource("status", (group, version, kind)));
    let scale =
        has_subresource("scale").then(|| subresource("scale", ("autoscaling", "v1", "Scale")));
    ResourceFacts {
        group: group.into(),
        version: version.into(),
        plural: text(names, "plural").into(),
        singular: text(names, "singular").into(),
        kind: kind.into(),
        namespaced: text(definition, "spec.scope") == "Namespaced",
        short_names: list("shortNames"),
        categories: list("categories"),
        verbs: verbs(&VERBS),
        storage_version_hash: storage_hash(group, stored, kind).into(),
        returns_deleted: false,
        subresources: status.into_iter().chain(scale).collect(),
        deprecated: None,
    }
}

/// Computes the hash that lets clients detect a change of the storage version.
fn storage_hash(group: &str, version: &str, kind: &str) -> String {
    let hash = Sha256::digest(format!("{group}/{version}/{kind}"));
    STANDARD.encode(&hash[..8])
}
