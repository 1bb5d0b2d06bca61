//! HorizontalPodAutoscaler in its storage version, `autoscaling/v2`: scales a workload based on
//! metrics.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, first, integer, items, scalar_or, text, with_more};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, ensure_object, fill};
use api_base::validation::metadata::NameRule;
use registry::kind::{Conversion, GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule};
use schema::Value;
use serde_json::json;
use values::formats;
use values::quantity::Amount;

use super::v1;
use crate::core::amounts;

const NO_POLICY: &str = "must specify at least one Policy";

/// The definition of the HorizontalPodAutoscaler kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default,
        prepare_status: |new, old| edit::take_from(new, old, "spec"),
        create: |object, errors| validate_spec(&object.at("spec"), errors),
        update: |object, _, errors| validate_spec(&object.at("spec"), errors),
        status: |object, _, errors| {
            let status = object.at("status");
            for field in ["currentReplicas", "desiredReplicas"] {
                checks::non_negative(&status.at(field), errors);
            }
            for condition in status.at("conditions").items() {
                checks::non_negative(&condition.at("observedGeneration"), errors);
            }
        },
        ..GENERIC
    },
    rule: ResourceRule {
        generation: Generation::Spec,
        stored: ("autoscaling", "v2"),
        non_empty_lists: &[
            ("spec.behavior.scaleUp.policies", NO_POLICY),
            ("spec.behavior.scaleDown.policies", NO_POLICY),
        ],
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    conversions: &[Conversion { version: "v1", to_stored: v1::to_v2, from_stored: v1::to_v1 }],
    ..Kind::of("autoscaling", "HorizontalPodAutoscaler")
};

fn default(object: &mut Value) {
    v1::drop_annotations(object);
    let Some(spec) = ensure_object(object, "spec") else { return };
    fill(spec, "minReplicas", 1);
    if edit::is_zero(spec.get("metrics")) {
        edit::set(spec, "metrics", json!([v1::cpu_metric(None)]));
    }
    edit::with(spec, "behavior", |behavior| {
        default_scaling_rules(
            behavior,
            "scaleUp",
            0,
            json!([
                { "type": "Pods", "value": 4, "periodSeconds": 15 },
                { "type": "Percent", "value": 100, "periodSeconds": 15 },
            ]),
        );
        default_scaling_rules(
            behavior,
            "scaleDown",
            -1,
            json!([
                { "type": "Percent", "value": 100, "periodSeconds": 15 },
            ]),
        );
    });
}

/// Sets the default scaling rules for one direction. A negative `window` leaves the stabilization
/// window unset, so that the controller's default applies.
fn default_scaling_rules(behavior: &mut Value, direction: &str, window: i64, policies: Value) {
    let Some(rules) = ensure_object(behavior, direction) else { return };
    if window >= 0 {
        fill(rules, "stabilizationWindowSeconds", window);
    }
    fill(rules, "selectPolicy", "Max");
    fill(rules, "policies", policies);
}

fn validate_spec(spec: &At, errors: &mut FieldErrors) {
    let (min, max) = (spec.at("minReplicas"), spec.at("maxReplicas"));
    if min.is_set() && max.int() < min.int() {
        max.invalid_as(errors, max.int(), "must be greater than or equal to `minReplicas`");
    }
    let target = spec.at("scaleTargetRef");
    validate_reference(&target, target.text_of("kind") != "ReplicationController", errors);
    for metric in spec.at("metrics").items() {
        self::validate_metric(&metric, errors);
    }
    let allows_zero = |metric: At| matches!(metric.text_of("type"), "Object" | "External");
    if min.is_set() && min.int() == 0 && !spec.at("metrics").items().any(allows_zero) {
        spec.at("metrics").forbidden(
            errors,
            "must specify at least one Object or External metric to support scaling to zero \
             replicas",
        );
    }
    for direction in ["behavior.scaleUp", "behavior.scaleDown"] {
        let rules = spec.at(direction);
        if rules.is_set() {
            validate_scaling_rules(&rules, errors);
        }
    }
    checks::non_negative(&min, errors);
    if max.int() == 0 {
        max.required(errors, "");
    } else if max.int() < 0 {
        max.invalid(errors, "must be greater than or equal to 1");
    }
}

