//! Validation of the pod templates of long-running workloads, and of the selectors that must match
//! those templates.

use api_base::status::{BadValue, FieldErrors};
use api_base::validation::at::At;
use api_base::validation::checks;
use schema::Value;
use values::selector::LabelSelector;

use crate::core::pod;

const NO_DEADLINE: &str = "activeDeadlineSeconds in ReplicaSet is not Supported";

/// Validates the selector and the pod template of a long-running workload. The selector must match
/// the template's labels.
pub(crate) fn validate_selector_and_template(spec: &At, kind: &str, errors: &mut FieldErrors) {
    let selector = spec.at("selector");
    if selector.is_set() {
        checks::label_selector(&selector, errors);
        if selector.at("matchLabels").len() + selector.at("matchExpressions").len() == 0 {
            let message = format!("empty selector is invalid for {kind}");
            selector.invalid(errors, message);
        }
    } else {
        selector.required(errors, "");
    }
    match LabelSelector::from_object(selector.value) {
        Ok(parsed) => validate_selected_template(&spec.at("template"), &parsed, errors),
        Err(_) => selector.invalid_as(
            errors,
            checks::format_selector(&selector),
            "invalid label selector",
        ),
    }
}

/// Validates a pod template: its pods must always restart, and its labels must match the selector.
fn validate_selected_template(template: &At, selector: &LabelSelector, errors: &mut FieldErrors) {
    let labels = template.at("metadata").at("labels").value;
    // Compat: an absent selector selects nothing.
    if !selector.matches(labels) {
        template
            .at("metadata")
            .at("labels")
            .invalid(errors, "`selector` does not match template `labels`");
    }
    pod::validate_template(template, errors);
    validate_restart_always(template, errors);
    if template.has("spec.activeDeadlineSeconds") {
        template.at("spec.activeDeadlineSeconds").forbidden(errors, NO_DEADLINE);
    }
}

/// Formats an unknown update strategy for an error message. Compat: the output uses Go's field
/// names. `fields` lists the fields of `rollingUpdate`, each with the value that Go prints if the
/// field is absent.
pub(crate) fn format_strategy(strategy: &At, fields: [(&'static str, &str); 2]) -> BadValue {
    let kind = Value::from(strategy.text_of("type"));
    let rolling = strategy.at("rollingUpdate");
    let field = |(name, absent): (&'static str, &str)| {
        let (first, rest) = name.split_at(1);
        let value = rolling.at(name).value;
        let formatted = if value.is_null() { absent.to_owned() } else { value.to_string() };
        format!("\"{}{rest}\":{formatted}", first.to_uppercase())
    };
    let rolling = match rolling.is_set() {
        true => format!("{{{}}}", fields.map(field).join(",")),
        false => "null".to_owned(),
    };
    BadValue::Raw(format!("{{\"Type\":{kind},\"RollingUpdate\":{rolling}}}"))
}

pub(crate) fn validate_restart_always(template: &At, errors: &mut FieldErrors) {
    checks::one_of(&template.at("spec.restartPolicy"), errors, &["Always"]);
}
