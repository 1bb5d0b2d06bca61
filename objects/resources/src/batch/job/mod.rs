//! Job: runs pods from one template until enough of them have succeeded.

mod columns;
pub(super) mod policies;
mod status;

use api_base::selector::{FieldLabels, UnknownFieldMessage};
use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, ensure_object, fill, set};
use api_base::validation::go_value;
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{DefaultPropagation, Generation, ResourceRule};
use registry::selectable::{Fields, NAME_FIELD, NAMESPACE_FIELD, scalar};
use schema::Value;
use serde_json::json;
use values::formats;
use values::selector::LabelSelector;

use self::columns::COLUMNS;
use self::status::holds;
use crate::apps::workload;
use crate::core::pod;

/// The definition of the Job kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default,
        prepare_create,
        prepare_update: |new, _| default_labels_from_template(new),
        prepare_status: |new, old| edit::take_from(new, old, "spec"),
        drop_disabled_fields: |new, old| {
            edit::drop_disabled(new, old, "spec", &["scheduling"]);
            pod::drop_disabled_workload_fields(new, old);
        },
        warnings: |new, old| {
            let mut warnings = workload::warnings(new, old);
            if workload::is_new_generation(new, old) {
                warnings.extend(warn_size(&At::root(new).at("spec")));
            }
            warnings
        },
        create: validate_create,
        update: validate_update,
        status: status::validate,
        ..GENERIC
    },
    rule: ResourceRule {
        generation: Generation::Spec,
        propagation: DefaultPropagation::Orphan,
        delete_warning: Some(
            "child pods are preserved by default when jobs are deleted; set \
             propagationPolicy=Background to remove them or set propagationPolicy=Orphan to \
             suppress this warning",
        ),
        default_labels: Some(POD_LABELS),
        fields: FIELDS,
        extract: Some(selectable_fields),
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("batch", "Job")
};

const POD_LABELS: &str = "/spec/template/metadata/labels";

const UID_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];

const NAME_LABELS: [&str; 2] = ["job-name", "batch.kubernetes.io/job-name"];

fn default(object: &mut Value) {
    pod::default_template(object, "spec.template");
    // A new Job gets its default labels later, in `prepare_create`, together with the labels that
    // identify its pods.
    if !edit::text(object, "metadata.uid").is_empty() {
        default_labels_from_template(object);
    }
    let Some(spec) = ensure_object(object, "spec") else { return };
    if spec.get("parallelism").is_none() {
        fill(spec, "completions", 1);
    }
    fill(spec, "parallelism", 1);
    let limit = if spec.get("backoffLimitPerIndex").is_some() { i32::MAX } else { 6 };
    fill(spec, "backoffLimit", limit);
    fill(spec, "completionMode", "NonIndexed");
    fill(spec, "suspend", false);
    let replacement =
        if spec.get("podFailurePolicy").is_some() { "Failed" } else { "TerminatingOrFailed" };
    fill(spec, "podReplacementPolicy", replacement);
    fill(spec, "manualSelector", false);
    policies::default(spec);
}

/// Copies the pod template's labels to a Job that has no labels of its own.
fn default_labels_from_template(object: &mut Value) {
    let labels = object.pointer(POD_LABELS).cloned();
    if let (Some(labels), Some(metadata)) = (labels, ensure_object(object, "metadata"))
        && metadata.get("labels").and_then(Value::as_object).is_none_or(|map| map.is_empty())
    {
        set(metadata, "labels", labels);
    }
}

/// Sets the labels and the selector that identify the job's pods.
fn prepare_create(object: &mut Value) {
    let name = edit::text(object, "metadata.name").to_owned();
    let uid = edit::text(object, "metadata.uid").to_owned();
    let Some(spec) = ensure_object(object, "spec") else { return };
    if spec.get("manualSelector").and_then(Value::as_bool) == Some(true) {
        return default_labels_from_template(object);
    }
    if let Some(labels) = ensure_object(spec, "template")
        .and_then(|template| ensure_object(template, "metadata"))
        .and_then(|metadata| ensure_object(metadata, "labels"))
    {
        NAME_LABELS.iter().for_each(|label| fill(labels, label, name.as_str()));
        UID_LABELS.iter().for_each(|label| fill(labels, label, uid.as_str()));
    }
    if let Some(labels) =
        ensure_object(spec, "selector").and_then(|it| ensure_object(it, "matchLabels"))
    {
        fill(labels, UID_LABELS[1], uid);
    }
    // Compat: the labels are not copied if the Job's name is not a valid label value.
    if formats::label_value(&name).is_empty() {
        default_labels_from_template(object);
    }
}

