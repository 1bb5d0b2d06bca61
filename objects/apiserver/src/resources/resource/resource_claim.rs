//! ResourceClaim: devices that a pod needs.

use schema::Value;
use serde_json::json;

use super::devices;
use crate::registry::kind::{Hooks, Kind, NAMED};
use crate::registry::rules::{ResourceRule, StatusMetadata};
use crate::status::FieldErrors;
use crate::tables::columns::{AGE, Column, NAME, Printer};
use crate::tables::read::{at, count, is_being_deleted};
use crate::validation::at::At;
use crate::validation::checks;
use crate::validation::edit::with;

/// What the server knows of ResourceClaim.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        default: |claim| with(claim, "spec", devices::default_claim),
        create: |claim, errors| devices::claim(&claim.at("spec"), errors),
        update: |new, old, errors| {
            checks::immutable_unshown(&new.at("spec"), &old.at("spec"), errors);
        },
        status: |new, _, errors| status(&new.at("status"), errors),
        ..NAMED
    },
    rule: ResourceRule {
        returns_deleted: true,
        status_metadata: StatusMetadata::KeepAll,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("resource.k8s.io", "ResourceClaim")
};

/// Who may use the devices.
fn status(status: &At, errors: &mut FieldErrors) {
    let users = status.at("reservedFor");
    for user in users.items() {
        for field in ["resource", "name", "uid"] {
            checks::required(&user.at(field), errors);
        }
    }
    checks::unique(users.items().map(|it| it.text_of("uid")), errors, |index, errors, uid| {
        users.index(index).duplicate_as(errors, uid);
    });
    if !users.is_empty() && !status.has("allocation") {
        users.forbidden(errors, "may not be specified when `allocated` is not set");
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("State", "Whether devices are set aside for it.", |object, _| {
        json!(claim_state(object))
    }),
    AGE,
]);

fn claim_state(claim: &Value) -> String {
    let deleted = is_being_deleted(claim);
    let allocated = !at(claim, "status.allocation").is_null();
    let reserved = allocated && count(claim, "status.reservedFor") > 0;
    let states = [
        (deleted, "deleted"),
        (!allocated && !deleted, "pending"),
        (allocated, "allocated"),
        (reserved, "reserved"),
    ];
    states.iter().filter(|(is, _)| *is).map(|(_, state)| *state).collect::<Vec<_>>().join(",")
}
