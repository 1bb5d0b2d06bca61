//! Ingress: routes requests from outside the cluster to Services.

use api_base::status::{BadValue, FieldErrors};
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{SHOWN_MAX, count, items, present_or, text};
use api_base::validation::at::At;
use api_base::validation::metadata::NameRule;
use api_base::validation::{checks, edit, ip};
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule};
use schema::Value;
use serde_json::json;
use values::formats;

use crate::core::service::columns::load_balancer;

/// The validation, storage rules and table columns of Ingress.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        prepare_status: |new, old| edit::take_from(new, old, "spec"),
        warnings,
        status_warnings,
        create: |object, errors| {
            validate_ingress(&object.at("spec"), errors);
            validate_class_annotation(object, errors);
        },
        status: validate_status,
        update: |object, _, errors| validate_ingress(&object.at("spec"), errors),
        ..GENERIC
    },
    rule: ResourceRule { generation: Generation::Spec, prefix: "ingress", ..ResourceRule::BASE },
    printer: COLUMNS,
    ..Kind::of("networking.k8s.io", "Ingress")
};

/// The legacy annotation that held the ingress class before `spec.ingressClassName` existed.
pub const CLASS: &str = "kubernetes.io/ingress.class";

fn warnings(ingress: &Value, old: Option<&Value>) -> Vec<String> {
    let is_annotated = !ingress["metadata"]["annotations"][CLASS].is_null()
        && ingress["spec"]["ingressClassName"].is_null();
    let message = "is deprecated, please use 'spec.ingressClassName' instead";
    let warning =
        (old.is_none() && is_annotated).then(|| format!("annotation {CLASS:?} {message}"));
    warning.into_iter().collect()
}

fn status_warnings(ingress: &At) -> Vec<String> {
    // Compat: the path in the warning omits `ip`.
    let entries = ingress.at("status.loadBalancer.ingress");
    entries
        .items()
        .filter_map(|entry| ip::warning(&entry.with(entry.at("ip").value)))
        .take(registry::WARNINGS_MAX)
        .collect()
}

fn validate_status(new: &At, old: &At, errors: &mut FieldErrors) {
    let known = old.at("status.loadBalancer.ingress").texts_of("ip");
    for entry in new.at("status.loadBalancer.ingress").items() {
        let (address, hostname) = (entry.at("ip"), entry.at("hostname"));
        if !address.is_empty() && !known.contains(address.text()) {
            ip::unambiguous(&address, errors);
        }
        checks::optional_format(&hostname, errors, formats::dns_subdomain);
        if ip::parse(hostname.text()).is_some() {
            hostname.invalid(errors, "must be a DNS name, not an IP address");
        }
    }
}

fn validate_class_annotation(ingress: &At, errors: &mut FieldErrors) {
    let (annotations, class) =
        (ingress.at("metadata.annotations"), ingress.at("spec.ingressClassName"));
    let annotation = annotations.key(CLASS);
    if annotation.is_set() && class.is_set() && annotation.value != class.value {
        let message = "must match `ingressClassName` when both are specified";
        ingress.reported_as("annotations").reported_as(CLASS).invalid_as(
            errors,
            annotation.value,
            message,
        );
    }
}

fn validate_ingress(spec: &At, errors: &mut FieldErrors) {
    let (rules, fallback) = (spec.at("rules"), spec.at("defaultBackend"));
    if rules.is_empty() && !fallback.is_set() {
        let message = "either `defaultBackend` or `rules` must be specified";
        let bad_value =
            if rules.is_set() { BadValue::from(rules.value) } else { BadValue::Raw("null".into()) };
        spec.invalid_as(errors, bad_value, message);
    }
    if fallback.is_set() {
        validate_backend(&fallback, errors);
    }
    for rule in rules.items() {
        validate_host(&rule.at("host"), errors);
        let http = rule.at("http");
        if http.is_set() && http.at("paths").is_empty() {
            http.at("paths").required(errors, "");
        }
        for path in http.at("paths").items() {
            validate_ingress_path(&path, errors);
        }
    }
    for tls in spec.at("tls").items() {
        for name in tls.at("hosts").items() {
            let rule = if name.text().contains('*') {
                formats::wildcard_subdomain
            } else {
                formats::dns_subdomain
            };
            checks::format(&name, errors, rule);
        }
        checks::optional_format(&tls.at("secretName"), errors, formats::dns_subdomain);
    }
    if spec.has("ingressClassName") {
        checks::format(&spec.at("ingressClassName"), errors, formats::dns_subdomain);
    }
}

