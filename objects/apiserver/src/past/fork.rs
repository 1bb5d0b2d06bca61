//! Copies the objects of another cluster, so that they can run with simulated nodes.
//!
//! Invariants: a fork opens no connection to a server that its objects name. It has its own CA and
//! its own key for tokens, and accepts no bootstrap token, so no credential of the original works.

use std::net::IpAddr;
use std::sync::Arc;

use api_base::calls::EgressProxies;
use api_base::status::Status;
use api_base::tables::read::{text, texts};
use api_storage::encryption::{EncryptedStorage, EncryptionConfiguration, StoreFolder};
use api_storage::storage::{PageRequest, Revision, Storage, StoredValue};
use archive::Journal;
use bytes::Bytes;
use futures::future::try_join_all;
use registry::{Registry, RegistryOptions};
use resources::core::service::node_ports::read_port_range;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::frozen::FrozenStorage;
use super::keys::{KeyLayout, ObjectKey};

const PAGE_OBJECTS: usize = 32;
/// The key that every cluster has below its `--etcd-prefix`.
const MARKER: &str = "/namespaces/default";

/// The outcome of a copy.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ForkReport {
    /// The number of copied objects.
    pub objects: usize,
    /// The number of nodes among them.
    pub nodes: usize,
    /// The number of objects that were left out, because no key decrypts them.
    pub undecryptable: usize,
    /// The original's ranges of Service addresses, if they are known.
    pub service_cidr: Option<String>,
    /// The original's range of node ports, if it is known.
    pub node_ports: Option<String>,
}

/// Blocks all calls of this process to webhooks, kubelets, pods and extension servers, and returns
/// the admission plugins that must not run. Call it once, before the API server starts.
pub fn isolate_fork() -> Vec<String> {
    EgressProxies { is_isolated: true, ..EgressProxies::default() }.install();
    ["MutatingAdmissionWebhook", "ValidatingAdmissionWebhook"].map(str::to_owned).into()
}

/// Copies the objects of a journal without a period to an empty storage, and decrypts them.
pub async fn copy_cluster(
    journal: Journal,
    encryption: Option<(EncryptionConfiguration, Vec<StoreFolder>)>,
    to: &dyn Storage,
) -> Result<ForkReport, Status> {
    let prefixes =
        journal.keys.keys().filter_map(|key| str::from_utf8(key).ok()?.strip_suffix(MARKER));
    let prefix =
        prefixes.min_by_key(|prefix| (*prefix != "/registry", prefix.len())).map(str::to_owned);
    let prefix = prefix.ok_or_else(|| Status::bad_request("it holds no Kubernetes cluster"))?;
    let mut from: Arc<dyn Storage> = Arc::new(FrozenStorage { journal, prefix: prefix.clone() });
    if let Some((configuration, folders)) = encryption {
        let encrypted = EncryptedStorage::new(from, &prefix, folders, configuration);
        encrypted.start().await;
        from = Arc::new(encrypted);
    }
    let options = RegistryOptions::default();
    let registry =
        Registry::new(resources::KINDS, Arc::clone(&from), options).map_err(Status::internal)?;
    let (layout, mut report, mut start) =
        (KeyLayout::new(&registry.catalogue()), ForkReport::default(), String::new());
    loop {
        let page = PageRequest {
            prefix: "/",
            start: Some(&start),
            limit: PAGE_OBJECTS,
            revision: Revision::NONE,
        };
        let page = from.page(page).await.map_err(Status::unknown)?;
        let mut writes = Vec::new();
        for stored in &page.items {
            start = format!("{}\0", stored.key);
            if let Some(range) = read_port_range(&stored.key, &stored.value) {
                report.node_ports = Some(range.to_string());
            }
            let (value, ttl) = match layout.parse(&stored.key) {
                Some(key) => (
                    report.convert(&registry, &key, stored),
                    key.built_in.and_then(|it| it.rule.ttl),
                ),
                None => (stored.key.starts_with("/ranges/").then(|| stored.value.clone()), None),
            };
            writes.extend(value.map(|value| to.create(&stored.key, value, ttl)));
        }
        report.objects += try_join_all(writes).await.map_err(Status::unknown)?.len();
        if !page.more {
            return Ok(report);
        }
    }
}

impl ForkReport {
    /// Returns the value of an object in the fork, or `None` if the fork must not have it.
    fn convert(
        &mut self,
        registry: &Registry,
        key: &ObjectKey<'_>,
        stored: &StoredValue,
    ) -> Option<Bytes> {
        if stored.decryption_fault().is_some() {
            self.undecryptable += 1;
            return None;
        }
        let read = || Some(registry.read_stored(key.built_in?, stored).ok()?.value);
        match (key.built_in.map_or("", |it| it.plural()), key.namespace, key.name) {
            // The holders of the leases do not run here, and the other objects name the original's
            // servers and CAs.
            ("leases", ..)
            | ("endpoints" | "endpointslices", "default", "kubernetes")
            | ("configmaps", "kube-system", "extension-apiserver-authentication") => return None,
            // An unreachable extension server would block discovery and the deletion of namespaces.
            ("apiservices", ..) if !read()?["spec"]["service"].is_null() => return None,
            ("nodes", ..) => {
                let mut node = read()?;
                node["metadata"]["annotations"]["engram.dev/simulated"] = "added".into();
                self.nodes += 1;
                return Some(node.to_string().into());
            }
            ("customresourcedefinitions", ..) => {
                let mut definition = read()?;
                definition["spec"]["conversion"] = json!({"strategy": "None"});
                return Some(definition.to_string().into());
            }
            ("servicecidrs", _, "kubernetes") => {
                self.service_cidr = Some(texts(&read()?, "spec.cidrs").join(","))
            }
            // Before Kubernetes 1.33, only this Service shows where the range starts.
            ("services", "default", "kubernetes") if self.service_cidr.is_none() => {
                self.service_cidr = guess_range(text(&read()?, "spec.clusterIP"));
            }
            _ => {}
        }
        Some(stored.value.clone())
    }
}

/// Returns the largest allowed range that has this first address.
fn guess_range(first: &str) -> Option<String> {
    const HOST_BITS_MAX: u32 = 20;
    let (host_bits, bits) = match first.parse().ok()? {
        IpAddr::V4(first) => (first.to_bits().checked_sub(1)?.trailing_zeros(), 32),
        IpAddr::V6(first) => (first.to_bits().checked_sub(1)?.trailing_zeros(), 128),
    };
    Some(format!("{first}/{}", bits - host_bits.min(HOST_BITS_MAX)))
}
