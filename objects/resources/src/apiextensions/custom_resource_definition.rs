//! CustomResourceDefinition (CRD): a user-defined kind.

use std::collections::HashSet;

use api_base::status::FieldErrors;
use api_base::tables::columns::{CREATED_AT, Column, NAME, Printer};
use api_base::tables::read::{is_condition_true, items, text, texts};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{ensure_object, fill, set, with};
use credentials::certificate::Certificate;
use credentials::pem;
use registry::kind::{Hooks, Kind, NAMED};
use registry::rules::{Generation, ResourceRule};
use schema::Value;
use serde_json::json;
use values::formats;

use super::{conditions, deletion, schemas, versions};
use crate::admissionregistration::webhooks;

/// The definition of the CustomResourceDefinition kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        known_finalizers: false,
        default: default_definition,
        default_stored: default_stored_versions,
        prepare_create: record_stored_version,
        prepare_update: |new, _| record_stored_version(new),
        create: |definition, errors| self::validate_definition(definition, None, errors),
        update: |new, old, errors| {
            self::validate_definition(new, Some(old), errors);
            validate_immutable_fields(new, old, errors);
            validate_ca_bundle(new, old, errors);
        },
        status: |new, _, errors| validate_names(&new.at("status.acceptedNames"), errors),
        warnings: schemas::warnings,
        deletion: deletion::next_deletion_step,
        ..NAMED
    },
    rule: ResourceRule {
        generation: Generation::Spec,
        prefix: "apiextensions.k8s.io/customresourcedefinitions",
        unconditional_update: false,
        is_parent: true,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("apiextensions.k8s.io", "CustomResourceDefinition")
};

fn default_definition(definition: &mut Value) {
    with(definition, "spec", |spec| {
        with(spec, "names", |names| {
            let kind = text(names, "kind").to_owned();
            if !kind.is_empty() {
                fill(names, "singular", kind.to_lowercase());
                fill(names, "listKind", format!("{kind}List"));
            }
        });
        fill(spec, "conversion", json!({"strategy": "None"}));
        with(spec, "conversion.webhook.clientConfig.service", |it| fill(it, "port", 443));
    });
    default_stored_versions(definition);
}

fn default_stored_versions(definition: &mut Value) {
    if items(definition, "status.storedVersions").is_empty() {
        record_stored_version(definition);
    }
}

/// Adds the current storage version to `status.storedVersions`, because objects may be stored in
/// that version from this point on.
fn record_stored_version(definition: &mut Value) {
    let mut versions = items(definition, "spec.versions").iter();
    let stored = versions.find(|version| version["storage"] == true);
    let stored = stored.map(|version| text(version, "name").to_owned());
    let mut known: Vec<String> =
        texts(definition, "status.storedVersions").into_iter().map(str::to_owned).collect();
    known.extend(stored.filter(|stored| !known.contains(stored)));
    if let Some(status) = ensure_object(definition, "status") {
        set(status, "storedVersions", known);
    }
}

/// Validates a CRD: its names, its scope, its versions with their schemas, and its conversion
/// settings.
fn validate_definition(object: &At, old: Option<&At>, errors: &mut FieldErrors) {
    let spec = object.at("spec");
    let (group, names) = (spec.at("group"), spec.at("names"));
    let expected_name = format!("{}.{}", names.text_of("plural"), group.text());
    for name in [object.at("metadata.generateName"), object.at("metadata.name")] {
        if old.is_none() && !name.is_empty() && name.text() != expected_name {
            name.invalid(errors, "must be spec.names.plural+\".\"+spec.group");
        }
    }
    let faults = formats::dns_subdomain(group.text());
    if group.is_empty() {
        group.required(errors, "");
    } else if !faults.is_empty() {
        group.invalid(errors, faults.join(","));
    } else if !group.text().contains('.') {
        group.invalid(errors, "should be a domain with at least one dot");
    }
    checks::required_one_of(&spec.at("scope"), errors, &["Cluster", "Namespaced"]);
    versions::check(&spec, old, errors);
    validate_required_names(&names, errors);
    self::validate_names(&names, errors);
    versions::check_common(&spec, old, errors);
    validate_conversion(&spec.at("conversion"), errors);
    self::validate_names(&object.at("status.acceptedNames"), errors);
    validate_stored_versions(object, errors);
    conditions::check_approval(object, old, errors);
    if spec.at("preserveUnknownFields").flag() {
        validate_without_pruning(object, old, errors);
    }
}

