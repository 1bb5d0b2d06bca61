//! Creates the objects that every namespace has: the ServiceAccount `default`, and the ConfigMap
//! that gives pods the API server's CA certificate.
//!
//! Invariant: unless the namespace is terminating, both are recreated when they are deleted, and
//! the ConfigMap's data is restored when it is changed. That data follows the CA's file.

use std::sync::Arc;

use controller_runtime::api::Api;
use controller_runtime::api::requests::{create, update};
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, reconcile_keys};
use controller_runtime::error::{
    ReconcileResult, ignore_not_found, is_already_exists, is_namespace_terminating,
};
use controller_runtime::informer::reflector::{split_event, watch};
use controller_runtime::informer::{Informer, InformerKind};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::queue::Queue;
use credentials::reload::Reloading;
use futures::future::join;
use futures::{FutureExt as _, StreamExt as _};
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, ServiceAccount};
use kube::api::WatchParams;
use kube::{Client, ResourceExt};
use serde::Serialize;

use super::reloading::on_reload;

const ACCOUNT: &str = "default";
/// The name of the ConfigMap that holds the CA certificate.
pub(crate) const ROOT_CA: &str = "kube-root-ca.crt";
const DESCRIPTION: &str = "kubernetes.io/description";

/// Waits until pods can be created in the namespace `default`. They are rejected until its
/// ServiceAccount exists.
///
/// *Errors*: the server does not respond, or the watch breaks.
pub async fn wait_for_default_account(client: &Client) -> Result<(), kube::Error> {
    let accounts = Api::<ServiceAccount>::namespaced(client.clone(), "default");
    let this_one = WatchParams::default().fields(&format!("metadata.name={ACCOUNT}"));
    // A watch from resource version 0 begins with the existing objects.
    let mut events = watch(&accounts.endpoint, &this_one, "0").await?;
    while let Some(event) = events.next().await {
        if split_event(&event.map_err(kube::Error::ReadEvents)?)?.0 == "ADDED" {
            break;
        }
    }
    Ok(())
}

/// Creates the ServiceAccounts until shutdown.
pub async fn run(context: Context) {
    let it = NamespaceDefault::<ServiceAccount>::new(&context, ACCOUNT);
    if all_synced!(context, it.namespaces, it.objects) {
        let workers = context.workers;
        reconcile_keys(&context, "serviceaccount", workers, &it.queue, &it, |it, key| {
            it.ensure(key).boxed()
        })
        .await;
    }
}

/// Publishes the certificate authority until shutdown.
pub async fn run_root_ca(context: Context, root_ca_pem: Option<Arc<Reloading<String>>>) {
    let Some(pem) = root_ca_pem else { return };
    let it = NamespaceDefault::<ConfigMap>::new(&context, ROOT_CA);
    if all_synced!(context, it.namespaces, it.objects) {
        let reloads = on_reload(&context, &pem, || {
            for namespace in it.namespaces.list() {
                it.queue.add(ObjectKey::new(namespace.name_any(), ROOT_CA));
            }
        });
        let state = Arc::new((it.clone(), pem.clone()));
        let workers = reconcile_keys(
            &context,
            "root-ca-publisher",
            context.workers,
            &it.queue,
            &state,
            |(it, pem), key| it.publish(key, pem).boxed(),
        );
        join(workers, reloads).await;
    }
}

/// An object that every namespace has under the same name.
struct NamespaceDefault<K> {
    client: Client,
    name: &'static str,
    namespaces: Informer<Namespace>,
    objects: Informer<K>,
    queue: Queue<ObjectKey>,
}

impl<K: InformerKind + Serialize> NamespaceDefault<K> {
    fn new(context: &Context, name: &'static str) -> Arc<Self> {
        let (client, namespaces, objects) =
            (context.client.clone(), context.informer(), context.informer());
        let it = Arc::new(Self { client, name, namespaces, objects, queue: Queue::new() });
        on_change(&it.namespaces, &it, |it, change| {
            it.queue.add(ObjectKey::new(change.object().name_any(), it.name))
        });
        on_change(&it.objects, &it, |it, change| {
            if change.object().name_any() == it.name {
                it.queue.add(ObjectKey::of(&**change.object()));
            }
        });
        it
    }

    async fn create(&self, key: &ObjectKey, mut object: K) -> ReconcileResult {
        let namespace = self.namespaces.get(&ObjectKey::new("", &key.namespace));
        if namespace.is_none_or(|namespace| is_being_deleted(&namespace.metadata)) {
            return Ok(None);
        }
        object.meta_mut().namespace = Some(key.namespace.clone());
        object.meta_mut().name = Some(key.name.clone());
        match create(&self.client, &object).await {
            Err(error) if !is_already_exists(&error) && !is_namespace_terminating(&error) => {
                Err(error.into())
            }
            _ => Ok(None),
        }
    }
}

impl NamespaceDefault<ServiceAccount> {
    async fn ensure(&self, key: &ObjectKey) -> ReconcileResult {
        match self.objects.get(key) {
            Some(_) => Ok(None),
            None => self.create(key, ServiceAccount::default()).await,
        }
    }
}

impl NamespaceDefault<ConfigMap> {
    async fn publish(&self, key: &ObjectKey, pem: &Reloading<String>) -> ReconcileResult {
        let known = self.objects.get(key);
        let mut wanted = known.as_deref().cloned().unwrap_or_default();
        wanted.annotations_mut().entry(DESCRIPTION.into()).or_insert_with(description);
        wanted.data = Some([("ca.crt".to_owned(), String::clone(&pem.current()))].into());
        let Some(known) = known else { return self.create(key, wanted).await };
        if *known != wanted {
            ignore_not_found(update(&self.client, &wanted).await)?;
        }
        Ok(None)
    }
}

/// Compat: the text that kube-controller-manager writes.
fn description() -> String {
    "Contains a CA bundle that can be used to verify the kube-apiserver when using internal \
     endpoints such as the internal service IP or kubernetes.default.svc. No other usage is \
     guaranteed across distributions of Kubernetes clusters."
        .to_owned()
}
