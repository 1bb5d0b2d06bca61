//! Defaulting and validation of the webhooks in mutating and validating webhook configurations.

use std::collections::HashSet;

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{count, items};
use api_base::validation::at::At;
use api_base::validation::edit::{each, fill, with};
use api_base::validation::{checks, url};
use schema::Value;
use serde_json::json;
use values::formats;

use super::expressions::validate_match_conditions;
use super::matching;

pub(super) fn default_webhook(webhook: &mut Value) {
    fill(webhook, "failurePolicy", "Fail");
    fill(webhook, "matchPolicy", "Equivalent");
    fill(webhook, "namespaceSelector", json!({}));
    fill(webhook, "objectSelector", json!({}));
    fill(webhook, "timeoutSeconds", 10);
    each(webhook, "rules", |rule| fill(rule, "scope", "*"));
    with(webhook, "clientConfig.service", |service| fill(service, "port", 443));
}

/// The groups and resources of the reviews, for which no webhook is called.
const EXCLUDED: [(&str, &str); 6] = [
    ("authentication.k8s.io", "selfsubjectreviews"),
    ("authentication.k8s.io", "tokenreviews"),
    ("authorization.k8s.io", "localsubjectaccessreviews"),
    ("authorization.k8s.io", "selfsubjectaccessreviews"),
    ("authorization.k8s.io", "selfsubjectrulesreviews"),
    ("authorization.k8s.io", "subjectaccessreviews"),
];

pub(super) fn warnings(new: &Value, old: Option<&Value>) -> Vec<String> {
    const MESSAGE: &str = "is excluded from admission webhooks; this rule will have no effect";
    let mut warnings = super::warn_reserved_name(new, old);
    for webhook in At::root(new).at("webhooks").items() {
        for rule in webhook.at("rules").items() {
            let has = |list, name: &str| rule.at(list).items().any(|item| item.text() == name);
            if has("apiGroups", "*") || has("resources", "*") {
                continue;
            }
            for (group, resource) in EXCLUDED {
                if has("apiGroups", group) && has("resources", resource) {
                    warnings.push(format!("{}: {resource}.{group} {MESSAGE}", rule.path()));
                }
            }
        }
    }
    warnings
}

pub(super) fn validate_webhooks(object: &At, old: Option<&At>, errors: &mut FieldErrors) {
    fn conditions(object: &Value) -> impl Iterator<Item = &Value> {
        items(object, "webhooks").iter().map(|webhook| &webhook["matchConditions"])
    }
    let keeps_conditions =
        old.is_some_and(|old| conditions(old.value).eq(conditions(object.value)));
    let list = object.at("webhooks");
    for webhook in list.items() {
        validate_qualified_name(&webhook.at("name"), errors);
        for rule in webhook.at("rules").items() {
            matching::validate_rule(&rule, errors);
        }
        if !keeps_conditions {
            validate_match_conditions(&webhook.at("matchConditions"), false, errors);
        }
        checks::one_of_if_set(&webhook.at("failurePolicy"), errors, &["Fail", "Ignore"]);
        checks::one_of_if_set(&webhook.at("matchPolicy"), errors, &["Equivalent", "Exact"]);
        let effects = webhook.at("sideEffects");
        if effects.is_set() {
            checks::one_of(&effects, errors, &["None", "NoneOnDryRun"]);
        } else {
            effects.required(errors, "must specify one of None, NoneOnDryRun");
        }
        let seconds = webhook.at("timeoutSeconds");
        if seconds.is_set() && !(1..=30).contains(&seconds.int()) {
            let message = "the timeout value must be between 1 and 30 seconds";
            seconds.invalid(errors, message);
        }
        checks::label_selector(&webhook.at("namespaceSelector"), errors);
        checks::label_selector(&webhook.at("objectSelector"), errors);
        if webhook.of_any_type().has("reinvocationPolicy") {
            checks::one_of(&webhook.at("reinvocationPolicy"), errors, &["IfNeeded", "Never"]);
        }
        validate_client_config(&webhook.at("clientConfig"), errors);
        validate_review_versions(&webhook.at("admissionReviewVersions"), errors);
    }
    checks::unique(list.items().map(|it| it.text_of("name")), errors, |index, errors, name| {
        list.index(index).at("name").duplicate_as(errors, name);
    });
}

