//! ResourceClaim: a request for the devices that a pod needs.

use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::{at, count, is_being_deleted};
use api_base::validation::checks;
use api_base::validation::edit::{drop_disabled, each, with};
use registry::kind::{Hooks, Kind, NAMED};
use registry::rules::{ResourceRule, StatusMetadata};
use schema::Value;
use serde_json::json;

use super::claim_access::ClaimAccess;
use super::{claim_status, devices};

/// The defaults, validation, storage rules and table columns of ResourceClaim.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        default: |claim| {
            with(claim, "spec", devices::default_claim);
            each(claim, "status.allocation.devices.results", devices::default_tolerations);
        },
        drop_disabled_fields: |new, old| {
            drop_disabled(new, old, "spec", devices::DERIVED_ATTRIBUTES);
            drop_disabled(new, old, "status.allocation.devices", &["results.skipNodeOperations"]);
        },
        create: |claim, errors| devices::validate_claim(&claim.at("spec"), errors),
        update: |new, old, errors| {
            checks::immutable_without_value(&new.at("spec"), &old.at("spec"), errors);
        },
        prepare_status: claim_status::drop_deallocated,
        status: claim_status::validate,
        ..NAMED
    },
    rule: ResourceRule {
        returns_deleted: true,
        status_metadata: StatusMetadata::KeepAll,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    behaviour: &ClaimAccess { requests: "spec.devices.requests" },
    ..Kind::of("resource.k8s.io", "ResourceClaim")
};

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("State", "The allocation state of the claim.", |object, _| {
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
