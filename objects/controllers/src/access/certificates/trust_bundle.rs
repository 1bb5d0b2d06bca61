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
use credentials::{Certificate, pem};
use futures::FutureExt;
use k8s_openapi::api::certificates::v1::{ClusterTrustBundle, ClusterTrustBundleSpec};
use kube::{Client, ResourceExt};

const SIGNER: &str = "kubernetes.io/kube-apiserver-serving";

/// Runs the trust bundle publisher until shutdown.
pub async fn run(context: Context, root_ca_pem: Option<String>) {
    let Some(pem) = root_ca_pem.as_deref().and_then(only_cas) else { return };
    let name = format!("{}:{:.24}", SIGNER.replace('/', ":"), sha256_hex(pem.as_bytes()));
    let it = Arc::new(TrustBundlePublisher {
        client: context.client.clone(),
        bundles: context.informer(),
        spec: ClusterTrustBundleSpec { signer_name: Some(SIGNER.to_owned()), trust_bundle: pem },
    });
    if !all_synced!(context, it.bundles) {
        return;
    }
    let (queue, key) = (Queue::new(), ObjectKey::new("", name));
    queue.add(key.clone());
    on_change(&it.bundles, &Arc::new((queue.clone(), key)), |(queue, key), _| {
        queue.add(key.clone())
    });
    reconcile_keys(&context, "clustertrustbundle-publisher", 1, &queue, &it, |it, key| {
        it.reconcile(key).boxed()
    })
    .await;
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
    spec: ClusterTrustBundleSpec,
}

impl TrustBundlePublisher {
    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let mut bundle = self.bundles.get(key).map(Arc::unwrap_or_clone).unwrap_or_default();
        if bundle.spec != self.spec {
            bundle.spec = self.spec.clone();
            match bundle.metadata.name.replace(key.name.clone()) {
                Some(_) => update(&self.client, &bundle).await?,
                None => create(&self.client, &bundle).await?,
            };
        }
        for other in self.bundles.list() {
            if other.spec.signer_name == self.spec.signer_name && other.name_any() != key.name {
                delete(&self.client, &*other).await?;
            }
        }
        Ok(None)
    }
}