/// Returns the warning for an indexed Job whose status may become too large.
pub(super) fn warn_size(spec: &At) -> Option<String> {
    const MESSAGE: &str = "In Indexed Jobs with a number of completions higher than 10^5 and a \
        parallelism higher than 10^4, Kubernetes might not be able to track completedIndexes when \
        a big number of indexes fail";
    let is_large = spec.text_of("completionMode") == "Indexed"
        && spec.at("completions").int() > 100_000
        && spec.at("parallelism").int() > 10_000;
    is_large.then(|| format!("{}: {MESSAGE}", spec.path()))
}

fn validate_create(object: &At, errors: &mut FieldErrors) {
    let spec = object.at("spec");
    validate_generated_selector(object, errors);
    validate_spec_with_selector(&spec, errors);
    validate_indexed_pod_names(object, errors);
}

fn validate_generated_selector(object: &At, errors: &mut FieldErrors) {
    let selector = object.at("spec.selector");
    if object.at("spec.manualSelector").flag() || !selector.is_set() {
        return;
    }
    let (name, uid) = (object.text_of("metadata.name"), object.text_of("metadata.uid"));
    let metadata = object.at("spec.template.metadata");
    let labels = metadata.at("labels");
    for (label, wanted) in
        [(UID_LABELS[0], uid), (NAME_LABELS[0], name), (UID_LABELS[1], uid), (NAME_LABELS[1], name)]
    {
        let at = labels.key(label);
        if !at.is_set() {
            at.required(errors, format!("must be '{wanted}'"));
        } else if at.text() != wanted {
            let bad_value = labels.value;
            at.with(bad_value).invalid(errors, format!("must be '{wanted}'"));
        }
    }
    let expected = json!({
        "controller-uid": uid, "job-name": name,
        "batch.kubernetes.io/controller-uid": uid, "batch.kubernetes.io/job-name": name,
    });
    let parsed = LabelSelector::from_object(selector.value);
    if parsed.is_ok_and(|parsed| !parsed.matches(&expected)) {
        selector.invalid_as(
            errors,
            checks::format_selector(&selector),
            "`selector` not auto-generated",
        );
    }
}

fn validate_spec_with_selector(spec: &At, errors: &mut FieldErrors) {
    validate_spec(spec, errors);
    let selector = spec.at("selector");
    if selector.is_set() {
        checks::label_selector(&selector, errors);
    } else {
        selector.required(errors, "");
    }
    let labels = spec.at("template").at("metadata").at("labels").value;
    let parsed = LabelSelector::from_object(selector.value);
    if parsed.is_ok_and(|parsed| !parsed.matches(labels)) {
        let message = "`selector` does not match template `labels`";
        spec.at("template.metadata.labels").invalid(errors, message);
    }
}

fn validate_indexed_pod_names(object: &At, errors: &mut FieldErrors) {
    let completions = object.at("spec.completions").int();
    if object.text_of("spec.completionMode") != "Indexed" || completions <= 0 {
        return;
    }
    let name = object.at("metadata.name");
    let longest = format!("{}-{}", name.text(), completions - 1);
    if !formats::dns_label(&longest).is_empty() {
        let message = format!("will not able to create pod with invalid DNS label: {longest}");
        name.invalid(errors, message);
    }
}

