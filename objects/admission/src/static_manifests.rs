//! Reads the webhook configurations, or the policies and bindings, in a `staticManifestsDir`.
//!
//! Invariants: a folder is used as a whole or not at all. Its objects refer to nothing in the
//! store, so no API request can disable them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api_base::status::{FieldErrors, aggregated};
use api_base::tables::read::{items, text};
use api_base::validation::at::At;
use credentials::reload::{FileError, FileReader, Reloading};
use resources::KINDS;
use resources::admissionregistration::{GROUP, RESERVED_SUFFIX, reject_reserved_name};
use schema::decode::{self, DecodeError, Limits};
use schema::types::Schema;
use schema::{Value, typed};
use serde::Deserialize;

const API_VERSION: &str = "admissionregistration.k8s.io/v1";

/// The compiled contents of a folder, or `None` if no folder is configured.
pub(crate) type StaticSource<T> = Option<Arc<Reloading<Vec<T>>>>;

/// The valid objects of a folder, with their defaults, by name.
#[derive(Debug, Default)]
pub(crate) struct StaticManifests {
    /// The policies, or the webhook configurations.
    pub(crate) configurations: BTreeMap<String, Value>,
    pub(crate) bindings: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ManifestList {
    #[serde(rename = "apiVersion")]
    _api_version: Option<String>,
    #[serde(rename = "kind")]
    _kind: String,
    #[serde(rename = "metadata")]
    _metadata: Option<Value>,
    items: Option<Vec<Value>>,
}

/// A folder of static manifests cannot be used.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum ManifestFolderError {
    #[error("staticManifestsDir must be an absolute file path")]
    RelativePath,
    #[error(transparent)]
    Read(#[from] FileError),
    #[error("error loading {}: {}", .0.display(), .1)]
    Manifest(PathBuf, InvalidManifest),
    #[error("binding {0:?} references policy {1:?} which does not exist in the manifest directory")]
    UnknownPolicy(String, String),
}

/// A document in a static manifest is invalid.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum InvalidManifest {
    #[error(transparent)]
    Syntax(#[from] DecodeError),
    #[error("unsupported resource type {0:?} in version {1:?}")]
    Kind(String, String),
    #[error("strict decoding error: {0}")]
    Decoding(String),
    #[error("{0:?} is invalid: {1}")]
    Validation(String, String),
    #[error("{0:?} must have a name ending with \".static.k8s.io\"")]
    Name(String),
    #[error("duplicate name {0:?}")]
    Duplicate(String),
    #[error("{0:?}: {1} is not supported for static manifests")]
    Reference(String, &'static str),
}

impl StaticManifests {
    /// Loads a folder with objects of a kind and their bindings, and reloads it after each change.
    pub(crate) fn follow<T: Send + Sync + 'static>(
        folder: &str,
        kind: &'static str,
        compile: fn(&Self) -> Vec<T>,
    ) -> Result<StaticSource<T>, ManifestFolderError> {
        let folder = PathBuf::from(folder);
        if folder.is_relative() {
            return Err(ManifestFolderError::RelativePath);
        }
        Reloading::new(move |reader| Self::read(reader, &folder, kind).map(|it| compile(&it)))
            .map(Some)
    }

    fn read(
        reader: &mut FileReader,
        folder: &Path,
        kind: &str,
    ) -> Result<Self, ManifestFolderError> {
        let mut manifests = Self::default();
        for path in reader.list_configurations(folder)? {
            let name = path.to_string_lossy().to_lowercase();
            if matches!(name.rsplit('.').next(), Some("yaml" | "yml" | "json")) {
                let added = manifests.add_file(&reader.read_text(&path)?, kind);
                added.map_err(|error| ManifestFolderError::Manifest(path, error))?;
            }
        }
        for (name, binding) in &manifests.bindings {
            let policy = text(binding, "spec.policyName");
            if !manifests.configurations.contains_key(policy) {
                return Err(ManifestFolderError::UnknownPolicy(name.clone(), policy.to_owned()));
            }
        }
        Ok(manifests)
    }

    fn add_file(&mut self, content: &str, kind: &str) -> Result<(), InvalidManifest> {
        let lines: Vec<&str> = content.split_inclusive('\n').collect();
        for document in lines.chunk_by(|_, next| !next.starts_with("---")) {
            let document = document.concat();
            let body = document.trim_start_matches("---").trim_start();
            // The YAML decoder would ignore a second JSON object after the first.
            let is_json = serde_json::Deserializer::from_str(body)
                .into_iter::<Value>()
                .next()
                .is_some_and(|first| first.is_ok_and(|it| it.is_object()));
            let document = match is_json {
                true => decode::json(body.as_bytes(), Limits::default())?,
                false => decode::yaml(document.as_bytes(), Limits::default())?,
            };
            if let Some(message) = aggregated(document.duplicates) {
                return Err(InvalidManifest::Decoding(message));
            }
            if !document.value.is_null() {
                self.add(document.value, kind)?;
            }
        }
        Ok(())
    }

    /// Adds an object, or the items of a list.
    fn add(&mut self, object: Value, wanted_kind: &str) -> Result<(), InvalidManifest> {
        let decode::TypeMeta { api_version, kind } = decode::type_meta(&object)?;
        if let Some(item_kind) = kind.strip_suffix("List")
            && (item_kind.is_empty() || item_kind.starts_with(wanted_kind))
        {
            let list = ManifestList::deserialize(&object)
                .map_err(|error| InvalidManifest::Decoding(error.to_string()))?;
            for mut item in list.items.unwrap_or_default() {
                if let Some(fields) = item.as_object_mut() {
                    fields.entry("kind").or_insert_with(|| item_kind.into());
                    fields.entry("apiVersion").or_insert_with(|| api_version.as_str().into());
                }
                self.add(item, wanted_kind)?;
            }
            return Ok(());
        }
        let type_id =
            Schema::builtin().kind(GROUP, "v1", &kind).filter(|_| api_version == API_VERSION);
        let (objects, type_id) = match kind.strip_prefix(wanted_kind).zip(type_id) {
            Some(("", type_id)) => (&mut self.configurations, type_id),
            Some(("Binding", type_id)) => (&mut self.bindings, type_id),
            _ => return Err(InvalidManifest::Kind(kind, api_version)),
        };
        if let Some(message) =
            aggregated(typed::unknown_fields(Schema::builtin(), type_id, &object))
        {
            return Err(InvalidManifest::Decoding(message));
        }
        let object = typed::normalize_sent(Schema::builtin(), type_id, object);
        let mut object = object.map_err(|error| InvalidManifest::Decoding(error.message))?;
        (KINDS.get(GROUP, &kind).hooks.default)(&mut object);
        validate(&object, &kind)?;
        let name = text(&object, "metadata.name").to_owned();
        objects
            .insert(name.clone(), object)
            .map_or(Ok(()), |_| Err(InvalidManifest::Duplicate(name)))
    }
}

fn validate(object: &Value, kind: &str) -> Result<(), InvalidManifest> {
    let name = text(object, "metadata.name").to_owned();
    let mut errors = FieldErrors::new();
    KINDS.get(GROUP, kind).hooks.validate_create(&At::root(object), false, &mut errors);
    // Only the API rejects the reserved names.
    let mut waived = FieldErrors::new();
    reject_reserved_name(&At::root(object), &mut waived);
    let errors = errors.iter().filter(|error| waived.iter().all(|it| it != *error));
    if let Some(message) = aggregated(errors.map(ToString::to_string)) {
        return Err(InvalidManifest::Validation(name, message));
    }
    if !name.ends_with(RESERVED_SUFFIX) {
        return Err(InvalidManifest::Name(name));
    }
    let calls_service = |webhook: &Value| webhook["clientConfig"]["service"].is_object();
    let reference = match &object["spec"] {
        spec if spec["paramKind"].is_object() => "spec.paramKind",
        spec if spec["paramRef"].is_object() => "spec.paramRef",
        Value::Null if items(object, "webhooks").iter().any(calls_service) => {
            "clientConfig.service"
        }
        _ => return Ok(()),
    };
    Err(InvalidManifest::Reference(name, reference))
}
