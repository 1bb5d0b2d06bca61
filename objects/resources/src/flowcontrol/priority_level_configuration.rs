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
        prepare_status: |new, old| edit::take_from(new, old, "spec"),
        create: validate_level,
        update: |it, _, errors| validate_level(it, errors),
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
    let spec = object.at("spec");
    let (kind, limited) = (spec.at("type"), spec.at("limited"));
    let exempt = object.text_of("metadata.name") == "exempt";
    let known = matches!(kind.text(), "Exempt" | "Limited");
    if known && (kind.text() == "Exempt") != exempt {
        kind.invalid(errors, "must be 'Exempt' if and only if `name` is 'exempt'");
    }
    if kind.text() == "Limited" && spec.has("exempt") {
        spec.at("exempt").forbidden(errors, "");
    }
    match kind.text() {
        "Limited" if !limited.is_set() => limited.required(errors, ""),
        "Limited" => validate_limited(&limited, errors),
        "Exempt" => {
            validate_shares(&spec.at("exempt"), errors);
            if limited.is_set() {
                limited.forbidden(errors, "must be nil if the type is not Limited");
            }
        }
        _ => {
            checks::required_one_of(&kind, errors, &["Exempt", "Limited"]);
            for part in ["exempt", "limited"].map(|field| spec.at(field)) {
                if part.is_set() {
                    part.forbidden(errors, "");
                }
            }
            let response = limited.at("limitResponse");
            let (kind, queuing) = (response.at("type"), response.at("queuing"));
            if limited.is_set() {
                checks::required(&kind, errors);
            }
            if queuing.is_set() && kind.text() != "Queue" {
                queuing.forbidden(errors, "");
            }
        }
    }
    validation::validate_mandatory(object, &LEVELS, errors);
}

fn validate_limited(limited: &At, errors: &mut FieldErrors) {
    validate_shares(limited, errors);
    let response = limited.at("limitResponse");
    let (kind, queuing) = (response.at("type"), response.at("queuing"));
    checks::required_one_of(&kind, errors, &["Queue", "Reject"]);
    match (kind.text(), queuing.is_set()) {
        ("Queue", false) => queuing.required(errors, ""),
        ("Queue", true) => validate_queues(&queuing, errors),
        (_, false) => {}
        _ => queuing.forbidden(errors, ""),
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
    if size > count.max(0) {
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
