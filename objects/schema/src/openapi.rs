//! The OpenAPI v3 documents, generated from the schema: one for every group version, small
//! documents for the discovery endpoints, and an index.
//!
//! Clients use their schemas, extensions and query parameters to explain, validate and merge
//! objects. Invariants: a document is built once and shared for as long as its resources are
//! served. Its hash depends only on its bytes, so servers of the same build agree. Compat: names
//! and structure match Kubernetes' documents (a test compares them with the published documents);
//! the descriptions are Engram's own. Must not know: HTTP.

mod custom;
mod descriptions;
mod gnostic;
mod operations;
mod paths;
mod schemas;
mod v2;
mod v2_protobuf;
mod v3_protobuf;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use serde_json::{Map, json};

pub(crate) use self::schemas::default_of;
pub use self::v2_protobuf::document as v2_in_protobuf;
use crate::Value;
use crate::types::{Name, ResourceFacts, Schema};

/// A serialized OpenAPI document, ready to be served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    /// The path under the server's root, with its hash: `/openapi/v3/apis/apps/v1?hash=…`.
    pub url: String,
    /// The hash of the bytes, in hexadecimal: the `hash` parameter and the ETag.
    pub hash: String,
    /// The document as JSON.
    pub bytes: Bytes,
}

impl Document {
    fn new(path: &str, value: &Value) -> Self {
        let mut document = Self::at(format!("/openapi/v3/{path}"), value);
        document.url = format!("{}?hash={}", document.url, document.hash);
        document
    }

    fn at(url: String, value: &Value) -> Self {
        let bytes = Bytes::from(value.to_string());
        Self { url, hash: hash(&bytes), bytes }
    }
}

/// A served resource, with the schema that contains its types.
#[derive(Clone, Debug)]
pub struct DescribedResource {
    /// The schema that contains the resource's types.
    pub schema: Arc<Schema>,
    /// The resource's discovery information.
    pub facts: Arc<ResourceFacts>,
}

impl DescribedResource {
    /// Returns all resources of a schema.
    pub fn all_of(schema: &Arc<Schema>) -> Vec<Self> {
        let described = |facts: &Arc<ResourceFacts>| {
            let (schema, facts) = (Arc::clone(schema), Arc::clone(facts));
            Self { schema, facts }
        };
        schema.resources().iter().map(described).collect()
    }

    fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.schema, &other.schema) && Arc::ptr_eq(&self.facts, &other.facts)
    }
}

/// The OpenAPI documents for the set of resources that is served at one moment.
#[derive(Debug)]
pub struct OpenApi {
    /// The v3 documents by path.
    documents: BTreeMap<String, Arc<DocumentSlot>>,
    index: OnceLock<Document>,
    v2: OnceLock<Document>,
    v2_protobuf: OnceLock<Bytes>,
}

/// The API path that an OpenAPI document describes.
#[derive(Debug, PartialEq, Eq)]
enum DocumentSubject {
    /// `/api`: the versions of the core group.
    Versions,
    /// `/apis`: the list of all groups other than core.
    Groups,
    /// `/apis/apps`: the versions of a group.
    Group(Name),
    /// `/apis/apps/v1`: the resources of a group version.
    GroupVersion(Name, Name),
}

#[derive(Debug)]
struct DocumentSlot {
    subject: DocumentSubject,
    /// The resources in the document.
    resources: Vec<DescribedResource>,
    document: OnceLock<Document>,
    protobuf: OnceLock<Bytes>,
}

impl DocumentSlot {
    fn new(subject: DocumentSubject) -> Self {
        Self {
            subject,
            resources: Vec::new(),
            document: OnceLock::new(),
            protobuf: OnceLock::new(),
        }
    }

    fn has_same_resources(&self, other: &Self) -> bool {
        let resources = self.resources.iter().zip(&other.resources);
        self.resources.len() == other.resources.len()
            && resources.into_iter().all(|(one, other)| one.is_same(other))
    }
}

impl OpenApi {
    /// Creates the documents for these resources. Each document is built on first use. Unchanged
    /// documents are reused from `before`.
    pub fn new(resources: &[DescribedResource], before: Option<&Self>) -> Self {
        let mut slots = BTreeMap::new();
        slots.insert("api".to_owned(), DocumentSlot::new(DocumentSubject::Versions));
        slots.insert("apis".to_owned(), DocumentSlot::new(DocumentSubject::Groups));
        for resource in resources {
            let (group, version) = (&resource.facts.group, &resource.facts.version);
            let path = paths::root(group, version).trim_matches('/').to_owned();
            let subject = || DocumentSubject::GroupVersion(group.clone(), version.clone());
            let slot = slots.entry(path).or_insert_with(|| DocumentSlot::new(subject()));
            slot.resources.push(resource.clone());
            if !group.is_empty() {
                let subject = || DocumentSubject::Group(group.clone());
                slots
                    .entry(format!("apis/{group}"))
                    .or_insert_with(|| DocumentSlot::new(subject()));
            }
        }
        let kept = |(path, slot): (String, DocumentSlot)| {
            let known = before.and_then(|before| before.documents.get(&path));
            let known = known.filter(|known| known.has_same_resources(&slot)).cloned();
            (path, known.unwrap_or_else(|| Arc::new(slot)))
        };
        let documents = slots.into_iter().map(kept).collect();
        Self {
            documents,
            index: OnceLock::new(),
            v2: OnceLock::new(),
            v2_protobuf: OnceLock::new(),
        }
    }

