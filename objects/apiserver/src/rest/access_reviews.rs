//! Evaluates access reviews with the same authorizers as real requests.
//!
//! Must not know: which resource a review was sent to.

use api_base::access::action::{ActedOn, Action, ActionDetails, ActionObject};
use api_base::access::authz::{Authorizers, Verdict};
use api_base::access::user::User;
use api_base::selector::{FieldSelector, FieldTerm, LabelSelector};
use api_base::status::{BadValue, FieldErrors, FieldPath, Status};
use api_base::validation::at::At;
use api_base::validation::checks;
use schema::Value;
use serde_json::json;

use super::recheck::REVOKED;
use super::state::ApiState;
use crate::authorizers::confirm_verdict;

const ONE_OF: &str = "exactly one of nonResourceAttributes or resourceAttributes must be specified";

/// The subject and scope of a review.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReviewSubject<'a> {
    /// The user who sent the review.
    Caller(&'a User),
    /// The user named in the review.
    Named,
    /// The user named in the review, restricted to this namespace.
    NamedIn(&'a str),
}

/// Evaluates whether the reviewed action is allowed, and returns the review's status. *Errors*: 422
/// for an invalid review.
pub(super) async fn evaluate(
    state: &ApiState,
    about: ReviewSubject<'_>,
    review: &Value,
) -> Result<Value, Status> {
    let spec = &review["spec"];
    reject_if_invalid(validate_review(about, review))?;
    let named = named_user(spec);
    let user = if let ReviewSubject::Caller(user) = about { user } else { &named };
    // Kubelets and extension servers verify a certificate themselves, and then send a review.
    if state.is_revoked(user) {
        return Ok(json!({"allowed": false, "denied": true, "reason": REVOKED}));
    }
    let on = &spec["resourceAttributes"];
    let (fields, fields_fault) = parse_fields(&on["fieldSelector"]);
    let (labels, labels_fault) = parse_labels(&on["labelSelector"]);
    let version = Some(text(on, "version")).filter(|it| !it.is_empty()).unwrap_or("*");
    let details = ActionDetails { version, labels: &labels.join(",") };
    let action = action(user, spec, &fields);
    let verdict = async { Ok(state.authorizers.decide(&action, details).await) };
    let Verdict { is_allowed, is_denied, reason, error } =
        confirm_verdict(&state.registry, &action, verdict).await?;
    let faults: Vec<String> = [error, fields_fault, labels_fault].into_iter().flatten().collect();
    let mut status = json!({"allowed": is_allowed});
    if is_denied {
        status["denied"] = true.into();
    }
    if !reason.is_empty() {
        status["reason"] = reason.into();
    }
    if !faults.is_empty() {
        status["evaluationError"] = faults.join("; ").into();
    }
    Ok(status)
}

/// Lists the actions that a user may perform in a namespace.
pub(super) fn rules(authorizers: &Authorizers, user: &User, namespace: &str) -> Value {
    let known = authorizers.rules(user, namespace);
    let (objects, pages): (Vec<_>, Vec<_>) =
        known.rules.iter().partition(|rule| !rule.resources.is_empty());
    let values = |rules: Vec<&api_base::access::rule::PolicyRule>| -> Vec<Value> {
        rules.into_iter().map(api_base::access::rule::PolicyRule::to_value).collect()
    };
    let mut status = json!({
        "resourceRules": values(objects),
        "nonResourceRules": values(pages),
        "incomplete": known.is_incomplete,
    });
    match &known.errors[..] {
        [] => {}
        [one] => status["evaluationError"] = one.as_str().into(),
        several => status["evaluationError"] = format!("[{}]", several.join(", ")).into(),
    }
    status
}

fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value[field].as_str().unwrap_or_default()
}

fn texts(value: &Value) -> Vec<String> {
    let texts = value.as_array().into_iter().flatten();
    texts.filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Returns the user that a review names. Unlike the caller, that user gets no implicit groups.
fn named_user(spec: &Value) -> User {
    let extra = spec["extra"].as_object().into_iter().flatten();
    User {
        name: text(spec, "user").to_owned(),
        uid: text(spec, "uid").to_owned(),
        groups: texts(&spec["groups"]),
        extra: extra.map(|(key, values)| (key.clone(), texts(values))).collect(),
    }
}

fn action<'a>(user: &'a User, spec: &'a Value, fields: &'a [FieldTerm]) -> Action<'a> {
    let on = &spec["resourceAttributes"];
    if on.is_null() {
        let page = &spec["nonResourceAttributes"];
        let object = ActionObject::Page(text(page, "path"));
        return Action { user, verb: text(page, "verb"), object };
    }
    let objects = ActedOn {
        group: text(on, "group"),
        resource: text(on, "resource"),
        subresource: text(on, "subresource"),
        namespace: text(on, "namespace"),
        name: text(on, "name"),
        fields,
    };
    Action::on(user, text(on, "verb"), objects)
}

