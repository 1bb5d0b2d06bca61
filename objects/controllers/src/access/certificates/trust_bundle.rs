//! Publishes the API server's certificate authority as a ClusterTrustBundle.
//!
//! Invariant: the signer's other bundles are deleted only after the current bundle exists.

use std::sync::Arc;

use controller_runtime::api::requests::{create, delete, update};
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, reconcile_keys};
use controller_runtime::error::ReconcileResult;
use controller_runtime::informer::Informer;
use controller_runtime::key::ObjectKey;
use controller_runtime::queue::Queue;
use credentials::digest::sha256_hex;
use credentials::reload::Reloading;
use credentials::{Certificate, pem};
use futures::FutureExt;
use futures::future::join;
use k8s_openapi::api::certificates::v1::{ClusterTrustBundle, ClusterTrustBundleSpec};
use kube::{Client, ResourceExt};

use crate::access::reloading::on_reload;

const SIGNER: &str = "kubernetes.io/kube-apiserver-serving";

/// Runs the trust bundle publisher until shutdown.
pub async fn run(context: Context, root_ca_pem: Option<Arc<Reloading<String>>>) {
    let Some(root_ca) = root_ca_pem else { return };
    let it = Arc::new(TrustBundlePublisher {
        client: context.client.clone(),
        bundles: context.informer(),
        root_ca,
        queue: Queue::new(),
    });
    if !all_synced!(context, it.bundles) {
        return;
    }
    it.enqueue();
    on_change(&it.bundles, &it, |it, _| it.enqueue());
    let reloads = on_reload(&context, &it.root_ca, || it.enqueue());
    let workers =
        reconcile_keys(&context, "clustertrustbundle-publisher", 1, &it.queue, &it, |it, _| {
            it.reconcile().boxed()
        });
    join(workers, reloads).await;
}

/// Removes leaf certificates from PEM text. A bundle may hold only CAs, but the root CA file may
/// also contain a serving certificate.
fn only_cas(text: &str) -> Option<String> {
    let all = pem::certificates(text.as_bytes()).unwrap_or_default();
    let blocks = all.iter().map(|der| pem::encode("CERTIFICATE", der));
    let is_leaf = |block: &String| Certificate::from_pem(block).is_some_and(|it| !it.is_ca);
    let (leaves, cas): (Vec<_>, Vec<_>) = blocks.partition(is_leaf);
    // The text is kept if possible, because the bundle is named after its digest.
    Some(if leaves.is_empty() { text.to_owned() } else { cas.concat() }).filter(|it| !it.is_empty())
}

struct TrustBundlePublisher {
    client: Client,
    bundles: Informer<ClusterTrustBundle>,
    root_ca: Arc<Reloading<String>>,
    queue: Queue<ObjectKey>,
}

impl TrustBundlePublisher {
    /// Queues the only key. It is not the bundle's name, which changes with the CA.
    fn enqueue(&self) {
        self.queue.add(ObjectKey::new("", SIGNER));
    }

    async fn reconcile(&self) -> ReconcileResult {
        let Some(pem) = only_cas(&self.root_ca.current()) else { return Ok(None) };
        let name = format!("{}:{:.24}", SIGNER.replace('/', ":"), sha256_hex(pem.as_bytes()));
        let key = ObjectKey::new("", name);
        let spec = ClusterTrustBundleSpec { signer_name: Some(SIGNER.into()), trust_bundle: pem };
        let mut bundle = self.bundles.get(&key).map(Arc::unwrap_or_clone).unwrap_or_default();
        if bundle.spec != spec {
            bundle.spec = spec.clone();
            match bundle.metadata.name.replace(key.name.clone()) {
                Some(_) => update(&self.client, &bundle).await?,
                None => create(&self.client, &bundle).await?,
            };
        }
        for other in self.bundles.list() {
            if other.spec.signer_name == spec.signer_name && other.name_any() != key.name {
                delete(&self.client, &*other).await?;
            }
        }
        Ok(None)
    }
}
