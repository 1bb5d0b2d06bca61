//! ReplicaSet: maintains a given number of pods from one template.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, NAME, Printer};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, ensure_object, fill};
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule, Scale};
use schema::Value;

use super::workload;
use crate::core::pod;
use crate::core::workload::columns::{CONTAINERS, CURRENT, DESIRED, IMAGES, READY, SELECTOR};
use crate::core::workload::replicas::{validate_counts, validate_replica_subsets};
use crate::core::workload::template::validate_selector_and_template;

/// The definition of the ReplicaSet kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        drop_disabled_fields: pod::drop_disabled_workload_fields,
        name: NameRule::Subdomain,
        default,
        prepare_status: |new, old| edit::take_from(new, old, "spec"),
        warnings: workload::warnings,
        create: |object, errors| validate_spec(&object.at("spec"), errors),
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
    ..Kind::of("apps", "ReplicaSet")
};

fn default(object: &mut Value) {
    pod::default_template(object, "spec.template");
    if let Some(spec) = ensure_object(object, "spec") {
        fill(spec, "replicas", 1);
    }
}

fn validate_spec(spec: &At, errors: &mut FieldErrors) {
    checks::non_negative(&spec.at("replicas"), errors);
    checks::non_negative(&spec.at("minReadySeconds"), errors);
    // Compat: kube-apiserver's error message mentions "deployment" for a ReplicaSet too.
    validate_selector_and_template(spec, "deployment", errors);
}

fn validate_update(new: &At, old: &At, errors: &mut FieldErrors) {
    validate_spec(&new.at("spec"), errors);
    workload::validate_selector_update(new, old, errors);
}

fn validate_status(new: &At, _: &At, errors: &mut FieldErrors) {
    let status = new.at("status");
    validate_counts(
        &status,
        &[
            "replicas",
            "fullyLabeledReplicas",
            "readyReplicas",
            "availableReplicas",
            "observedGeneration",
            "terminatingReplicas",
        ],
        errors,
    );
    let parts = ["fullyLabeledReplicas", "readyReplicas", "availableReplicas"];
    validate_replica_subsets(&status, &parts, errors);
}

const COLUMNS: Printer =
    Printer::of(&[NAME, DESIRED, CURRENT, READY, AGE, CONTAINERS, IMAGES, SELECTOR]);