/// Validates a CRD that sets `spec.preserveUnknownFields`, which only a stored CRD may keep.
fn validate_without_pruning(object: &At, old: Option<&At>, errors: &mut FieldErrors) {
    let flag = object.at("spec.preserveUnknownFields");
    if schemas::has_defaults(object.value) {
        flag.invalid(errors, "must be false in order to use defaults in the schema");
    }
    let strategy = object.at("spec.conversion.strategy");
    if strategy.text() != "None" {
        strategy.invalid(errors, "must be None if spec.preserveUnknownFields is true");
    }
    if !old.is_some_and(|old| old.at("spec.preserveUnknownFields").flag()) {
        let message = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in \
                       spec.versions[*].schema instead";
        flag.invalid(errors, message);
    }
}

fn validate_required_names(names: &At, errors: &mut FieldErrors) {
    for name in ["plural", "singular", "kind", "listKind"].map(|field| names.at(field)) {
        if name.is_empty() {
            name.required(errors, "");
        }
    }
}

fn validate_names(names: &At, errors: &mut FieldErrors) {
    for name in ["plural", "singular", "kind", "listKind"].map(|field| names.at(field)) {
        let is_kind = name.path().ends_with("ind");
        let faults = formats::dns_1035_label(&match is_kind {
            true => name.text().to_lowercase(),
            false => name.text().to_owned(),
        });
        if !name.is_empty() && !faults.is_empty() {
            let prefix = "may have mixed case, but should otherwise match: ";
            let prefix = if is_kind { prefix } else { "" };
            name.invalid(errors, format!("{prefix}{}", faults.join(",")));
        }
    }
    let each = |field: &'static str, errors: &mut FieldErrors| {
        for name in names.at(field).items() {
            let faults = formats::dns_1035_label(name.text());
            if !faults.is_empty() {
                name.invalid(errors, faults.join(","));
            }
        }
    };
    each("shortNames", errors);
    let list_kind = names.at("listKind");
    if !list_kind.is_empty() && names.text_of("kind") == list_kind.text() {
        list_kind.invalid(errors, "kind and listKind may not be the same");
    }
    each("categories", errors);
}

/// Validates `spec.conversion`. Compat: errors use the field paths of kube-apiserver's internal
/// type.
fn validate_conversion(conversion: &At, errors: &mut FieldErrors) {
    checks::required_one_of(&conversion.at("strategy"), errors, &["None", "Webhook"]);
    let (webhook, client) = (conversion.at("webhook"), conversion.at("webhook.clientConfig"));
    let versions = conversion.at("webhook.conversionReviewVersions");
    let reported_client = conversion.reported_as("webhookClientConfig");
    let reported_versions = conversion.reported_as("conversionReviewVersions");
    if conversion.text_of("strategy") != "Webhook" {
        let message = "should not be set when strategy is not set to Webhook";
        if client.is_set() {
            reported_client.forbidden(errors, message);
        }
        if !versions.is_empty() {
            reported_versions.forbidden(errors, message);
        }
        return;
    }
    if webhook.is_set() && client.is_set() {
        webhooks::validate_client_config(&reported_client.with(client.value), errors);
    } else {
        reported_client.required(errors, "required when strategy is set to Webhook");
    }
    if versions.is_empty() {
        reported_versions.required(errors, "");
    } else {
        webhooks::validate_review_versions(&reported_versions.with(versions.value), errors);
    }
}

