//! APIService: registers the server that serves an API group version.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, condition, items, text};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{fill, set, with};
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{ResourceRule, StatusMetadata};
use schema::Value;
use serde_json::json;
use values::formats;

/// The definition of the APIService kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        known_finalizers: false,
        default: |service| with(service, "spec.service", |it| fill(it, "port", 443)),
        prepare_create: mark_local_available,
        create: validate_api_service,
        update: |new, _, errors| validate_api_service(new, errors),
        status: |new, _, errors| {
            for condition in new.at("status.conditions").items() {
                checks::one_of(&condition.at("status"), errors, &["True", "False", "Unknown"]);
            }
        },
        ..GENERIC
    },
    rule: ResourceRule {
        prefix: "apiregistration.k8s.io/apiservices",
        unconditional_update: false,
        status_metadata: StatusMetadata::KeepAll,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("apiregistration.k8s.io", "APIService")
};

/// Marks a local APIService as available on creation, because this server serves its group version
/// itself.
fn mark_local_available(service: &mut Value) {
    if !at(service, "spec.service").is_null() {
        return;
    }
    let mut condition = local_condition();
    condition["lastTransitionTime"] = service["metadata"]["creationTimestamp"].clone();
    set(service, "status", json!({ "conditions": [condition] }));
}

/// Returns the `Available` condition of a local APIService, which references no Service.
pub fn local_condition() -> Value {
    json!({
        "type": "Available",
        "status": "True",
        "reason": "Local",
        "message": "Local APIServices are always available",
    })
}

fn validate_api_service(object: &At, errors: &mut FieldErrors) {
    let spec = object.at("spec");
    let (group, version) = (spec.at("group"), spec.at("version"));
    let name = object.at("metadata.name");
    let expected_name = format!("{}.{}", version.text(), group.text());
    let is_name = !name.is_empty() && formats::path_segment(name.text()).is_empty();
    if is_name && name.text() != expected_name {
        name.invalid(errors, format!("must be `spec.version+\".\"+spec.group`: {expected_name:?}"));
    }
    if group.is_empty() && version.text() != "v1" {
        let message = "only v1 may have an empty group and it better be legacy kube";
        group.required(errors, message);
    }
    checks::optional_format(&group, errors, formats::dns_subdomain);
    checks::format(&version, errors, formats::dns_1035_label);
    for (field, max) in [("groupPriorityMinimum", 20_000), ("versionPriority", 1000)] {
        let priority = spec.at(field);
        if !(1..=max).contains(&priority.int()) {
            let message = format!("must be positive and less than {max}");
            priority.invalid_as(errors, priority.int(), message);
        }
    }
    let (skip_tls_verify, bundle) = (spec.at("insecureSkipTLSVerify"), spec.at("caBundle"));
    let service_ref = spec.at("service");
    if !service_ref.is_set() {
        if !bundle.is_empty() {
            let bytes = values::base64::decode(bundle.text()).map_or(0, |bytes| bytes.len());
            let message = "local APIServices may not have a caBundle";
            bundle.invalid_as(errors, format!("{bytes} bytes"), message);
        }
        if skip_tls_verify.flag() {
            skip_tls_verify.invalid(errors, "local APIServices may not have insecureSkipTLSVerify");
        }
        return;
    }
    checks::required(&service_ref.at("namespace"), errors);
    checks::required(&service_ref.at("name"), errors);
    let port = service_ref.at("port");
    if !(1..=65_535).contains(&port.int()) {
        port.invalid(errors, "port is not valid: must be between 1 and 65535, inclusive");
    }
    if skip_tls_verify.flag() && !bundle.is_empty() {
        skip_tls_verify.invalid(errors, "may not be true if caBundle is present");
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string(
        "Service",
        "The Service that serves the group version, or Local.",
        |object, _| match at(object, "spec.service") {
            Value::Null => json!("Local"),
            service => json!(format!("{}/{}", text(service, "namespace"), text(service, "name"))),
        },
    ),
    Column::string("Available", "Whether the group version is available.", |object, _| {
        json!(format_availability(object))
    }),
    AGE,
]);

fn format_availability(service: &Value) -> String {
    let Some(available) = condition(items(service, "status.conditions"), "Available") else {
        return "Unknown".to_owned();
    };
    match (text(available, "status"), text(available, "reason")) {
        (status @ "True", _) | (status, "") => status.to_owned(),
        (status, reason) => format!("{status} ({reason})"),
    }
}
