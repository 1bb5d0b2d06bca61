//! An operator built only on the `kube` crate, for `jepsen-like-tests/kubernetes/ecosystem`. It
//! gives each Greeting a ConfigMap with its text, a status and a finalizer.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::runtime::controller::{Action, Controller};
use kube::runtime::finalizer::{Event, finalizer};
use kube::runtime::watcher::Config;
use kube::{Api, Client, Resource as _, ResourceExt as _};
use serde_json::json;

struct GreetingOperator {
    client: Client,
    resource: ApiResource,
}

#[tokio::main]
async fn main() -> kube::Result<()> {
    let client = Client::try_default().await?;
    let kind = GroupVersionKind::gvk("proofs.test", "v1", "Greeting");
    let (resource, _) = kube::discovery::pinned_kind(&client, &kind).await?;
    let greetings = Api::all_with(client.clone(), &resource);
    let reconcile = |greeting: Arc<DynamicObject>, operator: Arc<GreetingOperator>| async move {
        let api = operator.api_of(&greeting);
        finalizer(&api, "proofs.test/goodbye", greeting, |event| operator.handle(event)).await
    };
    Controller::new_with(greetings, Config::default().streaming_lists(), resource.clone())
        .owns(Api::<ConfigMap>::all(client.clone()), Config::default())
        .run(
            reconcile,
            |_, _, _| Action::requeue(Duration::from_secs(1)),
            Arc::new(GreetingOperator { client, resource }),
        )
        .for_each(|outcome| async move { println!("{outcome:?}") })
        .await;
    Ok(())
}

impl GreetingOperator {
    fn api_of(&self, greeting: &DynamicObject) -> Api<DynamicObject> {
        let namespace = greeting.namespace().unwrap_or_default();
        Api::namespaced_with(self.client.clone(), &namespace, &self.resource)
    }

    async fn handle(&self, event: Event<DynamicObject>) -> kube::Result<Action> {
        let Event::Apply(greeting) = event else { return Ok(Action::await_change()) };
        let (name, namespace) = (greeting.name_any(), greeting.namespace().unwrap_or_default());
        let options = PatchParams::apply("operator").force();
        let owner = greeting.controller_owner_ref(&self.resource);
        let map = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": name, "ownerReferences": [owner]},
            "data": {"text": greeting.data["spec"]["text"]},
        });
        let maps = Api::<ConfigMap>::namespaced(self.client.clone(), &namespace);
        maps.patch(&name, &options, &Patch::Apply(map)).await?;
        let status = json!({
            "apiVersion": self.resource.api_version, "kind": self.resource.kind,
            "status": {"observedGeneration": greeting.metadata.generation},
        });
        self.api_of(&greeting).patch_status(&name, &options, &Patch::Apply(status)).await?;
        Ok(Action::await_change())
    }
}