/// Validates the spec of a Job or of a CronJob's job template, except for the selector.
pub(super) fn validate_spec(spec: &At, errors: &mut FieldErrors) {
    for field in [
        "parallelism",
        "completions",
        "activeDeadlineSeconds",
        "backoffLimit",
        "ttlSecondsAfterFinished",
        "backoffLimitPerIndex",
        "maxFailedIndexes",
    ] {
        checks::non_negative(&spec.at(field), errors);
    }
    if spec.has("maxFailedIndexes") && !spec.has("backoffLimitPerIndex") {
        spec.at("backoffLimitPerIndex").required(errors, "when maxFailedIndexes is specified");
    }
    validate_managed_by(&spec.at("managedBy"), errors);
    validate_completion_mode(spec, errors);
    policies::validate_failure_policy(spec, errors);
    policies::validate_success_policy(spec, errors);
    let replacement = spec.at("podReplacementPolicy");
    if spec.has("podFailurePolicy") {
        checks::one_of_if_set(&replacement, errors, &["Failed"]);
    } else {
        checks::one_of_if_set(&replacement, errors, &["Failed", "TerminatingOrFailed"]);
    }
    pod::validate_template(&spec.at("template"), errors);
    validate_restart_policy(spec, errors);
}

fn validate_managed_by(at: &At, errors: &mut FieldErrors) {
    if at.is_set() {
        checks::domain_prefixed_path(at, errors);
    }
    if at.text().len() > 63 {
        at.too_long(errors, 63);
    }
}

fn validate_completion_mode(spec: &At, errors: &mut FieldErrors) {
    const PARALLEL_MAX: i64 = 100_000;
    let (mode, completions) = (spec.at("completionMode"), spec.at("completions"));
    checks::one_of_if_set(&mode, errors, &["NonIndexed", "Indexed"]);
    let (parallelism, failed) = (spec.at("parallelism"), spec.at("maxFailedIndexes"));
    if mode.text() != "Indexed" {
        // Compat: these errors are not reported if the completion mode is unknown.
        let is_non_indexed = !mode.is_set() || mode.text() == "NonIndexed";
        for field in ["backoffLimitPerIndex", "maxFailedIndexes"] {
            if is_non_indexed && spec.has(field) {
                spec.at(field).invalid(errors, "requires indexed completion mode");
            }
        }
        return;
    }
    if !completions.is_set() {
        completions.required(errors, "when completion mode is Indexed");
    }
    if parallelism.int() > PARALLEL_MAX {
        let message = "must be less than or equal to 100000 when completion mode is Indexed";
        parallelism.invalid(errors, message);
    }
    if completions.is_set() && failed.int() > completions.int() {
        failed.invalid(errors, "must be less than or equal to completions");
    }
    if failed.int() > PARALLEL_MAX {
        failed.invalid(errors, "must be less than or equal to 100000");
    }
    if completions.int() > 100_000 && spec.has("backoffLimitPerIndex") {
        validate_high_completions(&parallelism, &failed, errors);
    }
}

fn validate_high_completions(parallelism: &At, failed: &At, errors: &mut FieldErrors) {
    const MESSAGE: &str = "must be less than or equal to 10000 when completions are above 100000 and \
        used with backoff limit per index";
    if !failed.is_set() {
        failed.required(errors, "must be specified when completions is above 100000");
    }
    for at in [parallelism, failed] {
        if at.int() > 10_000 {
            at.invalid(errors, MESSAGE);
        }
    }
}

fn validate_restart_policy(spec: &At, errors: &mut FieldErrors) {
    let policy = spec.at("template.spec.restartPolicy");
    match policy.text() {
        "Always" | "" => policy.required(errors, "valid values: \"OnFailure\", \"Never\""),
        "Never" => {}
        "OnFailure" if spec.has("podFailurePolicy") => {
            policy
                .invalid(errors, "only \"Never\" is supported when podFailurePolicy is specified");
        }
        _ => checks::one_of(&policy, errors, &["OnFailure", "Never"]),
    }
}

fn validate_update(new: &At, old: &At, errors: &mut FieldErrors) {
    let (spec, old_spec) = (new.at("spec"), old.at("spec"));
    validate_spec_with_selector(&spec, errors);
    validate_completions_update(&spec, &old_spec, errors);
    workload::validate_selector_update(new, old, errors);
    validate_template_update(&spec, &old_spec, old, errors);
    for (field, type_name) in [
        ("podFailurePolicy", "batch/v1.PodFailurePolicy"),
        ("successPolicy", "batch/v1.SuccessPolicy"),
    ] {
        go_value::immutable(&spec.at(field), &old_spec.at(field), type_name, errors);
    }
    for field in ["completionMode", "backoffLimitPerIndex", "managedBy"] {
        checks::immutable(&spec.at(field), &old_spec.at(field), errors);
    }
    validate_indexed_pod_names(new, errors);
}