/// Validates the list of review API versions that a webhook accepts.
pub(crate) fn validate_review_versions(versions: &At, errors: &mut FieldErrors) {
    if versions.is_empty() {
        return versions.required(errors, "must specify one of v1, v1beta1");
    }
    let mut seen = HashSet::new();
    for version in versions.items() {
        if !seen.insert(version.text()) {
            version.invalid(errors, "duplicate version");
            continue;
        }
        checks::format(&version, errors, formats::dns_1035_label);
    }
    if !versions.items().any(|it| matches!(it.text(), "v1" | "v1beta1")) {
        versions.invalid(errors, "must include at least one of v1, v1beta1");
    }
}

fn validate_qualified_name(name: &At, errors: &mut FieldErrors) {
    if !checks::required(name, errors) {
        return;
    }
    let faults = formats::dns_subdomain(name.text());
    if !faults.is_empty() {
        name.invalid(errors, faults.join(","));
    } else if name.text().split('.').count() < 3 {
        name.invalid(errors, "should be a domain with at least three segments separated by dots");
    }
}

/// Validates the URL of a webhook outside the cluster, which must have the form
/// `https://HOST[/PATH]`.
fn validate_url(at: &At, errors: &mut FieldErrors) {
    const FORM: &str = "desired format: https://host[/path]";
    if let Some(fault) = url::fault(at.text()) {
        return at.required(errors, format!("url must be a valid URL: {fault}; {FORM}"));
    }
    let (text, fragment) = at.text().split_once('#').unwrap_or((at.text(), ""));
    let (text, query) = text.split_once('?').unwrap_or((text, ""));
    let (scheme, rest) = text.split_once(':').unwrap_or(("", text));
    let authority = rest.strip_prefix("//").unwrap_or("").split('/').next().unwrap_or("");
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    if !scheme.eq_ignore_ascii_case("https") {
        let message = format!("'https' is the only allowed URL scheme; {FORM}");
        at.invalid_as(errors, scheme, message);
    }
    if host.is_empty() {
        at.invalid_as(errors, "", format!("host must be specified; {FORM}"));
    }
    for (part, message) in [
        (user, "user information is not permitted in the URL"),
        (fragment, "fragments are not permitted in the URL"),
        (query, "query parameters are not permitted in the URL"),
    ] {
        if !part.is_empty() {
            at.invalid_as(errors, part, message);
        }
    }
}

/// Validates the URL path of a webhook's service reference.
fn validate_service_path(path: &At, errors: &mut FieldErrors) {
    let text = path.text();
    if matches!(text, "" | "/") {
        return;
    }
    if !text.starts_with('/') {
        path.invalid(errors, "must start with a '/'");
    }
    // Compat: the first character is skipped even if it is not a slash.
    let mut chars = text.chars();
    chars.next();
    let parts = chars.as_str();
    for (index, part) in parts.strip_suffix('/').unwrap_or(parts).split('/').enumerate() {
        if part.is_empty() {
            path.invalid(errors, format!("segment[{index}] may not be empty"));
            continue;
        }
        for fault in formats::dns_subdomain(part) {
            path.invalid(errors, format!("segment[{index}]: {fault}"));
        }
    }
}

pub(crate) fn validate_client_config(config: &At, errors: &mut FieldErrors) {
    let (url, service) = (config.at("url"), config.at("service"));
    if url.is_set() == service.is_set() {
        return config.required(errors, "exactly one of url or service is required");
    }
    if url.is_set() {
        validate_url(&url, errors);
    }
    if service.is_set() {
        // Compat: a missing name is reported as a missing namespace, and vice versa.
        for (field, reported) in [("name", "namespace"), ("namespace", "name")] {
            if service.at(field).is_empty() {
                service.at(reported).required(errors, "");
            }
        }
        validate_service_path(&service.at("path"), errors);
        let port = service.at("port");
        if !(1..=65_535).contains(&port.int()) {
            port.invalid(errors, "port is not valid: must be between 1 and 65535, inclusive");
        }
    }
}

pub(super) const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::integer("Webhooks", "The number of webhooks in the configuration.", |object, _| {
        json!(count(object, "webhooks"))
    }),
    AGE,
]);
