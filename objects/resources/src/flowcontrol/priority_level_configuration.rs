//! PriorityLevelConfiguration: limits how many requests of a priority level run concurrently.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, text};
use api_base::validation::at::At;
use api_base::validation::checks;
use api_base::validation::edit::{self, ensure_object, fill, fill_zero};
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule, StatusMetadata};
use schema::Value;
use serde_json::json;

use super::defaults::LEVELS;
use super::validation;

/// The defaults, validation, storage rules and table columns of PriorityLevelConfiguration.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        default: default_level,
        prepare_status: |new, old| registry::object::keep(new, old, "generateName"),
        create: validate_level,
        update: |it, _, errors| validate_level(it, errors),
        status: validation::validate_status,
        ..GENERIC
    },
    rule: ResourceRule {
        generation: Generation::Spec,
        status_metadata: StatusMetadata::KeepAll,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("flowcontrol.apiserver.k8s.io", "PriorityLevelConfiguration")
};

fn default_level(level: &mut Value) {
    let Some(spec) = ensure_object(level, "spec") else { return };
    edit::with(spec, "exempt", |exempt| {
        fill(exempt, "nominalConcurrencyShares", 0);
        fill(exempt, "lendablePercent", 0);
    });
    edit::with(spec, "limited", |limited| {
        fill(limited, "nominalConcurrencyShares", 30);
        fill(limited, "lendablePercent", 0);
        edit::with(limited, "limitResponse.queuing", |queuing| {
            fill_zero(queuing, "handSize", 8);
            fill_zero(queuing, "queues", 64);
            fill_zero(queuing, "queueLengthLimit", 50);
        });
    });
}

fn validate_level(object: &At, errors: &mut FieldErrors) {
    const ZERO_SHARES: &str = "flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares";
    let annotations = object.at("metadata.annotations");
    if annotations.key(ZERO_SHARES).is_set() {
        annotations.forbidden(errors, format!("annotation '{ZERO_SHARES}' is forbidden"));
    }
    let spec = object.at("spec");
    let (kind, limited) = (spec.at("type"), spec.at("limited"));
    if (kind.text() == "Exempt") != (object.text_of("metadata.name") == "exempt") {
        kind.invalid_as(errors, kind.text(), "must be 'Exempt' if and only if `name` is 'exempt'");
    }
    match kind.text() {
        "Limited" if limited.is_set() => validate_limited(&limited, errors),
        "Exempt" => validate_shares(&spec.at("exempt"), errors),
        _ => checks::optional_one_of(&kind, errors, &["Exempt", "Limited"]),
    }
    validation::validate_mandatory(
        object,
        &LEVELS,
        "flowcontrol/v1.PriorityLevelConfigurationSpec",
        errors,
    );
    validate_members(&spec, errors);
}

/// Validates that the members of the spec match their types. Compat: kube-apiserver generates these
/// rules, so they run last and their errors have no detail.
fn validate_members(spec: &At, errors: &mut FieldErrors) {
    let (kind, exempt, limited) = (spec.at("type"), spec.at("exempt"), spec.at("limited"));
    if exempt.is_set() && kind.text() != "Exempt" {
        exempt.forbidden(errors, "");
    }
    validate_member(&kind, "Limited", &limited, errors);
    if limited.is_set() {
        let response = limited.at("limitResponse");
        validate_member(&response.at("type"), "Queue", &response.at("queuing"), errors);
    }
}

fn validate_member(kind: &At, owner: &str, member: &At, errors: &mut FieldErrors) {
    match (kind.text() == owner, member.is_set()) {
        (true, false) => member.required(errors, ""),
        (false, true) => member.forbidden(errors, ""),
        _ => {}
    }
    checks::required(kind, errors);
}

fn validate_limited(limited: &At, errors: &mut FieldErrors) {
    validate_shares(limited, errors);
    let response = limited.at("limitResponse");
    let (kind, queuing) = (response.at("type"), response.at("queuing"));
    checks::optional_one_of(&kind, errors, &["Queue", "Reject"]);
    if kind.text() == "Queue" && queuing.is_set() {
        validate_queues(&queuing, errors);
    }
    let borrowing = limited.at("borrowingLimitPercent");
    if borrowing.int() < 0 {
        borrowing.invalid(errors, "if specified, must be a non-negative integer");
    }
}

fn validate_shares(part: &At, errors: &mut FieldErrors) {
    let shares = part.at("nominalConcurrencyShares");
    if shares.int() < 0 {
        shares.invalid(errors, "must be a non-negative integer");
    }
    checks::in_range(&part.at("lendablePercent"), errors, 0, 100);
}

fn validate_queues(queuing: &At, errors: &mut FieldErrors) {
    let numbers = ["queueLengthLimit", "queues", "handSize"].map(|field| queuing.at(field));
    for number in numbers.iter().filter(|number| number.int() <= 0) {
        number.invalid(errors, "must be positive");
    }
    let [_, queues, hand] = numbers;
    let (count, size) = (queues.int(), hand.int());
    if count > 10_000_000 {
        queues.invalid(errors, "must not be greater than 10000000");
    }
    if size > 0 && size > count {
        hand.invalid(errors, format!("should not be greater than queues ({count})"));
    } else if (count as f64).log2() * size as f64 > 60.0 {
        let bits = format!("required entropy bits of deckSize {count} and handSize {size}");
        hand.invalid(errors, format!("{bits} should not be greater than 60"));
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Type", "Whether the level is limited.", |object, _| {
        json!(text(object, "spec.type"))
    }),
    Column::string("NominalConcurrencyShares", "The share of server concurrency.", |object, _| {
        limited_cell(object, "nominalConcurrencyShares")
    }),
    Column::string("Queues", "The number of queues.", |object, _| {
        limited_cell(object, "limitResponse.queuing.queues")
    }),
    Column::string("HandSize", "The number of queues per flow.", |object, _| {
        limited_cell(object, "limitResponse.queuing.handSize")
    }),
    Column::string("QueueLengthLimit", "The maximum length of a queue.", |object, _| {
        limited_cell(object, "limitResponse.queuing.queueLengthLimit")
    }),
    AGE,
]);

fn limited_cell(level: &Value, path: &'static str) -> Value {
    match at(at(level, "spec.limited"), path) {
        Value::Null => json!("<none>"),
        number => number.clone(),
    }
}