/// Returns the terms of a review's field selector, and a message if a part of it was ignored.
fn parse_fields(selector: &Value) -> (Vec<FieldTerm>, Option<String>) {
    let raw = FieldSelector::terms_of(text(selector, "rawSelector")).ok();
    collect_terms("fieldSelector", selector, raw, |requirement| {
        let operator = text(requirement, "operator");
        let [value] = <[String; 1]>::try_from(texts(&requirement["values"])).ok()?;
        let field = text(requirement, "key").to_owned();
        let term = FieldTerm { field, equal: operator == "In", value };
        matches!(operator, "In" | "NotIn").then_some(term)
    })
}

/// Returns the terms of a review's label selector, and a message if a part of it was ignored.
fn parse_labels(selector: &Value) -> (Vec<String>, Option<String>) {
    let raw = match text(selector, "rawSelector") {
        "" => Some(Vec::new()),
        raw => LabelSelector::parse(raw).ok().map(|_| vec![raw.to_owned()]),
    };
    collect_terms("labelSelector", selector, raw, |requirement| {
        let term = LabelSelector::from_object(&json!({"matchExpressions": [requirement]}));
        term.ok().map(|term| term.to_string())
    })
}

/// Adds a selector's requirements to the terms of its `rawSelector`. Ignoring a term that does not
/// parse is safe, because the review is then about more objects than the request.
fn collect_terms<T>(
    name: &str,
    selector: &Value,
    raw: Option<Vec<T>>,
    parse: impl Fn(&Value) -> Option<T>,
) -> (Vec<T>, Option<String>) {
    let parsed: Vec<_> =
        selector["requirements"].as_array().into_iter().flatten().map(parse).collect();
    let has_fault = raw.is_none() || parsed.iter().any(Option::is_none);
    let terms: Vec<T> = raw.into_iter().flatten().chain(parsed.into_iter().flatten()).collect();
    let effect = if terms.is_empty() { "ignored" } else { "partially ignored" };
    (
        terms,
        has_fault.then(|| format!("spec.resourceAttributes.{name} {effect} due to parse error")),
    )
}

fn validate_review(about: ReviewSubject<'_>, review: &Value) -> FieldErrors {
    let mut errors = FieldErrors::new();
    let (path, spec) = (FieldPath::new("spec"), &review["spec"]);
    let (objects, page) = (&spec["resourceAttributes"], &spec["nonResourceAttributes"]);
    if objects.is_null() == page.is_null() {
        // Compat: the error shows the Go field names.
        let bad_value = match page {
            Value::Null => "null".to_owned(),
            page => json!({"Path": text(page, "path"), "Verb": text(page, "verb")}).to_string(),
        };
        errors.invalid(&path, BadValue::Raw(bad_value), ONE_OF);
    }
    if !matches!(about, ReviewSubject::Caller(_)) {
        let named = named_user(spec);
        if named.name.is_empty() && named.groups.is_empty() {
            let message = "at least one of user or group must be specified";
            errors.invalid(&path.child("user"), "", message);
        }
    }
    validate_selectors(&At::root(review).at("spec.resourceAttributes"), &mut errors);
    if let ReviewSubject::NamedIn(namespace) = about {
        let message = "must match metadata.namespace";
        if !objects.is_null() && text(objects, "namespace") != namespace {
            let path = path.child("resourceAttributes").child("namespace");
            errors.invalid(&path, text(objects, "namespace"), message);
        }
        if !page.is_null() {
            let bad_value = json!({"Path": text(page, "path"), "Verb": text(page, "verb")});
            let path = path.child("nonResourceAttributes");
            let bad_value = BadValue::Raw(bad_value.to_string());
            errors.invalid(&path, bad_value, "disallowed on this kind of request");
        }
    }
    errors
}

/// Validates the selectors of a review. Compat: a newer client may send an unknown operator.
fn validate_selectors(on: &At, errors: &mut FieldErrors) {
    validate_selector_form(&on.at("fieldSelector"), errors);
    for requirement in on.at("fieldSelector.requirements").items() {
        if requirement.text_of("key").is_empty() {
            requirement.at("key").required(errors, "must be specified");
        }
        checks::requirement_values(&requirement, errors);
    }
    validate_selector_form(&on.at("labelSelector"), errors);
    for requirement in on.at("labelSelector.requirements").items() {
        checks::requirement_values(&requirement, errors);
        checks::requirement_labels(&requirement, errors);
    }
}

fn validate_selector_form(selector: &At, errors: &mut FieldErrors) {
    let (raw, requirements) = (selector.at("rawSelector"), selector.at("requirements"));
    if !raw.is_empty() && !requirements.is_empty() {
        raw.invalid(errors, "may not specified at the same time as requirements");
    }
    if selector.is_set() && raw.is_empty() && requirements.is_empty() {
        let path = selector.path();
        let message = format!("when {path} is specified, requirements or rawSelector is required");
        requirements.required(errors, message);
    }
}

/// Converts field errors to a 422 response. Compat: the error names no kind.
fn reject_if_invalid(errors: FieldErrors) -> Result<(), Status> {
    if errors.is_empty() {
        return Ok(());
    }
    Err(Status::invalid("authorization.k8s.io", "", "", errors))
}
