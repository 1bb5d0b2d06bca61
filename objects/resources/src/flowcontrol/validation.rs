//! Validation of FlowSchema rules, and of the mandatory objects that cannot be changed.

use std::collections::HashSet;

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::{checks, go_value};
use api_storage::cache::ByName;
use schema::Value;
use values::formats;

use super::defaults::{self, EXEMPT, MANDATORY};

const VERBS: [&str; 9] =
    ["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];
/// Each kind of subject, with the field that holds its details.
const SUBJECTS: [(&str, &str); 3] =
    [("Group", "group"), ("ServiceAccount", "serviceAccount"), ("User", "user")];

/// Rejects a mandatory object whose spec differs from the default.
pub(super) fn validate_mandatory(
    object: &At,
    defaults: &ByName<Value>,
    spec_type: &str,
    errors: &mut FieldErrors,
) {
    let name = object.text_of("metadata.name");
    let Some(default) = defaults.get(name).filter(|_| MANDATORY.contains(&name)) else { return };
    if defaults::spec_for(default, object.value) != object.value["spec"] {
        let free = default["spec"].get(EXEMPT).map_or("", |_| " except the 'spec.exempt' field");
        let message = format!("spec of '{name}'{free} must equal the fixed value");
        let spec = object.at("spec");
        spec.invalid_as(errors, go_value::format(spec.value, spec_type), message);
    }
}

/// Validates that each condition has a type of its own.
pub(super) fn validate_status(new: &At, _: &At, errors: &mut FieldErrors) {
    let mut seen = HashSet::new();
    for condition in new.at("status.conditions").items() {
        let kind = condition.at("type");
        if !seen.insert(kind.text()) {
            kind.duplicate_as(errors, kind.text());
        }
        checks::required(&kind, errors);
    }
}

/// Validates the subjects, resource rules and non-resource rules of one policy rule.
pub(super) fn validate_rule(rule: &At, errors: &mut FieldErrors) {
    rule.at("subjects").items().for_each(|it| validate_subject(&it, errors));
    rule.at("resourceRules").items().for_each(|it| validate_resources(&it, errors));
    rule.at("nonResourceRules").items().for_each(|it| validate_paths(&it, errors));
}

fn validate_subject(subject: &At, errors: &mut FieldErrors) {
    let own = subject.at("kind");
    if SUBJECTS.iter().all(|(kind, _)| *kind != own.text()) {
        return own.not_supported(errors, &SUBJECTS.map(|(kind, _)| kind));
    }
    for (kind, field) in SUBJECTS {
        let part = subject.at(field);
        let message =
            |is: &str, not: &str| format!("{field} is {is} when subject kind is {not}'{kind}'");
        match (kind == own.text(), part.is_set()) {
            (false, false) => {}
            (false, true) => part.forbidden(errors, message("forbidden", "not ")),
            (true, false) => part.required(errors, message("required", "")),
            (true, true) if kind == "ServiceAccount" => validate_account(&part, errors),
            (true, true) => _ = checks::required(&part.at("name"), errors),
        }
    }
}

fn validate_account(account: &At, errors: &mut FieldErrors) {
    let (name, namespace) = (account.at("name"), account.at("namespace"));
    if name.text() != "*" {
        checks::required_format(&name, errors, formats::dns_subdomain);
    }
    if namespace.is_empty() {
        namespace.required(errors, "must specify namespace for service account");
    }
    checks::optional_format(&namespace, errors, formats::dns_label);
}

/// Validates a list that holds either only `*` or specific names. Returns true if the list has no
/// `*`.
fn validate_names(
    list: &At,
    plural: &str,
    if_empty: Option<&str>,
    errors: &mut FieldErrors,
) -> bool {
    let has_star = list.items().any(|item| item.text() == "*");
    if let Some(message) = if_empty.filter(|_| list.is_empty()) {
        list.required(errors, message);
    } else if has_star && list.len() > 1 {
        list.invalid(errors, format!("if '*' is present, must not specify other {plural}"));
    }
    !has_star
}

fn validate_verbs(list: &At, errors: &mut FieldErrors) {
    if validate_names(list, "verbs", Some("verbs must contain at least one value"), errors)
        && list.items().any(|verb| !VERBS.contains(&verb.text()))
    {
        list.not_supported(errors, &VERBS);
    }
}

fn validate_resources(pattern: &At, errors: &mut FieldErrors) {
    validate_verbs(&pattern.at("verbs"), errors);
    for (field, one) in [("apiGroups", "api group"), ("resources", "resource")] {
        let if_empty = format!("resource rules must supply at least one {one}");
        validate_names(&pattern.at(field), &format!("{one}s"), Some(&if_empty), errors);
    }
    let if_empty = "resource rules that are not cluster scoped must supply at least one namespace";
    let if_empty = (!pattern.at("clusterScope").flag()).then_some(if_empty);
    let list = pattern.at("namespaces");
    if validate_names(&list, "namespaces", if_empty, errors) {
        for namespace in list.items() {
            for fault in formats::dns_label(namespace.text()) {
                let rule = "each member of this list must be '*' or a DNS-1123 label";
                namespace.invalid(errors, format!("{rule}; {fault}"));
            }
        }
    }
}

fn validate_paths(pattern: &At, errors: &mut FieldErrors) {
    validate_verbs(&pattern.at("verbs"), errors);
    let list = pattern.at("nonResourceURLs");
    let if_empty = Some("nonResourceURLs must contain at least one value");
    if !validate_names(&list, "non-resource URLs", if_empty, errors) {
        return;
    }
    for path in list.items() {
        let fault = match path.text() {
            "" => "must not be empty",
            text if !text.starts_with('/') => "must start with slash",
            text if text.contains(' ') => "must not contain white-space",
            text if text.contains("//") => "must not contain double slash",
            text if text.strip_suffix("/*").unwrap_or(text).contains('*') => {
                "wildcard can only do suffix matching"
            }
            _ => continue,
        };
        path.invalid(errors, fault);
    }
}
