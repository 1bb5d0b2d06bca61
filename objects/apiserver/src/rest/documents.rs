//! Caches the discovery and OpenAPI documents of the served resources.
//!
//! Invariants: documents describe one state of the catalogue and are rebuilt after it changes, but
//! only on request, so many changes in a row cause one rebuild.

use std::sync::{Arc, OnceLock};

use api_base::status::Status;
use arc_swap::ArcSwap;
use bytes::Bytes;
use credentials::digest::sha256_hex;
use registry::{Catalogue, Registry, ServedResource};
use schema::openapi::{DescribedResource, OpenApi, v2_in_protobuf};
use tokio::sync::Mutex;

use super::discovery::Discovery;
use super::known_apis;
use super::runtime_config::RuntimeConfig;
use crate::aggregation::{Aggregator, Extensions, open_api};

/// A cache of the most recently built discovery and OpenAPI documents.
#[derive(Debug)]
pub(crate) struct Documents {
    last: ArcSwap<DocumentSnapshot>,
    aggregator: Arc<Aggregator>,
    /// A lock held while the OpenAPI v2 document is built, because that uses a lot of memory.
    v2_turn: Arc<Mutex<()>>,
}

/// The discovery and OpenAPI documents for one state of the catalogue.
#[derive(Debug)]
pub(crate) struct DocumentSnapshot {
    catalogue: Arc<Catalogue>,
    extensions: Arc<Extensions>,
    /// The groups and versions whose CRD or APIService is unreadable.
    unreadable: Vec<(String, String)>,
    apis: Arc<RuntimeConfig>,
    /// The OpenAPI v2 document in JSON and in protobuf, and its hash, if extension servers add to
    /// it.
    merged_v2: OnceLock<Option<(Bytes, Bytes, String)>>,
    discovery: OnceLock<Discovery>,
    open_api: OnceLock<Arc<OpenApi>>,
    /// The previously built OpenAPI documents, from which unchanged documents are reused.
    before: Option<Arc<OpenApi>>,
}

impl DocumentSnapshot {
    fn new(
        catalogue: Arc<Catalogue>,
        extensions: Arc<Extensions>,
        unreadable: Vec<(String, String)>,
        apis: Arc<RuntimeConfig>,
        before: Option<&Self>,
    ) -> Self {
        let made = before.and_then(|before| before.open_api.get().or(before.before.as_ref()));
        let (discovery, open_api, before) = (OnceLock::new(), OnceLock::new(), made.cloned());
        Self {
            catalogue,
            extensions,
            unreadable,
            apis,
            merged_v2: OnceLock::new(),
            discovery,
            open_api,
            before,
        }
    }

    fn resources(&self) -> Vec<&Arc<ServedResource>> {
        self.catalogue.resources().iter().filter(|resource| self.apis.serves(resource)).collect()
    }

    /// Returns the discovery documents, building them on first use.
    pub(crate) fn discovery(&self) -> &Discovery {
        let facts = || self.resources().into_iter().map(|resource| &resource.facts);
        self.discovery.get_or_init(|| Discovery::new(facts(), &self.extensions, &self.unreadable))
    }

    /// Returns the OpenAPI documents, building them on first use.
    pub(crate) fn open_api(&self) -> &OpenApi {
        self.open_api.get_or_init(|| Arc::new(self.describe()))
    }

    /// Returns the `/openapi/v3` index, including the documents of extension servers.
    pub(crate) fn open_api_index(&self) -> Bytes {
        let local = self.open_api().index().bytes;
        open_api::merged_index(&local, &self.extensions).map_or(local, |it| it.to_string().into())
    }

    /// Returns the `/openapi/v2` document, merged with those of extension servers, and its hash.
    fn open_api_v2(&self, in_protobuf: bool) -> (Bytes, String) {
        let local = self.open_api().document_v2();
        let merged = self.merged_v2.get_or_init(|| {
            let merged = open_api::merged_v2(&local.bytes, &self.extensions)?;
            let json = merged.to_string();
            let hash = sha256_hex(json.as_bytes());
            Some((json.into(), v2_in_protobuf(&merged).into(), hash))
        });
        match (merged, in_protobuf) {
            (Some((bytes, _, hash)), false) | (Some((_, bytes, hash)), true) => {
                (bytes.clone(), hash.clone())
            }
            (None, false) => (local.bytes, local.hash),
            (None, true) => (self.open_api().document_v2_protobuf(), local.hash),
        }
    }

