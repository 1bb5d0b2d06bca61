//! StatefulSet: numbered pods from one template, each with a stable name and its own storage.

use std::collections::HashSet;

use api_base::status::{BadValue, FieldErrors};
use api_base::tables::columns::{AGE, NAME, Printer};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, each, ensure_object, fill, fill_zero, is_zero, set};
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule, Scale};
use schema::Value;
use serde_json::json;
use values::formats;
use values::selector::LabelSelector;

use super::workload;
use crate::core::persistent_volume_claim::{
    add_claim_spec_warnings, default_claim, validate_claim_spec,
};
use crate::core::pod;
use crate::core::workload::columns::{CONTAINERS, IMAGES, READY_OF_DESIRED};
use crate::core::workload::replicas::{
    EXCEEDS_REPLICAS, int_or_percent_value, validate_at_most_100_percent, validate_collision_count,
    validate_count_or_percent, validate_counts,
};
use crate::core::workload::template::{format_strategy, validate_restart_always};

/// The definition of the StatefulSet kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        drop_disabled_fields: pod::drop_disabled_workload_fields,
        name: NameRule::Label,
        default,
        prepare_status: |new, old| edit::take_from(new, old, "spec"),
        warnings,
        create: validate_create,
        update: validate_update,
        status: validate_status,
        ..GENERIC
    },
    rule: ResourceRule {
        generation: Generation::Spec,
        scale: Some(Scale::LabelSelector),
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("apps", "StatefulSet")
};

fn warnings(new: &Value, old: Option<&Value>) -> Vec<String> {
    let mut warnings = Vec::new();
    if workload::is_new_generation(new, old) {
        warnings = pod::template_warnings(new, None, "spec.template");
    }
    for claim in At::root(new).at("spec.volumeClaimTemplates").items() {
        let spec = claim.at("spec").value;
        // Compat: the field path in these warnings omits `spec` on create and contains
        // `Spec` on update.
        let claim_spec =
            if old.is_some() { claim.reported_as("Spec").with(spec) } else { claim.with(spec) };
        add_claim_spec_warnings(&claim_spec, &mut warnings);
    }
    let history_limit = new.pointer("/spec/revisionHistoryLimit").and_then(Value::as_i64);
    if history_limit.is_some_and(|history_limit| history_limit < 0) {
        let message = "a negative value retains all historical revisions; a value >= 0 is \
            recommended";
        warnings.push(format!("spec.revisionHistoryLimit: {message}"));
    }
    warnings
}

fn default(object: &mut Value) {
    pod::default_template(object, "spec.template");
    let Some(spec) = ensure_object(object, "spec") else { return };
    fill_zero(spec, "podManagementPolicy", "OrderedReady");
    if let Some(strategy) = ensure_object(spec, "updateStrategy") {
        if is_zero(strategy.get("type")) {
            set(strategy, "type", "RollingUpdate");
            fill(strategy, "rollingUpdate", json!({}));
        }
        if edit::text(strategy, "type") == "RollingUpdate" {
            edit::with(strategy, "rollingUpdate", |rolling| {
                fill(rolling, "partition", 0);
                fill(rolling, "maxUnavailable", 1);
            });
        }
    }
    if let Some(policy) = ensure_object(spec, "persistentVolumeClaimRetentionPolicy") {
        fill_zero(policy, "whenDeleted", "Retain");
        fill_zero(policy, "whenScaled", "Retain");
    }
    fill(spec, "replicas", 1);
    fill(spec, "revisionHistoryLimit", 10);
    each(spec, "volumeClaimTemplates", |claim| {
        // Compat: Kubernetes overwrites any `apiVersion` and `kind` that the client sent for a
        // claim template.
        set(claim, "apiVersion", "v1");
        set(claim, "kind", "PersistentVolumeClaim");
        default_claim(claim);
    });
}

const ROLLING_ONLY: &str = "only allowed for updateStrategy 'RollingUpdate'";

/// Validates a new StatefulSet. Compat: immutable fields are validated only on create, so that an
/// older StatefulSet can still be updated.
fn validate_create(object: &At, errors: &mut FieldErrors) {
    for claim in object.at("spec.volumeClaimTemplates").items() {
        validate_claim_spec(&claim.at("spec"), errors);
    }
    checks::optional_format(&object.at("spec.serviceName"), errors, formats::dns_label);
    validate_spec(&object.at("spec"), errors);
}

fn validate_spec(spec: &At, errors: &mut FieldErrors) {
    let management = spec.at("podManagementPolicy");
    if !matches!(management.text(), "OrderedReady" | "Parallel") {
        management.invalid(errors, "must be 'OrderedReady' or 'Parallel'");
    }
    let strategy = spec.at("updateStrategy");
    let rolling = strategy.at("rollingUpdate");
    match strategy.text_of("type") {
        "OnDelete" if rolling.is_set() => {
            let (partition, max_unavailable) =
                (rolling.at("partition").int(), rolling.at("maxUnavailable"));
            let formatted = format!(
                "{{\"Partition\":{partition},\"MaxUnavailable\":{}}}",
                max_unavailable.value
            );
            rolling.invalid_as(errors, BadValue::Raw(formatted), ROLLING_ONLY);
        }
        "OnDelete" => {}
        "RollingUpdate" => validate_rolling_update(&rolling, errors),
        _ => {
            let formatted =
                format_strategy(&strategy, [("partition", "0"), ("maxUnavailable", "null")]);
            strategy.invalid_as(errors, formatted, "must be 'RollingUpdate' or 'OnDelete'");
        }
    }
    let retention = spec.at("persistentVolumeClaimRetentionPolicy");
    for event in ["whenDeleted", "whenScaled"] {
        checks::one_of(&retention.at(event), errors, &["Retain", "Delete"]);
    }
    for field in ["replicas", "minReadySeconds", "ordinals.start"] {
        checks::non_negative(&spec.at(field), errors);
    }
    validate_selector_and_template(spec, errors);
}

