//! CSIDriver: describes the capabilities of a storage driver.

use std::collections::HashSet;

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, boolean_or, items, text, texts};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, ensure_object, fill, set};
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule};
use schema::Value;
use serde_json::json;

/// The defaults, validation, storage rules and table columns of CSIDriver.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default: default_driver,
        warnings,
        create: |it, errors| validate_driver(&it.at("spec"), errors),
        update: |new, old, errors| {
            let (spec, was) = (new.at("spec"), old.at("spec"));
            validate_driver(&spec, errors);
            let reported = spec.reported_as("attachedRequired");
            checks::immutable(
                &reported.with(spec.at("attachRequired").value),
                &was.at("attachRequired"),
                errors,
            );
            let field = "volumeLifecycleModes";
            checks::immutable(&spec.at(field), &was.at(field), errors);
        },
        ..GENERIC
    },
    rule: ResourceRule {
        generation: Generation::SpecFromNone,
        unconditional_update: false,
        returns_deleted: true,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("storage.k8s.io", "CSIDriver")
};

fn default_driver(driver: &mut Value) {
    let Some(spec) = ensure_object(driver, "spec") else { return };
    fill(spec, "attachRequired", true);
    for field in [
        "podInfoOnMount",
        "storageCapacity",
        "requiresRepublish",
        "seLinuxMount",
        "preventPodSchedulingIfMissing",
    ] {
        fill(spec, field, false);
    }
    fill(spec, "fsGroupPolicy", "ReadWriteOnceWithFSType");
    if edit::is_zero(spec.get("volumeLifecycleModes")) {
        set(spec, "volumeLifecycleModes", json!(["Persistent"]));
    }
}

fn warnings(new: &Value, old: Option<&Value>) -> Vec<String> {
    const MESSAGE: &str = "spec.serviceAccountTokenInSecrets is unset; if supported by this CSI \
        driver, set to true to prevent possible logging of tokens in volume attributes";
    let tokens = items(new, "spec.tokenRequests");
    let has_new_tokens =
        !tokens.is_empty() && old.is_none_or(|old| items(old, "spec.tokenRequests") != tokens);
    let is_unset = at(new, "spec.serviceAccountTokenInSecrets").is_null();
    (has_new_tokens && is_unset).then(|| MESSAGE.to_owned()).into_iter().collect()
}

fn validate_driver(spec: &At, errors: &mut FieldErrors) {
    let policies = ["File", "None", "ReadWriteOnceWithFSType"];
    checks::one_of_if_set(&spec.at("fsGroupPolicy"), errors, &policies);
    let tokens = spec.at("tokenRequests");
    let mut audiences = HashSet::new();
    for token in tokens.items() {
        let (audience, seconds) = (token.at("audience"), token.at("expirationSeconds"));
        if !audiences.insert(audience.text()) {
            audience.duplicate_as(errors, audience.text());
        } else if seconds.is_set() && seconds.int() < 600 {
            seconds.invalid(errors, "may not specify a duration less than 10 minutes");
        } else if seconds.int() > 1 << 32 {
            seconds.invalid(errors, "may not specify a duration larger than 2^32 seconds");
        }
    }
    let modes = spec.at("volumeLifecycleModes");
    for mode in modes.items() {
        // Compat: an unsupported mode is reported on the list, not on the item.
        checks::one_of(&modes.with(mode.value), errors, &["Persistent", "Ephemeral"]);
    }
    let period = spec.at("nodeAllocatableUpdatePeriodSeconds");
    if period.is_set() && period.int() < 10 {
        period.invalid(errors, "must be greater than or equal to 10 seconds");
    }
    let in_secrets = spec.at("serviceAccountTokenInSecrets");
    if in_secrets.is_set() && tokens.is_empty() {
        let message = "serviceAccountTokenInSecrets is set but no tokenRequests are specified";
        in_secrets.invalid(errors, message);
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::boolean("AttachRequired", "Whether volumes are attached first.", |object, _| {
        json!(boolean_or(object, "spec.attachRequired", true))
    }),
    Column::boolean("PodInfoOnMount", "Whether mounts pass pod information.", |object, _| {
        json!(boolean_or(object, "spec.podInfoOnMount", false))
    }),
    Column::boolean("StorageCapacity", "Whether capacities are published.", |object, _| {
        json!(boolean_or(object, "spec.storageCapacity", false))
    }),
    Column::string("TokenRequests", "The audiences of the driver's tokens.", |object, _| match at(
        object,
        "spec.tokenRequests",
    ) {
        Value::Null => json!("<unset>"),
        _ => {
            let requests = items(object, "spec.tokenRequests").iter();
            let audiences: Vec<_> = requests.map(|r| text(r, "audience")).collect();
            json!(audiences.join(","))
        }
    }),
    Column::boolean("RequiresRepublish", "Whether mounts are renewed.", |object, _| {
        json!(boolean_or(object, "spec.requiresRepublish", false))
    }),
    Column::string("Modes", "The supported volume lifecycle modes.", |object, _| {
        let modes = texts(object, "spec.volumeLifecycleModes").join(",");
        json!(if modes.is_empty() { "<none>".to_owned() } else { modes })
    }),
    AGE,
]);