fn validate_reference(reference: &At, needs_group: bool, errors: &mut FieldErrors) {
    for field in ["kind", "name"] {
        checks::required_format(&reference.at(field), errors, formats::path_segment);
    }
    let version = reference.at("apiVersion");
    let (group, rest) = version.text().split_once('/').unwrap_or_default();
    if rest.contains('/') {
        version.invalid(errors, format!("unexpected GroupVersion string: {}", version.text()));
    } else if needs_group && group.is_empty() {
        version.invalid_as(errors, version.text(), "apiVersion must specify API group");
    }
}

const METRICS: [(&str, &str); 5] = [
    ("Object", "object"),
    ("External", "external"),
    ("Pods", "pods"),
    ("Resource", "resource"),
    ("ContainerResource", "containerResource"),
];

fn validate_metric(metric: &At, errors: &mut FieldErrors) {
    const TYPES: [&str; 5] = ["ContainerResource", "External", "Object", "Pods", "Resource"];
    let kind = metric.at("type");
    let known = METRICS.iter().find(|(name, _)| *name == kind.text());
    if kind.is_empty() {
        kind.required(errors, "must specify a metric source type");
    }
    if known.is_none() {
        kind.not_supported(errors, &TYPES);
    }
    let given: Vec<&str> =
        METRICS.iter().map(|(_, field)| *field).filter(|field| metric.has(field)).collect();
    if let Some(field) = given.first() {
        let source = metric.at(field);
        validate_metric_source(field, &source, errors);
    }
    match known {
        Some((_, field)) if !metric.has(field) => {
            let message = "must populate information for the given metric source";
            metric.at(field).required(errors, message);
        }
        Some(_) => {}
        None => kind.not_supported(errors, &TYPES),
    }
    if given.len() != 1 {
        for field in given.iter().filter(|field| known.is_none_or(|(_, own)| own != *field)) {
            metric.at(field).forbidden(errors, "must populate the given metric source only");
        }
    }
}

fn validate_metric_source(kind: &str, source: &At, errors: &mut FieldErrors) {
    let by_resource = matches!(kind, "resource" | "containerResource");
    if by_resource && source.at("name").is_empty() {
        source.at("name").required(errors, "must specify a resource name");
    }
    match kind {
        "object" => validate_reference(&source.at("describedObject"), false, errors),
        "containerResource" => validate_container_source(source, errors),
        _ => {}
    }
    let target = source.at("target");
    let target_type = target.at("type");
    if target_type.is_empty() {
        target_type.required(errors, "must specify a metric target type");
    }
    if !matches!(target_type.text(), "Utilization" | "Value" | "AverageValue") {
        let message = "must be either Utilization, Value, or AverageValue";
        target_type.invalid_as(errors, target_type.text(), message);
    }
    for field in ["value", "averageValue"] {
        let amount = target.at(field);
        if amount.is_set() && Amount::from_json(amount.value) <= Some(Amount::ZERO) {
            amount.invalid_as(errors, amounts::format_quantity(amount.value), "must be positive");
        }
    }
    let utilization = target.at("averageUtilization");
    if utilization.is_set() && utilization.int() < 1 {
        utilization.invalid(errors, "must be greater than 0");
    }
    if !by_resource {
        return validate_named_metric(kind, source, errors);
    }
    match (utilization.is_set(), target.has("averageValue")) {
        (false, false) => {
            let message = "must set either a target raw value or a target utilization";
            utilization.required(errors, message);
        }
        (true, true) => {
            let message = "may not set both a target raw value and a target utilization";
            target.at("averageValue").forbidden(errors, message);
        }
        _ => {}
    }
}

fn validate_container_source(source: &At, errors: &mut FieldErrors) {
    let (name, container) = (source.at("name"), source.at("container"));
    if !name.is_empty() {
        amounts::validate_container_resource_name(name.text(), &name, errors);
    }
    if container.is_empty() {
        container.required(errors, "must specify a container");
    }
    checks::optional_format(&container, errors, formats::dns_label);
}

/// Validates the name and the target value of a pods, object or external metric.
fn validate_named_metric(kind: &str, source: &At, errors: &mut FieldErrors) {
    let (name, target) = (source.at("metric.name"), source.at("target"));
    if name.is_empty() {
        name.required(errors, "must specify a metric name");
    } else {
        checks::format(&name, errors, formats::path_segment);
    }
    let (value, average) = (target.at("value"), target.at("averageValue"));
    let message = match kind {
        "pods" => "must specify a positive target averageValue",
        "external" => "must set either a target value for metric or a per-pod target",
        _ => "must set either a target value or averageValue",
    };
    if !average.is_set() && (kind == "pods" || !value.is_set()) {
        average.required(errors, message);
    }
    if kind == "external" && value.is_set() && average.is_set() {
        let message = "may not set both a target value for metric and a per-pod target";
        value.forbidden(errors, message);
    }
}