fn validate_host(host: &At, errors: &mut FieldErrors) {
    if host.is_empty() {
        return;
    }
    if ip::parse(host.text()).is_some() {
        host.invalid(errors, "must be a DNS name, not an IP address");
    }
    if host.text().contains('*') {
        checks::format(host, errors, formats::wildcard_subdomain);
    } else {
        checks::format(host, errors, formats::dns_subdomain);
    }
}

fn validate_ingress_path(path: &At, errors: &mut FieldErrors) {
    let (kind, text) = (path.at("pathType"), path.at("path"));
    if !kind.is_set() {
        return kind.required(errors, "pathType must be specified");
    }
    match kind.text() {
        "Exact" | "Prefix" => {
            if !text.text().starts_with('/') {
                text.invalid_as(errors, text.text(), "must be an absolute path");
            }
            for part in ["//", "/./", "/../", "%2f", "%2F"] {
                if text.text().contains(part) {
                    text.invalid(errors, format!("must not contain '{part}'"));
                }
            }
            for end in ["/..", "/."] {
                if text.text().ends_with(end) {
                    text.invalid(errors, format!("cannot end with '{end}'"));
                }
            }
        }
        "ImplementationSpecific" => {
            if !text.is_empty() && !text.text().starts_with('/') {
                text.invalid(errors, "must be an absolute path");
            }
        }
        _ => kind.not_supported(errors, &["Exact", "ImplementationSpecific", "Prefix"]),
    }
    validate_backend(&path.at("backend"), errors);
}

fn validate_backend(backend: &At, errors: &mut FieldErrors) {
    let (service, resource) = (backend.at("service"), backend.at("resource"));
    match (service.is_set(), resource.is_set()) {
        (true, true) => {
            backend.invalid_as(errors, "", "cannot set both resource and service backends");
        }
        (false, false) => backend.invalid_as(errors, "", "resource or service backend is required"),
        (false, true) => {
            checks::format_if_set(&resource.at("apiGroup"), errors, formats::dns_subdomain);
            checks::required_format(&resource.at("kind"), errors, formats::path_segment);
            checks::required_format(&resource.at("name"), errors, formats::path_segment);
        }
        (true, false) => {
            checks::required_format(&service.at("name"), errors, formats::dns_label);
            let (name, number) = (service.at("port.name"), service.at("port.number"));
            match (name.is_empty(), number.is_empty()) {
                (false, false) => {
                    backend.invalid_as(errors, "", "cannot set both port name & port number");
                }
                (false, true) => checks::format(&name, errors, formats::port_name),
                (true, false) => checks::port_number(&number, errors),
                (true, true) => backend.required(errors, "port name or number is required"),
            }
        }
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Class", "The ingress class.", |object, _| {
        json!(present_or(object, "spec.ingressClassName", "<none>"))
    }),
    Column::string("Hosts", "The host names that are served.", |object, _| json!(hosts(object))),
    Column::string("Address", "The load balancer addresses.", |object, _| {
        json!(load_balancer(object).join(","))
    }),
    Column::string("Ports", "The ports that it listens on.", |object, _| {
        json!(if count(object, "spec.tls") > 0 { "80, 443" } else { "80" })
    }),
    AGE,
]);

/// Formats the first few hosts for the table. Compat: rules without a host are not listed, but
/// count toward the number omitted.
fn hosts(ingress: &Value) -> String {
    let rules = items(ingress, "spec.rules");
    let mut hosts = Vec::new();
    let mut more = false;
    for rule in rules {
        more |= hosts.len() == SHOWN_MAX;
        let host = text(rule, "host");
        if !more && !host.is_empty() {
            hosts.push(host);
        }
    }
    match (hosts.is_empty(), more) {
        (true, _) => "*".to_owned(),
        (false, true) => format!("{} + {} more...", hosts.join(","), rules.len() - SHOWN_MAX),
        (false, false) => hosts.join(","),
    }
}
