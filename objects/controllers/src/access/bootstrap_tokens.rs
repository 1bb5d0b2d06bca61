//! Controllers for the bootstrap tokens that `kubeadm join` uses. Each token signs the ConfigMap
//! `cluster-info`, so that its holder can trust the cluster, and is deleted when it expires.

use std::sync::Arc;

use controller_runtime::api::Api;
use controller_runtime::api::requests::update;
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, queue_changes, reconcile_keys};
use controller_runtime::error::ReconcileResult;
use controller_runtime::informer::lookup::Lookup;
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::secrets::is_bootstrap_token;
use controller_runtime::queue::Queue;
use credentials::digest::detached_signature;
use futures::FutureExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::{Client, ResourceExt};

use crate::access::expiry::delete_expired;

pub(crate) const SIGNATURE_PREFIX: &str = "jws-kubeconfig-";

/// Deletes expired tokens until shutdown.
pub async fn run_cleaner(context: Context) {
    delete_expired(context, "token-cleaner", expiry).await;
}

/// Signs `cluster-info` until shutdown.
pub async fn run_signer(context: Context) {
    let (secrets, config_maps) = (context.informer::<Secret>(), context.informer::<ConfigMap>());
    let it = Arc::new(ClusterInfoSigner {
        clock: context.clock,
        client: context.client.clone(),
        tokens: Lookup::new(&secrets, |it| {
            Vec::from_iter(is_bootstrap_token(it).then(String::new))
        }),
        queue: Queue::new(),
    });
    if !all_synced!(context, secrets) {
        return;
    }
    queue_changes(&config_maps, &it.queue, |change| {
        ObjectKey::of(&**change.object()) == cluster_info()
    });
    on_change(&secrets, &it, |it, change| {
        if is_bootstrap_token(change.object()) {
            it.queue.add(cluster_info());
        }
    });
    reconcile_keys(&context, "bootstrap-signer", 1, &it.queue, &it, |it, key| it.sign(key).boxed())
        .await;
}

fn cluster_info() -> ObjectKey {
    ObjectKey::new("kube-public", "cluster-info")
}

struct ClusterInfoSigner {
    client: Client,
    tokens: Lookup<Secret>,
    queue: Queue<ObjectKey>,
    clock: Clock,
}

impl ClusterInfoSigner {
    async fn sign(&self, key: &ObjectKey) -> ReconcileResult {
        // The informer does not keep the data of ConfigMaps.
        let api = Api::<ConfigMap>::namespaced(self.client.clone(), &key.namespace);
        let Some(mut info) = api.get_opt(&key.name).await? else { return Ok(None) };
        let mut data = info.data.clone().unwrap_or_default();
        let Some(kubeconfig) = data.get("kubeconfig").cloned() else { return Ok(None) };
        data.retain(|key, _| !key.starts_with(SIGNATURE_PREFIX));
        data.extend(
            self.tokens
                .all()
                .iter()
                .filter_map(|token| signature(token, &kubeconfig, self.clock.now())),
        );
        if info.data.as_ref() != Some(&data) {
            info.data = Some(data);
            update(&self.client, &info).await?;
        }
        Ok(None)
    }
}

/// Returns the token's signature entry for `cluster-info`, if the token is valid and may sign.
pub(crate) fn signature(
    token: &Secret,
    kubeconfig: &str,
    now: Timestamp,
) -> Option<(String, String)> {
    let (id, secret) = (field(token, "token-id")?, field(token, "token-secret")?);
    let may_sign = id.len() == 6
        && id.bytes().all(|byte| byte.is_ascii_alphanumeric())
        && token.name_any() == format!("bootstrap-token-{id}")
        && field(token, "usage-bootstrap-signing")? == "true"
        && expiry(token).is_none_or(|end| end > now);
    may_sign
        .then(|| (format!("{SIGNATURE_PREFIX}{id}"), detached_signature(kubeconfig, &id, &secret)))
}

/// Returns the expiration time of a bootstrap token. A token with an invalid expiration counts as
/// expired.
fn expiry(secret: &Secret) -> Option<Timestamp> {
    let text = field(secret, "expiration").filter(|_| is_bootstrap_token(secret))?;
    Some(values::time::parse_saturating(&text).unwrap_or(Timestamp::UNIX_EPOCH))
}

fn field(secret: &Secret, key: &str) -> Option<String> {
    let bytes = &secret.data.as_ref()?.get(key)?.0;
    (!bytes.is_empty()).then(|| String::from_utf8_lossy(bytes).into_owned())
}