fn validate_scaling_rules(rules: &At, errors: &mut FieldErrors) {
    let window = rules.at("stabilizationWindowSeconds");
    if window.int() < 0 {
        window.invalid(errors, "must be greater than or equal to zero");
    } else if window.int() > 3600 {
        window.invalid(errors, "must be less than or equal to 3600");
    }
    let select = rules.at("selectPolicy");
    checks::one_of_if_set(&select, errors, &["Disabled", "Max", "Min"]);
    let policies = rules.at("policies");
    if policies.is_empty() {
        policies.required(errors, NO_POLICY);
    }
    for policy in policies.items() {
        checks::one_of(&policy.at("type"), errors, &["Percent", "Pods"]);
        let (value, period) = (policy.at("value"), policy.at("periodSeconds"));
        for at in [&value, &period] {
            if at.int() <= 0 {
                at.invalid_as(errors, at.int(), "must be greater than zero");
            }
        }
        if period.int() > 1800 {
            period.invalid(errors, "must be less than or equal to 1800");
        }
    }
    amounts::validate_non_negative_quantity(&rules.at("tolerance"), errors);
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Reference", "The object that is scaled.", |object, _| {
        let target = at(object, "spec.scaleTargetRef");
        json!(format!("{}/{}", text(target, "kind"), text(target, "name")))
    }),
    Column::string("Targets", "The current and target value of each metric.", |object, _| {
        json!(format_metrics(object))
    }),
    Column::string("MinPods", "The minimum number of pods.", |object, _| {
        json!(scalar_or(at(object, "spec.minReplicas"), "<unset>"))
    }),
    Column::string("MaxPods", "The maximum number of pods.", |object, _| {
        json!(integer(object, "spec.maxReplicas"))
    }),
    Column::string("Replicas", "The current number of pods.", |object, _| {
        json!(integer(object, "status.currentReplicas"))
    }),
    AGE,
]);

/// Formats the metrics as `name: current/target`, for both API versions of the kind.
fn format_metrics(autoscaler: &Value) -> String {
    const DISPLAYED_MAX: usize = 2;
    if let Some(target) = at(autoscaler, "spec.targetCPUUtilizationPercentage").as_i64() {
        let measured = at(autoscaler, "status.currentCPUUtilizationPercentage");
        return format!("cpu: {}/{target}%", format_percent(measured, "<unknown>"));
    }
    let specs = items(autoscaler, "spec.metrics");
    if specs.is_empty() {
        return "<none>".to_owned();
    }
    let measured = items(autoscaler, "status.currentMetrics");
    let formatted: Vec<_> = specs
        .iter()
        .enumerate()
        .map(|(i, spec)| format_metric(spec, measured.get(i).unwrap_or(&Value::Null)))
        .collect();
    with_more(&formatted, DISPLAYED_MAX, ", ")
}

fn format_metric(spec: &Value, status: &Value) -> String {
    let source = match text(spec, "type") {
        "External" => "external",
        "Pods" => "pods",
        "Object" => "object",
        "Resource" => "resource",
        "ContainerResource" => "containerResource",
        _ => return "<unknown type>".to_owned(),
    };
    let (target, current) = (&spec[source]["target"], &status[source]["current"]);
    let value = |name: &str| scalar_or(&current[name], "<unknown>");
    let average = &target["averageValue"];
    match source {
        "pods" => format!("{}/{}", value("averageValue"), scalar_or(average, "0")),
        "resource" | "containerResource" => {
            let name = text(&spec[source], "name");
            if average.is_null() {
                let target_percent = format_percent(&target["averageUtilization"], "<auto>");
                let current_percent = format_percent(&current["averageUtilization"], "<unknown>");
                return format!("{name}: {current_percent}/{target_percent}");
            }
            format!("{name}: {}/{}", value("averageValue"), scalar_or(average, "0"))
        }
        _ if average.is_null() => {
            format!("{}/{}", value("value"), scalar_or(first(target, &["value"]), "0"))
        }
        _ => format!("{}/{} (avg)", value("averageValue"), scalar_or(average, "0")),
    }
}

fn format_percent(value: &Value, otherwise: &str) -> String {
    value.as_i64().map_or_else(|| otherwise.to_owned(), |percent| format!("{percent}%"))
}
