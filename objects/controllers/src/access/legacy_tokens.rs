//! Cleans up the token Secrets that clusters before Kubernetes 1.24 generated for each
//! ServiceAccount. A token that is unused for one period is marked invalid, and is deleted after a
//! second period.
//!
//! Invariant: nothing happens until the API server has tracked token use for a whole period.

use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::Api;
use controller_runtime::api::requests::{delete, patch};
use controller_runtime::clock::Clock;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, queue_changes, reconcile_keys};
use controller_runtime::error::ReconcileResult;
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::secrets::is_token;
use controller_runtime::queue::Queue;
use futures::FutureExt;
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::Offset;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, ServiceAccount};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};

const TRACKING: &str = "kube-apiserver-legacy-service-account-token-tracking";
const LAST_USED: &str = "kubernetes.io/legacy-token-last-used";
const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Runs until shutdown. Each token is checked once a day.
pub async fn run(context: Context, period: Duration) {
    let it = Arc::new(LegacyTokenCleaner {
        clock: context.clock,
        client: context.client.clone(),
        period,
        secrets: context.informer(),
        accounts: context.informer(),
        pods: context.informer(),
    });
    if !all_synced!(context, it.secrets, it.accounts, it.pods) {
        return;
    }
    let queue = Queue::new();
    queue_changes(
        &it.secrets,
        &queue,
        |change| matches!(change, Change::Added(it) if is_token(it)),
    );
    reconcile_keys(&context, "legacy-token-cleaner", 1, &queue, &it, |it, key| {
        it.reconcile(key).boxed()
    })
    .await;
}

struct LegacyTokenCleaner {
    client: Client,
    period: Duration,
    secrets: Informer<Secret>,
    accounts: Informer<ServiceAccount>,
    pods: Informer<Pod>,
    clock: Clock,
}

impl LegacyTokenCleaner {
    async fn reconcile(&self, key: &ObjectKey) -> ReconcileResult {
        let secret =
            self.secrets.get(key).filter(|it| is_token(it) && !is_being_deleted(&it.metadata));
        let now = self.clock.now();
        let (Some(secret), Ok(cutoff)) = (secret, now.checked_sub(self.period)) else {
            return Ok(None);
        };
        let is_old = |text: &String| parse_day(text).is_some_and(|day| day < day_of(cutoff));
        let is_unused = secret.creation_timestamp().is_some_and(|created| created.0 < cutoff)
            && secret.labels().get(LAST_USED).is_none_or(is_old)
            && self.was_generated(&secret)
            && !self.is_mounted(key);
        if !is_unused {
            return Ok(Some(DAY));
        }
        let api = Api::<ConfigMap>::namespaced(self.client.clone(), "kube-system");
        let tracking = api.get_opt(TRACKING).await?.and_then(|it| it.data).unwrap_or_default();
        if !tracking.get("since").is_some_and(is_old) {
            return Ok(Some(DAY));
        }
        match secret.labels().get(INVALID_SINCE).filter(|text| parse_day(text).is_some()) {
            Some(since) if is_old(since) => delete(&self.client, &*secret).await?,
            Some(_) => {}
            None => {
                let labels = json!({INVALID_SINCE: day_of(now).to_string()});
                let metadata =
                    json!({"resourceVersion": secret.resource_version(), "labels": labels});
                patch(&self.client, &*secret, json!({"metadata": metadata})).await?;
            }
        }
        Ok(Some(DAY))
    }

    /// Returns whether a token was generated automatically. A ServiceAccount lists its generated
    /// tokens, but not manually created ones.
    fn was_generated(&self, secret: &Secret) -> bool {
        let note =
            |part| secret.annotations().get(&format!("kubernetes.io/service-account.{part}"));
        let account = note("name")
            .and_then(|name| self.accounts.get(&ObjectKey::new(secret.namespace()?, name)));
        account.is_some_and(|account| {
            note("uid").is_none_or(|uid| account.metadata.uid.as_ref() == Some(uid))
                && account
                    .secrets
                    .iter()
                    .flatten()
                    .any(|listed| listed.name == secret.metadata.name)
        })
    }

    fn is_mounted(&self, secret: &ObjectKey) -> bool {
        let pods = self.pods.in_namespace(&secret.namespace);
        pods.iter().any(|pod| names_secret("", &json!(pod.spec), &secret.name))
    }
}

/// Parses a date. Compat: only the form `2006-01-02` counts, so that no other text gets a token
/// deleted.
fn parse_day(text: &str) -> Option<Date> {
    text.parse().ok().filter(|day: &Date| day.year() >= 0 && day.to_string() == text)
}

fn day_of(time: Timestamp) -> Date {
    Offset::UTC.to_datetime(time).date()
}

/// Returns whether a part of a pod spec refers to the named Secret. Every field by which a pod
/// refers to a Secret has "secret" in its name.
fn names_secret(field: &str, value: &Value, name: &str) -> bool {
    let is_reference = || field.to_ascii_lowercase().contains("secret");
    match value {
        Value::Array(items) => items.iter().any(|item| names_secret(field, item, name)),
        Value::Object(_) if value["name"] == name && is_reference() => true,
        Value::Object(fields) => {
            fields.iter().any(|(field, value)| names_secret(field, value, name))
        }
        _ => value == name && is_reference(),
    }
}
