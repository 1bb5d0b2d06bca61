//! Evaluates access reviews with the same authorizers as real requests.
//!
//! Must not know: which resource a review was sent to.

use api_base::access::action::{ActedOn, Action, ActionDetails, ActionObject};
use api_base::access::authz::{Authorizers, Verdict};
use api_base::access::user::User;
use api_base::selector::{FieldSelector, FieldTerm, LabelSelector};
use api_base::status::{BadValue, FieldErrors, FieldPath, Status};
use schema::Value;
use serde_json::json;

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
    authorizers: &Authorizers,
    about: ReviewSubject<'_>,
    review: &Value,
) -> Result<Value, Status> {
    let spec = &review["spec"];
    reject_if_invalid(validate_review(about, review))?;
    let named = named_user(spec);
    let user = if let ReviewSubject::Caller(user) = about { user } else { &named };
    let on = &spec["resourceAttributes"];
    let (fields, mut faults) = parse_selectors(on);
    let version = Some(text(on, "version")).filter(|it| !it.is_empty()).unwrap_or("*");
    let details = ActionDetails { version, labels: &label_selector(&on["labelSelector"]) };
    let Verdict { is_allowed, is_denied, reason, error } =
        authorizers.decide(&action(user, spec, &fields), details).await;
    faults.extend(error.as_deref());
    let mut status = json!({"allowed": is_allowed});
    if is_denied {
        status["denied"] = true.into();
    }
    if !reason.is_empty() {
        status["reason"] = reason.into();
    }
    if !faults.is_empty() {
        faults.sort_unstable();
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

/// Returns the field selector terms of a review, and a message for each selector that cannot be
/// parsed.
fn parse_selectors(on: &Value) -> (Vec<FieldTerm>, Vec<&'static str>) {
    let mut faults = Vec::new();
    let selector = &on["fieldSelector"];
    let mut fields = match FieldSelector::terms_of(text(selector, "rawSelector")) {
        Ok(terms) => terms,
        Err(_) => {
            faults.push("spec.resourceAttributes.fieldSelector ignored due to parse error");
            Vec::new()
        }
    };
    for requirement in selector["requirements"].as_array().into_iter().flatten() {
        let equal = text(requirement, "operator") == "In";
        if let [value] = &texts(&requirement["values"])[..] {
            let field = text(requirement, "key").to_owned();
            fields.push(FieldTerm { field, equal, value: value.clone() });
        }
    }
    if LabelSelector::parse(text(&on["labelSelector"], "rawSelector")).is_err() {
        faults.push("spec.resourceAttributes.labelSelector ignored due to parse error");
    }
    (fields, faults)
}

/// Returns the text of a review's label selector. Invalid requirements select everything.
fn label_selector(selector: &Value) -> String {
    match text(selector, "rawSelector") {
        "" => LabelSelector::from_object(&json!({"matchExpressions": selector["requirements"]}))
            .map(|selector| selector.to_string())
            .unwrap_or_default(),
        raw => raw.to_owned(),
    }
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
    for selector in ["fieldSelector", "labelSelector"] {
        validate_selector(&objects[selector], &path, selector, &mut errors);
    }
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

fn validate_selector(selector: &Value, spec: &FieldPath, name: &str, errors: &mut FieldErrors) {
    if selector.is_null() {
        return;
    }
    let path = spec.child("resourceAttributes").child(name);
    let raw = text(selector, "rawSelector");
    let has_terms = selector["requirements"].as_array().is_some_and(|list| !list.is_empty());
    if !raw.is_empty() && has_terms {
        let message = "may not specified at the same time as requirements";
        errors.invalid(&path.child("rawSelector"), raw, message);
    }
    if raw.is_empty() && !has_terms {
        let message = format!(
            "when spec.resourceAttributes.{name} is specified, requirements or rawSelector is \
             required"
        );
        errors.required(&path.child("requirements"), message);
    }
}

/// Converts field errors to a 422 response. Compat: the error names no kind.
fn reject_if_invalid(errors: FieldErrors) -> Result<(), Status> {
    if errors.is_empty() {
        return Ok(());
    }
    Err(Status::invalid("authorization.k8s.io", "", "", errors))
}