fn validate_rolling_update(rolling: &At, errors: &mut FieldErrors) {
    checks::non_negative(&rolling.at("partition"), errors);
    let unavailable = rolling.at("maxUnavailable");
    if unavailable.is_set() {
        validate_count_or_percent(&unavailable, errors);
        if int_or_percent_value(&unavailable) == 0 {
            unavailable.invalid(errors, "cannot be 0");
        }
        validate_at_most_100_percent(&unavailable, errors);
    }
}

fn validate_selector_and_template(spec: &At, errors: &mut FieldErrors) {
    let selector = spec.at("selector");
    if selector.is_set() {
        checks::label_selector(&selector, errors);
        if selector.at("matchLabels").len() + selector.at("matchExpressions").len() == 0 {
            selector.invalid(errors, "empty selector is invalid for statefulset");
        }
    } else {
        selector.required(errors, "");
    }
    let template = spec.at("template");
    if let Ok(parsed) = LabelSelector::from_object(selector.value) {
        let labels = template.at("metadata.labels");
        if !parsed.matches(labels.value) {
            labels.invalid(errors, "`selector` does not match template `labels`");
        }
        let claimed = with_claimed_volumes(spec.value);
        let effective = claimed.as_ref().map_or(template, |value| template.with(value));
        pod::validate_template(&effective, errors);
        checks::labels(&template.reported_as("labels").with(labels.value), errors);
    } else {
        selector.invalid_as(errors, checks::format_selector(&selector), "");
    }
    validate_restart_always(&template, errors);
    if template.has("spec.activeDeadlineSeconds") {
        let message = "activeDeadlineSeconds in StatefulSet is not Supported";
        template.at("spec.activeDeadlineSeconds").forbidden(errors, message);
    }
}

/// Returns the pod template for validation: with a volume for each claim template, and without
/// `hostname` and `subdomain`, which the StatefulSet controller sets.
fn with_claimed_volumes(spec: &Value) -> Option<Value> {
    let claims = spec.get("volumeClaimTemplates").and_then(Value::as_array);
    let claims = claims.map(Vec::as_slice).unwrap_or_default();
    let pod = spec.get("template")?.get("spec")?;
    if claims.is_empty() && pod.get("subdomain").is_none() && pod.get("hostname").is_none() {
        return None;
    }
    let mut template = spec.get("template")?.clone();
    let pod = template.get_mut("spec")?;
    edit::remove(pod, "subdomain");
    edit::remove(pod, "hostname");
    let mut names = HashSet::new();
    let mut list: Vec<Value> = claims
        .iter()
        .map(|claim| edit::text(claim, "metadata.name"))
        .filter(|name| names.insert(*name))
        .map(|name| json!({ "name": name, "persistentVolumeClaim": { "claimName": name } }))
        .collect();
    let own = pod.get("volumes").and_then(Value::as_array).cloned().unwrap_or_default();

    list.extend(own.into_iter().filter(|volume| !names.contains(edit::text(volume, "name"))));
    set(pod, "volumes", list);
    Some(template)
}

fn validate_update(new: &At, old: &At, errors: &mut FieldErrors) {
    let (spec_new, spec_old) = (new.at("spec"), old.at("spec"));
    validate_spec(&spec_new, errors);
    workload::validate_selector_update(new, old, errors);
    checks::immutable_text(&spec_new.at("serviceName"), &spec_old.at("serviceName"), errors);
    for field in ["podManagementPolicy", "volumeClaimTemplates"] {
        checks::immutable(&spec_new.at(field), &spec_old.at(field), errors);
    }
}

fn validate_status(new: &At, old: &At, errors: &mut FieldErrors) {
    let status = new.at("status");
    validate_counts(
        &status,
        &[
            "replicas",
            "readyReplicas",
            "currentReplicas",
            "updatedReplicas",
            "availableReplicas",
            "observedGeneration",
            "collisionCount",
        ],
        errors,
    );
    for part in ["readyReplicas", "currentReplicas", "updatedReplicas", "availableReplicas"] {
        if status.at(part).int() > status.at("replicas").int() {
            status.at(part).invalid_as(errors, status.at(part).int(), EXCEEDS_REPLICAS);
        }
    }
    let available = status.at("availableReplicas");
    if available.int() > status.at("readyReplicas").int() {
        available.invalid(errors, "cannot be greater than status.readyReplicas");
    }
    validate_collision_count(&status, &old.at("status"), errors);
}

const COLUMNS: Printer = Printer::of(&[NAME, READY_OF_DESIRED, AGE, CONTAINERS, IMAGES]);
