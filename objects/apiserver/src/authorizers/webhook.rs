//! Authorizes actions by sending a SubjectAccessReview to a webhook.
//!
//! Invariant: a call that fails never allows an action.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api_base::access::action::{Action, ActionDetails, ActionObject};
use api_base::access::authz::{RemoteAuthorizer, Verdict};
use api_base::selector::{FieldTerm, LabelSelector, Operator, Requirement};
use async_trait::async_trait;
use cel_rules::Shape;
use schema::Value;
use serde::Deserialize;
use serde_json::{Map, json};

use crate::configuration::{ConfigurationError, InvalidSetting};
use crate::expression::{ConfiguredExpression, user_shape};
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
    failure_policy: FailurePolicy,
    /// The webhook is called only if all of these conditions are true.
    conditions: Vec<ConfiguredExpression>,
}

/// The decision when a call fails, or a match condition cannot be evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(crate) enum FailurePolicy {
    /// The next authorizer decides.
    NoOpinion,
    Deny,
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
        let (failure_policy, conditions) = (FailurePolicy::NoOpinion, Vec::new());
        Ok(Self { name: name.to_owned(), options, reviews, failure_policy, conditions })
    }

    /// Sets the failure policy, and compiles the match conditions.
    pub(crate) fn with_policy<'a>(
        self,
        failure_policy: FailurePolicy,
        conditions: impl Iterator<Item = &'a str>,
    ) -> Result<Self, InvalidSetting> {
        let compile = |(index, text)| {
            let field = format!("matchConditions[{index}]");
            ConfiguredExpression::compile_condition(&field, text, ("request", spec_shape()))
        };
        let conditions = conditions.enumerate().map(compile).collect::<Result<_, _>>()?;
        Ok(Self { failure_policy, conditions, ..self })
    }

    /// Returns the decision if the match conditions exclude a review. A false condition takes
    /// precedence over errors in other conditions.
    fn exclude(&self, spec: &Map<String, Value>) -> Option<Verdict> {
        let (spec, mut failure) = (Value::Object(spec.clone()), None);
        for condition in &self.conditions {
            match condition.is_true(&spec) {
                Ok(true) => {}
                Ok(false) => return Some(Verdict::default()),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        failure.map(|error| self.apply_failure_policy(&error))
    }

    fn apply_failure_policy(&self, error: &dyn std::error::Error) -> Verdict {
        let is_denied = self.failure_policy == FailurePolicy::Deny;
        Verdict { is_denied, error: Some(error.to_string()), ..Verdict::default() }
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
            Err(error) => self.apply_failure_policy(&error),
        }
    }
}

#[async_trait]
#[outline::bodies]
impl RemoteAuthorizer for AccessWebhook {
    fn name(&self) -> &str {
        &self.name
    }

    async fn decide(&self, action: &Action<'_>, details: ActionDetails<'_>) -> Verdict {
        let spec = review_spec(action, details);
        match self.exclude(&spec) {
            Some(verdict) => verdict,
            None => self.review(spec).await,
        }
    }
}

/// Returns the type of the variable `request` in match conditions.
fn spec_shape() -> Arc<Shape> {
    let object = |name: &str, texts: &[&'static str], others: Vec<(&'static str, Arc<Shape>)>| {
        let texts = texts.iter().map(|field| (*field, Shape::string()));
        Shape::object(&format!("kubernetes.{name}"), texts.chain(others))
    };
    let selector = |name| {
        let values = vec![("values", Shape::list(Shape::string(), 0))];
        let requirement = object("SelectorRequirement", &["key", "operator"], values);
        object(name, &["rawSelector"], vec![("requirements", Shape::list(requirement, 0))])
    };
    let selectors = vec![
        ("fieldSelector", selector("FieldSelectorAttributes")),
        ("labelSelector", selector("LabelSelectorAttributes")),
    ];
    let texts = ["namespace", "verb", "group", "version", "resource", "subresource", "name"];
    let targets = [
        ("resourceAttributes", object("ResourceAttributes", &texts, selectors)),
        ("nonResourceAttributes", object("NonResourceAttributes", &["path", "verb"], Vec::new())),
    ];
    user_shape("kubernetes.SubjectAccessReviewSpec", "user", targets)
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
        Operator::Exists => "Exists",
        Operator::DoesNotExist => "DoesNotExist",
        Operator::GreaterThan | Operator::LessThan => return None,
    };
    Some(json!({"key": key, "operator": operator, "values": requirement.values()}))
}

/// Compat: kube-apiserver omits empty fields, and policies test for their absence.
fn remove_empty_fields(spec: &mut Map<String, Value>) {
    spec.retain(|name, value| {
        let items = match &mut *value {
            Value::Array(items) => items.as_mut_slice(),
            other => std::slice::from_mut(other),
        };
        for fields in items.iter_mut().filter_map(Value::as_object_mut) {
            if name != "extra" {
                remove_empty_fields(fields);
            }
        }
        let is_empty = *value == "" || *value == json!([]) || *value == json!({});
        !is_empty || name.ends_with("Attributes")
    });
}