/// Rejects an update that breaks the CA bundle of an established CRD. Compat: a new CRD may have a
/// placeholder, which a controller replaces later.
fn validate_ca_bundle(new: &At, old: &At, errors: &mut FieldErrors) {
    const BUNDLE: &str = "spec.conversion.webhook.clientConfig.caBundle";
    if new.text_of("spec.conversion.strategy") == "Webhook"
        && is_condition_true(old.value, "Established")
        && let Some(fault) = find_bundle_fault(new.text_of(BUNDLE))
        && find_bundle_fault(old.text_of(BUNDLE)).is_none()
    {
        let message = format!("unable to load root certificates: {fault}");
        let place = new.reported_as("spec.conversion.webhookClientConfig.caBundle");
        place.invalid_as(errors, new.text_of(BUNDLE), message);
    }
}

/// Returns the reason why a CA bundle that is not empty holds no certificate.
fn find_bundle_fault(base64: &str) -> Option<&'static str> {
    let bundle = values::base64::decode(base64).unwrap_or_default();
    let mut fault = (!bundle.is_empty()).then_some("unable to parse bytes as PEM block");
    let mut has_malformed = false;
    for block in pem::blocks(&bundle).flatten() {
        if block.label == "CERTIFICATE" && !block.has_headers {
            if Certificate::from_der(&block.contents).is_some() {
                return None;
            }
            has_malformed = true;
        }
        fault = Some(match has_malformed {
            true => "failed to parse certificate: x509: malformed certificate",
            false => "no valid certificate authority data seen",
        });
    }
    fault
}

/// Validates `status.storedVersions`. A version must remain in the spec as long as objects may be
/// stored in it.
fn validate_stored_versions(object: &At, errors: &mut FieldErrors) {
    let stored = object.at("status.storedVersions");
    if stored.is_empty() {
        return stored.invalid_as(errors, Value::Null, "must have at least one stored version");
    }
    let versions = object.at("spec.versions");
    let known: HashSet<&str> = versions.items().map(|version| version.text_of("name")).collect();
    let listed: HashSet<&str> = stored.items().map(|version| version.text()).collect();
    for version in versions.items().filter(|version| version.at("storage").flag()) {
        let name = version.text_of("name");
        if !listed.contains(name) {
            stored.invalid(errors, format!("must have the storage version {name}"));
        }
    }
    for version in stored.items().filter(|version| !known.contains(version.text())) {
        let name = version.text();
        version.invalid(
            errors,
            format!(
                "missing from spec.versions; {name} was previously a storage version, and must \
                 remain in spec.versions until a storage migration ensures no data remains \
                 persisted in {name} and removes {name} from status.storedVersions"
            ),
        );
    }
}

/// Rejects changes to the fields that determine where the custom objects are stored.
fn validate_immutable_fields(new: &At, old: &At, errors: &mut FieldErrors) {
    let is_established = is_condition_true(old.value, "Established");
    let fixed = ["spec.scope", "spec.names.kind"].into_iter().filter(|_| is_established);
    for field in fixed.chain(["spec.group", "spec.names.plural"]) {
        checks::immutable(&new.at(field), &old.at(field), errors);
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string(
        "Scope",
        "The scope of the custom resource: Cluster or Namespaced.",
        |object, _| json!(text(object, "spec.scope")),
    ),
    Column::string("Versions", "The versions that are served.", |object, _| {
        json!(served_versions(object))
    }),
    CREATED_AT,
    Column::string("Group", "The API group of the custom resource.", |object, _| {
        json!(text(object, "spec.group"))
    })
    .wide(),
    Column::string("Kind", "The kind of the custom resource.", |object, _| {
        json!(text(object, "spec.names.kind"))
    })
    .wide(),
    Column::string("ShortNames", "The short names of the custom resource.", |object, _| {
        json!(texts(object, "spec.names.shortNames").join(","))
    })
    .wide(),
    Column::boolean("Established", "Whether the custom resource is served.", |object, _| {
        json!(is_condition_true(object, "Established"))
    })
    .wide(),
]);

fn served_versions(definition: &Value) -> String {
    let served = items(definition, "spec.versions").iter().filter(|v| v["served"] == true);
    let mut names: Vec<_> = served
        .map(|version| {
            let mark = if version["storage"] == true { "(storage)" } else { "" };
            format!("{}{mark}", text(version, "name"))
        })
        .collect();
    names.sort_unstable();
    names.join(",")
}
