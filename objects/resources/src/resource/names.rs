//! Validation of the names of drivers, pools, attributes and shares.
//!
//! Compat: kube-apiserver has handwritten rules for some fields, and declared formats for others.
//! The two differ in their messages, so some names have two functions here.

use api_base::status::{BadValue, FieldError, FieldErrorKind, FieldErrors};
use api_base::validation::at::At;
use api_base::validation::checks;
use schema::Value;
use values::formats::{self, Faults};

use crate::core::volumes::validate_driver_name;

/// The maximum lengths of names. *Units*: bytes. *Source*: the limits of the Kubernetes API.
const DOMAIN_MAX: usize = 63;
const ID_MAX: usize = 32;
const POOL_MAX: usize = 253;

/// Validates the name of a driver in a configuration or an allocation.
pub(super) fn validate_declared_driver(at: &At, errors: &mut FieldErrors) {
    checks::required_format(at, errors, |name| {
        let faults = formats::any_case_subdomain(name).into_iter();
        faults.map(|fault| fault.replace("253 characters", "253 bytes").into()).collect()
    });
    if at.text().chars().count() > DOMAIN_MAX {
        let detail = format!("may not be more than {DOMAIN_MAX} characters");
        let (kind, value) = (FieldErrorKind::TooLong, BadValue::Omitted);
        errors.push(FieldError { path: at.path(), kind, value, detail });
    } else {
        check_max_bytes(at, DOMAIN_MAX, errors);
    }
}

/// Validates the name of a device pool: DNS subdomains separated by slashes.
pub(super) fn validate_pool(at: &At, errors: &mut FieldErrors) {
    if !checks::required(at, errors) {
        return;
    }
    check_max_bytes(at, POOL_MAX, errors);
    for part in at.text().split('/') {
        report_faults(at, part, "", formats::dns_subdomain(part), errors);
    }
}

/// Validates the name of the pool in an allocation.
pub(super) fn validate_declared_pool(at: &At, errors: &mut FieldErrors) {
    if !checks::required(at, errors) {
        return;
    }
    check_max_bytes(at, POOL_MAX, errors);
    for (index, part) in at.text().split('/').enumerate() {
        let prefix = format!("segment {index}: ");
        if part.is_empty() {
            at.invalid(errors, format!("{prefix}must not be empty"));
        } else {
            report_faults(at, part, &prefix, formats::long_name(part), errors);
        }
    }
}

/// Validates a key of the attributes or capacities of a device: `name` or `domain/name`.
pub(super) fn validate_attribute_key(map: &At, key: &str, errors: &mut FieldErrors) {
    validate_qualified(map, key, "the ", errors, |domain, errors| match domain {
        "" => map.invalid_as(errors, "", "the domain must not be empty"),
        _ => validate_driver_name(&map.with(&Value::from(domain)), errors),
    });
}

/// Validates a reference to an attribute, which must have a domain.
pub(super) fn validate_attribute_reference(at: &At, errors: &mut FieldErrors) {
    validate_qualified(at, at.text(), "", errors, |domain, errors| {
        if domain.is_empty() {
            return at.invalid_as(errors, "", "prefix must not be empty");
        }
        if domain.len() > DOMAIN_MAX {
            at.too_long(errors, DOMAIN_MAX);
        }
        report_faults(at, domain, "prefix: ", formats::long_name(domain), errors);
    });
    if !at.text().contains('/') {
        let message = "a fully qualified name must be a domain and a name separated by a slash";
        at.invalid(errors, message);
    }
}

fn validate_qualified(
    at: &At,
    name: &str,
    article: &str,
    errors: &mut FieldErrors,
    validate_domain: impl Fn(&str, &mut FieldErrors),
) {
    let id = match name.split_once('/') {
        None => name,
        // Compat: a name with several slashes is not checked at all.
        Some((_, id)) if id.contains('/') => return,
        Some((domain, id)) => {
            validate_domain(domain, errors);
            if id.is_empty() {
                return at.invalid_as(errors, "", format!("{article}name must not be empty"));
            }
            id
        }
    };
    if id.len() > ID_MAX {
        at.too_long(errors, ID_MAX);
    }
    report_faults(at, id, "", formats::c_identifier(id), errors);
}

/// Validates the ID of a share of a device, if it is set.
pub(super) fn validate_share_id(at: &At, errors: &mut FieldErrors) {
    let is_hex = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let lengths = at.text().split('-').map(|part| part.bytes().all(is_hex).then_some(part.len()));
    if at.is_set() && !lengths.eq([8, 4, 4, 4, 12].map(Some)) {
        at.invalid(errors, "must be a lowercase UUID in 8-4-4-4-12 format");
    }
}

/// Returns the reasons why a name cannot be the name of an extended resource.
pub(super) fn check_extended_resource(name: &str) -> Faults {
    let mut faults = Faults::new();
    if !name.contains('/') {
        faults.push("a name must be a domain-prefixed path, such as 'example.com/my-prop'".into());
    } else if name.contains("kubernetes.io/") {
        faults.push("must not have \"kubernetes.io/\" domain".into());
    }
    if name.starts_with("requests.") {
        faults.push("must not have \"requests.\" prefix".into());
    }
    // A quota refers to the resource by this longer name.
    faults.extend(formats::qualified_name(&format!("requests.{name}")));
    faults
}

/// Checks the length of a string. *Units*: bytes.
pub(super) fn check_max_bytes(at: &At, most: usize, errors: &mut FieldErrors) {
    if at.text().len() > most {
        at.too_long(errors, most);
    }
}

/// Reports the faults of a part of a name, each with a prefix.
pub(super) fn report_faults(
    at: &At,
    part: &str,
    prefix: &str,
    faults: Faults,
    errors: &mut FieldErrors,
) {
    for fault in faults {
        at.invalid_as(errors, part, format!("{prefix}{fault}"));
    }
}
