//! Authorizes actions by sending a SubjectAccessReview to a webhook.
//!
//! Invariant: a call that fails never allows an action.

use std::path::PathBuf;
use std::time::Duration;

use api_base::access::action::{Action, ActionDetails, ActionObject};
use api_base::access::authz::{RemoteAuthorizer, Verdict};
use api_base::selector::{FieldTerm, LabelSelector, Operator, Requirement};
use async_trait::async_trait;
use schema::Value;
use serde::Deserialize;
use serde_json::{Map, json};

use crate::configuration::ConfigurationError;
use crate::webhook::{ReviewClient, ReviewVersion, WebhookClient};

/// The options of a webhook that authorizes actions.
#[derive(Debug, Clone)]
pub struct AccessWebhookOptions {
    /// The kubeconfig file that describes the webhook.
    pub kubeconfig: PathBuf,
    /// The version of the SubjectAccessReviews.
    pub version: ReviewVersion,
    /// The timeout of one attempt.
    pub timeout: Duration,
    /// How long a result that allows an action is cached. Zero disables the cache.
    pub authorized_ttl: Duration,
    /// How long any other result is cached. Zero disables the cache.
    pub unauthorized_ttl: Duration,
}

impl AccessWebhookOptions {
    /// Returns kube-apiserver's default options for the webhook that a kubeconfig describes.
    pub fn new(kubeconfig: PathBuf) -> Self {
        Self {
            kubeconfig,
            version: ReviewVersion::default(),
            timeout: WebhookClient::TIMEOUT_MAX,
            authorized_ttl: Duration::from_secs(300),
            unauthorized_ttl: Duration::from_secs(30),
        }
    }
}

/// The authorizer that consults a webhook.
#[derive(Debug)]
pub(crate) struct AccessWebhook {
    name: String,
    options: AccessWebhookOptions,
    reviews: ReviewClient<AccessReviewStatus>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct AccessReviewStatus {
    allowed: bool,
    denied: bool,
    reason: String,
}

impl AccessWebhook {
    pub(crate) fn open(
        name: &str,
        options: AccessWebhookOptions,
    ) -> Result<Self, ConfigurationError> {
        let client = WebhookClient::open(&options.kubeconfig, options.timeout)?;
        let kind = "SubjectAccessReview";
        let reviews = ReviewClient::new(client, "authorization.k8s.io", options.version, kind);
        Ok(Self { name: name.to_owned(), options, reviews })
    }

    async fn review(&self, mut spec: Map<String, Value>) -> Verdict {
        remove_empty_fields(&mut spec);
        // Compat: only the name of this field differs between the versions.
        if self.options.version == ReviewVersion::V1beta1
            && let Some(groups) = spec.remove("groups")
        {
            spec.insert("group".to_owned(), groups);
        }
        let AccessWebhookOptions { authorized_ttl, unauthorized_ttl, .. } = self.options;
        let ttl =
            |it: &AccessReviewStatus| if it.allowed { authorized_ttl } else { unauthorized_ttl };
        match self.reviews.review(spec.into(), ttl).await {
            Ok(status) => Verdict {
                is_allowed: status.allowed && !status.denied,
                is_denied: status.denied,
                reason: status.reason.clone(),
                error: (status.allowed && status.denied)
                    .then(|| "the webhook both allowed and denied the request".to_owned()),
            },
            Err(error) => Verdict { error: Some(error.to_string()), ..Verdict::default() },
        }
    }
}

#[async_trait]
impl RemoteAuthorizer for AccessWebhook {
    fn name(&self) -> &str {
        &self.name
    }

    async fn decide(&self, action: &Action<'_>, details: ActionDetails<'_>) -> Verdict {
        self.review(review_spec(action, details)).await
    }
}

/// Returns the `spec` of a SubjectAccessReview in the version `v1`, including its empty fields.
fn review_spec(action: &Action<'_>, details: ActionDetails<'_>) -> Map<String, Value> {
    let (user, verb) = (action.user, action.verb);
    let target = match action.object {
        ActionObject::Page(path) => ("nonResourceAttributes", json!({"path": path, "verb": verb})),
        ActionObject::Resource(on) => {
            let mut attributes = json!({
                "namespace": on.namespace, "verb": verb, "group": on.group,
                "version": details.version, "resource": on.resource,
                "subresource": on.subresource, "name": on.name,
            });
            // A selector that is left out only widens the action.
            let labels = LabelSelector::parse(details.labels).unwrap_or_default();
            let labels = labels.requirements().iter().filter_map(label_requirement).collect();
            let fields: Vec<Value> = on.fields.iter().map(field_requirement).collect();
            for (name, requirements) in [("fieldSelector", fields), ("labelSelector", labels)] {
                if !requirements.is_empty() {
                    attributes[name] = json!({"requirements": requirements});
                }
            }
            ("resourceAttributes", attributes)
        }
    };
    let fields = [
        target,
        ("user", json!(user.name)),
        ("groups", json!(user.groups)),
        ("extra", Value::Object(user.extra.iter().map(|(k, v)| (k.clone(), json!(v))).collect())),
        ("uid", json!(user.uid)),
    ];
    fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

fn field_requirement(term: &FieldTerm) -> Value {
    let operator = if term.equal { "In" } else { "NotIn" };
    json!({"key": term.field, "operator": operator, "values": [term.value]})
}

fn label_requirement(requirement: &Requirement) -> Option<Value> {
    let key = requirement.key();
    let operator = match requirement.operator() {
        Operator::In | Operator::Equals | Operator::DoubleEquals => "In",
        Operator::NotIn | Operator::NotEquals => "NotIn",
        Operator::Exists => return Some(json!({"key": key, "operator": "Exists"})),
        Operator::DoesNotExist => return Some(json!({"key": key, "operator": "DoesNotExist"})),
        Operator::GreaterThan | Operator::LessThan => return None,
    };
    Some(json!({"key": key, "operator": operator, "values": requirement.values()}))
}

/// Compat: kube-apiserver omits empty fields, and policies test for their absence.
fn remove_empty_fields(spec: &mut Map<String, Value>) {
    spec.retain(|_, value| *value != "" && *value != json!([]) && *value != json!({}));
    for name in ["resourceAttributes", "nonResourceAttributes"] {
        if let Some(Value::Object(attributes)) = spec.get_mut(name) {
            attributes.retain(|_, value| *value != "");
        }
    }
}
