//! Calls validating webhooks, which may deny a request. All matching webhooks are called
//! concurrently.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Instant;

use futures::future::join_all;
use schema::Value;

use super::KnownWebhooks;
use super::call::WebhookCaller;
use super::webhook::Webhook;
use crate::registry::ServedResource;
use crate::resources::admission_request::AdmissionRequest;
use crate::status::Status;

const FAILED_OPEN: &str = "failed-open.validating.webhook.admission.k8s.io";

impl WebhookCaller {
    /// Calls every validating webhook that matches the request.
    ///
    /// *Errors*: the first rejection, in the order of the webhook configurations.
    pub(super) async fn validate(
        &self,
        known: &KnownWebhooks,
        request: &AdmissionRequest<'_>,
    ) -> Result<(), Status> {
        let mut asked: Vec<(Arc<Webhook>, Arc<ServedResource>)> = Vec::new();
        let mut shown: HashMap<String, [Value; 2]> = HashMap::new();
        for webhook in known.all(request.registry).await? {
            let Some(row) = request.version_for(&webhook.filter).await? else { continue };
            if let Entry::Vacant(version) = shown.entry(row.facts.api_version()) {
                version.insert(request.shown(&row).await?);
            }
            let objects = &shown[&row.facts.api_version()];
            if self.check_conditions("validate", request, &webhook, &row, objects)? {
                asked.push((webhook, row));
            }
        }
        let calls = asked.iter().enumerate().map(async |(at, (webhook, row))| {
            let [new, old] = &shown[&row.facts.api_version()];
            let began = Instant::now();
            let answer = self.ask(request, webhook, row, [new, old], false).await;
            self.settle("validating", request, webhook, began, answer.err(), || {
                if let Some(annotations) = &request.context().annotations {
                    let key = format!("{FAILED_OPEN}/round_0_index_{at}");
                    annotations.add(key, webhook.name.clone());
                }
            })
        });
        join_all(calls).await.into_iter().collect()
    }
}
