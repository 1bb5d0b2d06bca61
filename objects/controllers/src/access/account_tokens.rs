//! The token controller for legacy ServiceAccount tokens. It populates Secrets of the type
//! `kubernetes.io/service-account-token`, and deletes them when their ServiceAccount is gone.
//!
//! Invariants: a Secret is changed only at the resource version that was inspected; an existing
//! token is never replaced. *Source*: the tokens controller of kube-controller-manager 1.37.

use std::sync::Arc;

use controller_runtime::api::{Api, requests};
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, queue_changes, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult, ignore_not_found};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::secrets::is_token;
use controller_runtime::queue::Queue;
use credentials::SigningKey;
use credentials::reload::Reloading;
use futures::FutureExt as _;
use futures::future::{OptionFuture, join};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Secret, ServiceAccount};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};

use super::reloading::on_reload;

const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

/// Runs the token controller until shutdown. Does nothing without a signing key.
pub async fn run(
    context: Context,
    key: Option<Arc<Reloading<SigningKey>>>,
    root_ca: Option<Arc<Reloading<String>>>,
) {
    let Some(key) = key else { return };
    let controller = Arc::new(TokenSecretController {
        client: context.client.clone(),
        root_ca,
        key,
        secrets: context.informer(),
        accounts: context.informer(),
        queue: Queue::new(),
    });
    if !all_synced!(context, controller.secrets, controller.accounts) {
        return;
    }
    queue_changes(&controller.secrets, &controller.queue, |change| is_token(change.object()));
    on_change(&controller.accounts, &controller, |it, change| {
        let Change::Deleted(account) = change else { return };
        let namespace = account.namespace().unwrap_or_default();
        let all = it.secrets.in_namespace(&namespace);
        let left = all.iter().filter(|secret| names_account(secret, &account.name_any()));
        left.for_each(|secret| it.queue.add(ObjectKey::of(&**secret)));
    });
    let queue_tokens = || {
        let all = controller.secrets.list();
        let tokens = all.iter().filter(|secret| is_token(secret));
        tokens.for_each(|secret| controller.queue.add(ObjectKey::of(&**secret)));
    };
    let reloads = controller.root_ca.as_deref().map(|ca| on_reload(&context, ca, queue_tokens));
    let workers = reconcile_keys(
        &context,
        "serviceaccount-token",
        context.workers,
        &controller.queue,
        &controller,
        |it, key| it.reconcile(key).boxed(),
    );
    join(workers, OptionFuture::from(reloads)).await;
}

fn annotation<'a>(secret: &'a Secret, name: &str) -> &'a str {
    secret.annotations().get(name).map(String::as_str).unwrap_or_default()
}

fn names_account(secret: &Secret, name: &str) -> bool {
    is_token(secret) && annotation(secret, ACCOUNT_NAME) == name
}

struct TokenSecretController {
    client: Client,
    root_ca: Option<Arc<Reloading<String>>>,
    key: Arc<Reloading<SigningKey>>,
    secrets: Informer<Secret>,
    accounts: Informer<ServiceAccount>,
    queue: Queue<ObjectKey>,
}

impl TokenSecretController {
    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let Some(secret) = self.secrets.try_get(key)? else {
            self.remove_references(key).await?;
            return Ok(None);
        };
        // Another Secret may have taken the name since the key was queued.
        if !is_token(&secret) {
            return Ok(None);
        }
        let api = Api::<Secret>::namespaced(self.client.clone(), &key.namespace);
        let Some(account) = self.account(&secret, &key.namespace).await? else {
            requests::delete(&self.client, &*secret).await?;
            return Ok(None);
        };
        let wanted = self.missing_data(&secret, &account)?;
        if wanted.as_object().is_some_and(|data| data.is_empty()) {
            return Ok(None);
        }
        let fields = json!({
            "metadata": {
                "uid": secret.uid(),
                "resourceVersion": secret.resource_version(),
                "annotations": {ACCOUNT_NAME: account.name_any(), ACCOUNT_UID: account.uid()},
            },
            "data": wanted,
        });
        let written = api.update_fields(&key.name, None, &fields).await;
        api.ignore_if_gone(&secret.metadata, written).await?;
        Ok(None)
    }

    /// Returns the ServiceAccount that a Secret refers to, if it exists.
    async fn account(
        &self,
        secret: &Secret,
        namespace: &str,
    ) -> Result<Option<Arc<ServiceAccount>>, Error> {
        let name = annotation(secret, ACCOUNT_NAME);
        let uid = annotation(secret, ACCOUNT_UID);
        let is_meant = |account: &ServiceAccount| {
            uid.is_empty() || account.metadata.uid.as_deref() == Some(uid)
        };
        let known = self.accounts.get(&ObjectKey::new(namespace, name));
        if let Some(account) = known.filter(|account| is_meant(account)) {
            return Ok(Some(account));
        }
        let api = Api::<ServiceAccount>::namespaced(self.client.clone(), namespace);
        let account = ignore_not_found(api.get(name).await)?;
        Ok(account.filter(is_meant).map(Arc::new))
    }

    /// Returns the data entries that a token Secret is missing.
    fn missing_data(&self, secret: &Secret, account: &ServiceAccount) -> Result<Value, Error> {
        let has = |key: &str| {
            let data = secret.data.as_ref().and_then(|data| data.get(key));
            data.map(|bytes| &bytes.0[..]).unwrap_or_default()
        };
        let mut data = json!({});
        let mut add = |key: &str, text: &str| {
            data[key] = json!(ByteString(text.as_bytes().to_vec()));
        };
        let root_ca = self.root_ca.as_deref().map(Reloading::current);
        if let Some(pem) = root_ca.as_deref().filter(|pem| has("ca.crt") != pem.as_bytes()) {
            add("ca.crt", pem);
        }
        let namespace = secret.namespace().unwrap_or_default();
        if has("namespace").is_empty() {
            add("namespace", &namespace);
        }
        if has("token").is_empty() {
            let claims = claims(&namespace, &secret.name_any(), account);
            let token = credentials::token::sign(&self.key.current(), &claims);
            add("token", &token.map_err(|error| Error::Object(error.to_string()))?);
        }
        Ok(data)
    }

    /// Removes a deleted Secret from the ServiceAccounts that list it.
    async fn remove_references(&self, key: &ObjectKey) -> Result<(), Error> {
        for account in self.accounts.in_namespace(&key.namespace) {
            let listed = account.secrets.iter().flatten();
            let is_gone = |name: Option<&str>| name == Some(key.name.as_str());
            if !listed.clone().any(|one| is_gone(one.name.as_deref())) {
                continue;
            }
            let kept: Vec<_> = listed.filter(|one| !is_gone(one.name.as_deref())).collect();
            let fields = json!({
                "metadata": {"resourceVersion": account.resource_version()},
                "secrets": kept,
            });
            let api = Api::<ServiceAccount>::namespaced(self.client.clone(), &key.namespace);
            let name = account.name_any();
            ignore_not_found(api.update_fields(&name, None, &fields).await)?;
        }
        Ok(())
    }
}

fn claims(namespace: &str, secret: &str, account: &ServiceAccount) -> Value {
    let name = account.name_any();
    json!({
        "iss": "kubernetes/serviceaccount",
        "kubernetes.io/serviceaccount/namespace": namespace,
        "kubernetes.io/serviceaccount/secret.name": secret,
        "kubernetes.io/serviceaccount/service-account.name": name,
        "kubernetes.io/serviceaccount/service-account.uid": account.uid(),
        "sub": format!("system:serviceaccount:{namespace}:{name}"),
    })
}
