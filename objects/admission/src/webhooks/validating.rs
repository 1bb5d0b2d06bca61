//! Calls validating webhooks, which may deny a request. All matching webhooks are called
//! concurrently.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Instant;

use api_base::status::Status;
use futures::future::join_all;
use registry::ServedResource;
use schema::Value;

use super::KnownWebhooks;
use super::call::WebhookCaller;
use super::webhook::Webhook;
use crate::request::AdmissionRequest;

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
        let mut matching: Vec<(Arc<Webhook>, Arc<ServedResource>)> = Vec::new();
        let mut versioned: HashMap<String, [Value; 2]> = HashMap::new();
        for webhook in known.list(request.attributes, request.cluster).await? {
            let Some(resource) = request.version_for(&webhook.filter).await? else { continue };
            if let Entry::Vacant(version) = versioned.entry(resource.facts.api_version()) {
                version.insert(request.versioned_objects(&resource).await?);
            }
            let objects = &versioned[&resource.facts.api_version()];
            if self.check_conditions("validating", request, &webhook, &resource, objects)? {
                matching.push((webhook, resource));
            }
        }
        let calls = matching.iter().enumerate().map(async |(index, (webhook, resource))| {
            let [new, old] = &versioned[&resource.facts.api_version()];
            let start = Instant::now();
            let response = self.call(request, webhook, resource, [new, old], false).await;
            self.finish_call("validating", request, webhook, start, response.err(), || {
                if let Some(annotations) = &request.context().annotations {
                    let key = format!("{FAILED_OPEN}/round_0_index_{index}");
                    annotations.add(key, webhook.name.clone());
                }
            })
        });
        join_all(calls).await.into_iter().collect()
    }
}
