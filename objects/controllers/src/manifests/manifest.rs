//! One object of a manifest file, in the form in which it is applied.

use std::fmt;

use credentials::digest::sha256_hex;
use k8s_openapi::ByteString;
use serde_json::{Map, Value, json};

/// The metadata that `kubectl get` prints, but that belongs to one stored object.
const SERVER_METADATA: [&str; 6] =
    ["creationTimestamp", "generation", "managedFields", "resourceVersion", "selfLink", "uid"];

/// The desired state of one object. It is displayed as its kind and name.
#[derive(Debug)]
pub struct Manifest {
    pub(super) api_version: String,
    pub(super) kind: String,
    /// The namespace, which applies only if the kind turns out to be namespaced.
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) object: Value,
    /// The SHA-256 of `object`, which does not depend on the file's format or order of fields.
    pub(super) digest: String,
}

/// The error for a document that does not describe objects.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    /// The document is a string, a number or a boolean.
    #[error("expected an object with apiVersion, kind and metadata")]
    NotAnObject,
    /// A field that identifies the object is missing or has another type.
    #[error("{0} is missing or is not a string")]
    MissingField(String),
}

impl Manifest {
    /// Returns the objects of a document, which may be empty, one object, a List or an array.
    pub fn from_document(document: Value) -> Result<Vec<Self>, ManifestError> {
        let item_kind = document["kind"].as_str().and_then(|kind| kind.strip_suffix("List"));
        let items = match (item_kind, document.get("items")) {
            (Some(kind), Some(Value::Array(items))) => {
                let mut items = items.clone();
                // The items of a list such as a PodList do not name their type.
                for item in items.iter_mut().filter_map(Value::as_object_mut) {
                    item.entry("kind").or_insert_with(|| kind.into());
                    item.entry("apiVersion").or_insert_with(|| document["apiVersion"].clone());
                }
                items
            }
            (Some(_), Some(Value::Null)) => Vec::new(),
            _ => match document {
                Value::Null => Vec::new(),
                Value::Array(items) => items,
                Value::Object(_) => return Ok(vec![Self::from_object(document)?]),
                _ => return Err(ManifestError::NotAnObject),
            },
        };
        let lists: Result<Vec<_>, _> = items.into_iter().map(Self::from_document).collect();
        Ok(lists?.into_iter().flatten().collect())
    }

    fn from_object(mut object: Value) -> Result<Self, ManifestError> {
        let text = |path: &str| {
            let value = path.split('.').fold(&object, |value, field| &value[field]);
            let text = value.as_str().filter(|text| !text.is_empty()).map(str::to_owned);
            text.ok_or_else(|| ManifestError::MissingField(path.to_owned()))
        };
        let (api_version, kind, name) =
            (text("apiVersion")?, text("kind")?, text("metadata.name")?);
        let namespace = text("metadata.namespace").unwrap_or_else(|_| "default".to_owned());
        if let Some(metadata) = object["metadata"].as_object_mut() {
            metadata.retain(|field, _| !SERVER_METADATA.contains(&field.as_str()));
        }
        match (api_version.as_str(), kind.as_str(), object.as_object_mut()) {
            ("v1", "Secret", Some(fields)) => move_string_data(fields),
            // A controller fills in the rules, and each repair would clear them.
            ("rbac.authorization.k8s.io/v1", "ClusterRole", Some(fields))
                if fields.get("aggregationRule").is_some_and(Value::is_object) =>
            {
                drop(fields.remove("rules"))
            }
            _ => {}
        }
        object.sort_all_objects();
        let digest = sha256_hex(object.to_string().as_bytes());
        Ok(Self { api_version, kind, namespace, name, object, digest })
    }

    pub(super) fn group_version(&self) -> (&str, &str) {
        self.api_version.split_once('/').unwrap_or(("", &self.api_version))
    }

    /// Returns the text that identifies the object within its namespace, in any API version.
    pub(super) fn key(&self) -> String {
        format!("{}/{}/{}", self.group_version().0, self.kind, self.name)
    }

    /// Returns the object's place in the order of a pass, in which objects precede their users.
    /// Webhooks and extension servers come last, because their pods must exist first.
    pub(super) fn rank(&self) -> u8 {
        match self.kind.as_str() {
            "Namespace" | "CustomResourceDefinition" => 0,
            "ServiceAccount" | "ConfigMap" | "Secret" | "LimitRange" | "PriorityClass"
            | "RuntimeClass" | "StorageClass" | "Role" | "ClusterRole" => 1,
            "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" | "APIService" => 3,
            _ => 2,
        }
    }
}

/// Moves a Secret's `stringData` to `data`, because server-side apply never removes a key that was
/// set through `stringData`. Invalid values stay, for the API server to reject.
fn move_string_data(secret: &mut Map<String, Value>) {
    let encode = |(key, value): (&String, &Value)| {
        Some((key.clone(), json!(ByteString(value.as_str()?.into()))))
    };
    let texts = secret.get("stringData").and_then(Value::as_object);
    let Some(encoded) = texts.and_then(|it| it.iter().map(encode).collect::<Option<Map<_, _>>>())
    else {
        return;
    };
    match secret.entry("data").or_insert(Value::Null) {
        Value::Object(data) => data.extend(encoded),
        data @ Value::Null => *data = encoded.into(),
        _ => return,
    }
    secret.remove("stringData");
}

impl fmt::Display for Manifest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.kind, self.name)
    }
}
