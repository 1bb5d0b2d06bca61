//! Validation of the references to the parameter objects that configure admission policies.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use values::formats;

/// Validates a policy's `paramKind`.
pub(super) fn validate_param_kind(at: &At, errors: &mut FieldErrors) {
    let api_version = at.at("apiVersion");
    match api_version.text().split('/').collect::<Vec<_>>()[..] {
        [""] => api_version.required(errors, ""),
        ["", ""] => api_version.invalid(errors, "version must be specified"),
        [version] => self::validate_version(&api_version, version, errors),
        [group, version] => {
            let faults = formats::dns_subdomain(group);
            if !group.is_empty() && !faults.is_empty() {
                api_version.invalid_as(errors, group, faults.join(","));
            }
            self::validate_version(&api_version, version, errors);
        }
        _ => {
            let text = api_version.text();
            api_version.invalid(errors, format!("unexpected GroupVersion string: {text}"));
        }
    }
    let kind = at.at("kind");
    if checks::required(&kind, errors) {
        let faults = formats::dns_1035_label(&kind.text().to_lowercase());
        if !faults.is_empty() {
            let faults = faults.join(",");
            let message = format!("may have mixed case, but should otherwise match: {faults}");
            kind.invalid(errors, message);
        }
    }
}

fn validate_version(at: &At, version: &str, errors: &mut FieldErrors) {
    if version.is_empty() {
        return at.invalid(errors, "version must be specified");
    }
    let faults = formats::dns_1035_label(version);
    if !faults.is_empty() {
        at.invalid_as(errors, version, faults.join(","));
    }
}

/// Validates a binding's `paramRef`.
pub(super) fn validate_param_ref(at: &At, errors: &mut FieldErrors) {
    if !at.is_set() {
        return;
    }
    let (name, selector) = (at.at("name"), at.at("selector"));
    checks::optional_format(&name, errors, formats::path_segment);
    if selector.is_set() {
        checks::label_selector(&selector, errors);
    }
    match (name.is_empty(), selector.is_set()) {
        (false, true) => {
            name.forbidden(errors, "name and selector are mutually exclusive");
            selector.forbidden(errors, "name and selector are mutually exclusive");
        }
        (true, false) => at.required(errors, "one of name or selector must be specified"),
        _ => {}
    }
    checks::required_one_of(&at.at("parameterNotFoundAction"), errors, &["Deny", "Allow"]);
}