/// Validates a change of `completions`. Only an indexed Job may change the field, and only if
/// the new value equals `parallelism`.
fn validate_completions_update(spec: &At, old_spec: &At, errors: &mut FieldErrors) {
    let (new, old) = (spec.at("completions"), old_spec.at("completions"));
    if new.value == old.value {
        return;
    }
    if spec.text_of("completionMode") != "Indexed" {
        new.invalid(errors, checks::IMMUTABLE);
    } else if new.is_set() && new.int() != spec.at("parallelism").int() {
        let message =
            format!("can only be modified in tandem with {}", spec.at("parallelism").path());
        new.invalid(errors, message);
    }
}

/// Validates that the pod template is unchanged. Scheduling fields and resources may change while
/// the Job is suspended and has no active pods.
fn validate_template_update(spec: &At, old_spec: &At, old: &At, errors: &mut FieldErrors) {
    let (new, before) = (spec.at("template"), old_spec.at("template"));
    let is_mutable = old_spec.at("suspend").flag()
        && (!old.has("status.startTime") || holds(&old.at("status"), "Suspended"))
        && old.at("status.active").int() == 0;
    if !is_mutable {
        return checks::immutable(&new, &before, errors);
    }
    let (new, mut allowed) = (new.at("spec"), before.at("spec").value.clone());
    for field in ["nodeSelector", "tolerations", "schedulingGates"] {
        edit::take_from(&mut allowed, new.value, field);
    }
    allow_node_affinity_change(&mut allowed, new.value);
    for list in ["containers", "initContainers"] {
        let containers = allowed.get_mut(list).and_then(Value::as_array_mut);
        let (containers, requested) = (containers.into_iter().flatten(), new.at(list));
        if before.at("spec").at(list).len() != requested.len() {
            continue;
        }
        for (container, requested) in containers.zip(requested.items()) {
            if edit::text(container, "name") == requested.text_of("name") {
                edit::take_from(container, requested.value, "resources");
            }
        }
    }
    if *new.value != allowed {
        new.invalid(errors, checks::IMMUTABLE);
    }
}

/// Copies the new node affinity into the allowed pod spec. Node affinity is the only affinity that
/// may change.
fn allow_node_affinity_change(allowed: &mut Value, new: &Value) {
    let requested = new.get("affinity").cloned().unwrap_or_default();
    if let Some(own) = ensure_object(allowed, "affinity") {
        edit::take_from(own, &requested, "nodeAffinity");
        if requested.is_null() && own.as_object().is_some_and(|map| map.is_empty()) {
            edit::remove(allowed, "affinity");
        }
    }
}

const FIELDS: FieldLabels = FieldLabels {
    supported: &[NAME_FIELD, NAMESPACE_FIELD, "status.successful"],
    renamed: &[],
    message_style: UnknownFieldMessage::NotSupportedForKind("Job"),
};

fn selectable_fields(object: &Value) -> Fields {
    // Compat: the selectable field is named `status.successful`, but its value comes from
    // `status.succeeded`.
    let succeeded = scalar(object, "status.succeeded");
    vec![("status.successful", if succeeded.is_empty() { "0".to_owned() } else { succeeded })]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels_after_create(labels: &Value) -> Value {
        let template = json!({"metadata": {"labels": {"app": "a"}}, "spec": {}});
        let mut job =
            json!({"metadata": {"name": "a", "labels": labels}, "spec": {"template": template}});
        default(&mut job);
        job["metadata"]["uid"] = "u".into();
        prepare_create(&mut job);
        job["metadata"]["labels"].take()
    }

    #[test]
    fn job_inherits_pod_template_labels_only_if_it_has_no_labels() {
        assert_eq!(labels_after_create(&json!({"app": "a"})), json!({"app": "a"}));
        let inherited = labels_after_create(&json!(null));
        assert_eq!((&inherited["app"], &inherited["controller-uid"]), (&json!("a"), &json!("u")));
    }
}