    /// Returns the index served at `/openapi/v3`: `{"paths": {"apis/apps/v1": {"serverRelativeURL":
    /// …}}}`.
    ///
    /// The first call builds every document, because the index needs their hashes.
    pub fn index(&self) -> Document {
        let build = || {
            let path = |path: &String| {
                let document = self.document(path)?;
                Some((path.clone(), json!({"serverRelativeURL": document.url})))
            };
            let paths: Map<String, Value> = self.documents.keys().filter_map(path).collect();
            Document::at("/openapi/v3".to_owned(), &json!({ "paths": paths }))
        };
        self.index.get_or_init(build).clone()
    }

    /// Returns the document for a path such as `api/v1` or `apis/apps/v1`. It is built on first use
    /// and shared.
    pub fn document(&self, path: &str) -> Option<Document> {
        let (path, slot) = self.documents.get_key_value(path)?;
        let build = || Document::new(path, &build(slot));
        Some(slot.document.get_or_init(build).clone())
    }

    /// Returns the v3 document for a path in protobuf.
    pub fn document_protobuf(&self, path: &str) -> Option<Bytes> {
        let slot = self.documents.get(path)?;
        Some(slot.protobuf.get_or_init(|| v3_protobuf::document(&build(slot)).into()).clone())
    }

    /// Returns the `/openapi/v2` document in JSON. It is built on first use and shared.
    pub fn document_v2(&self) -> Document {
        let v3 = || self.documents.keys().filter_map(|path| self.document(path));
        self.v2.get_or_init(|| v2::build(v3())).clone()
    }

    /// Returns the `/openapi/v2` document in protobuf.
    pub fn document_v2_protobuf(&self) -> Bytes {
        let build = || {
            let document = serde_json::from_slice(&self.document_v2().bytes).unwrap_or_default();
            Bytes::from(v2_protobuf::document(&document))
        };
        self.v2_protobuf.get_or_init(build).clone()
    }
}

fn build(slot: &DocumentSlot) -> Value {
    let builtin = Schema::builtin();
    let mut roots = schemas::Roots::new(builtin, "", "v1");
    let (paths, schemas) = match &slot.subject {
        DocumentSubject::Versions => {
            let paths =
                paths::discovery_path("/api/", "getCoreAPIVersions", "APIVersions", &mut roots);
            (paths, roots.into_schemas())
        }
        DocumentSubject::Groups => {
            let paths =
                paths::discovery_path("/apis/", "getAPIVersions", "APIGroupList", &mut roots);
            (paths, roots.into_schemas())
        }
        DocumentSubject::Group(group) => {
            (paths::group_paths(group, &mut roots), roots.into_schemas())
        }
        DocumentSubject::GroupVersion(group, version) => {
            build_group_version(group, version, &slot.resources)
        }
    };
    json!({
        "openapi": "3.0.0",
        "info": {"title": "Kubernetes", "version": values::release::RELEASE},
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {
                "BearerToken": {"type": "apiKey", "name": "authorization", "in": "header"},
            },
        },
    })
}

/// Returns the paths and schemas of a group version, whose resources may come from several schemas.
fn build_group_version(
    group: &str,
    version: &str,
    resources: &[DescribedResource],
) -> (Map<String, Value>, Map<String, Value>) {
    let (mut paths, mut schemas) = (Map::new(), Map::new());
    for resources in resources.chunk_by(|one, next| Arc::ptr_eq(&one.schema, &next.schema)) {
        let schema = &resources[0].schema;
        let mut roots = schemas::Roots::new(schema, group, version);
        let facts = resources.iter().map(|resource| &*resource.facts);
        paths.extend(paths::group_version_paths(schema, group, version, facts, &mut roots));
        schemas.extend(roots.into_schemas());
    }
    (paths, schemas)
}

/// Returns the 128-bit FNV-1a hash, which is enough to distinguish documents.
fn hash(bytes: &[u8]) -> String {
    const OFFSET: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;
    let step = |hash: u128, byte: &u8| (hash ^ u128::from(*byte)).wrapping_mul(PRIME);
    format!("{:032X}", bytes.iter().fold(OFFSET, step))
}

#[cfg(test)]
mod tests;