    fn describe(&self) -> OpenApi {
        let described = |resource: &Arc<ServedResource>| {
            let (schema, facts) = (Arc::clone(&resource.schema), Arc::clone(&resource.facts));
            DescribedResource { schema, facts }
        };
        let described: Vec<_> = self.resources().into_iter().map(described).collect();
        OpenApi::new(&described, self.before.as_deref())
    }
}

impl Documents {
    /// Creates the cache for the currently served resources.
    pub(crate) fn new(
        registry: &Registry,
        aggregator: Arc<Aggregator>,
        apis: Arc<RuntimeConfig>,
    ) -> Self {
        let first = DocumentSnapshot::new(
            registry.catalogue(),
            aggregator.extensions(),
            Vec::new(),
            apis,
            None,
        );
        Self { last: ArcSwap::from_pointee(first), aggregator, v2_turn: Arc::default() }
    }

    /// Returns the `/openapi/v2` document and the hash of its JSON. It is rebuilt after each change
    /// of a definition, on a thread that serves no requests.
    pub(crate) async fn open_api_v2(
        &self,
        registry: &Registry,
        in_protobuf: bool,
    ) -> Result<(Bytes, String), Status> {
        let turn = Arc::clone(&self.v2_turn).lock_owned().await;
        let now = self.current(registry);
        let build = move || {
            let _turn = turn;
            now.open_api_v2(in_protobuf)
        };
        tokio::task::spawn_blocking(build).await.map_err(Status::internal)
    }

    /// Returns the documents for the currently served resources.
    pub(crate) fn current(&self, registry: &Registry) -> Arc<DocumentSnapshot> {
        let (known, catalogue) = (self.last.load_full(), registry.catalogue());
        let extensions = self.aggregator.extensions();
        let unreadable = known_apis::find_unreadable(registry);
        if known.unreadable == unreadable
            && Arc::ptr_eq(&known.catalogue, &catalogue)
            && Arc::ptr_eq(&known.extensions, &extensions)
        {
            return known;
        }
        let new = Arc::new(DocumentSnapshot::new(
            catalogue,
            extensions,
            unreadable,
            Arc::clone(&known.apis),
            Some(&known),
        ));
        self.last.store(Arc::clone(&new));
        new
    }
}

#[cfg(test)]
mod tests {
    use api_storage::storage::MemoryStorage;
    use registry::RegistryOptions;
    use resources::KINDS;
    use schema::Value;
    use schema::facts::parse_with_shared_types;

    use super::*;

    const CRONTABS: &str = "\
type shop/v1.CronTab com.example.shop.v1
kind shop.example.com/v1 CronTab
 metadata meta/v1.ObjectMeta 1 omitempty
kind shop.example.com/v1 CronTabList
resource shop.example.com/v1 crontabs crontab CronTab namespaced verbs=get,list short=ct
";

    #[tokio::test]
    async fn discovery_and_openapi_update_when_a_resource_is_added_or_removed() {
        let (storage, options) = (Arc::new(MemoryStorage::new()), RegistryOptions::default());
        let registry = Registry::new(KINDS, storage, options).expect("no range of addresses");
        let documents = Documents::new(&registry, Arc::default(), Arc::default());
        let published = || {
            let now = documents.current(&registry);
            let list = now.discovery().resource_list("shop.example.com", "v1");
            let short = list.map(|list| list["resources"][0]["shortNames"][0].clone());
            let explained = now.open_api().document("apis/shop.example.com/v1").map(|document| {
                let document: Value = serde_json::from_slice(&document.bytes).expect("JSON");
                document["components"]["schemas"]["com.example.shop.v1.CronTab"].is_object()
            });
            (short, explained, now.discovery().named().etag.clone())
        };
        let apps =
            || documents.current(&registry).open_api().document("apis/apps/v1").expect("built-in");
        let (before, apps_before) = (published(), apps());
        assert_eq!((&before.0, &before.1), (&None, &None));

        let schema =
            Arc::new(parse_with_shared_types(CRONTABS).expect("the facts are well-formed"));
        registry.add(&schema).expect("the path is free");
        let added = published();
        assert_eq!((added.0, added.1), (Some("ct".into()), Some(true)));
        assert_ne!(added.2, before.2);
        assert_eq!(
            apps().bytes.as_ptr(),
            apps_before.bytes.as_ptr(),
            "other groups are not rebuilt"
        );

        registry.remove(&schema);
        assert_eq!(published(), before);
    }
}
