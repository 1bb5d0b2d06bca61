//! Lease: records which client holds a lock or role, and since when.

use api_base::status::FieldErrors;
use api_base::tables::columns::{AGE, Column, NAME, Printer};
use api_base::tables::read::text;
use api_base::validation::at::At;
use api_base::validation::metadata::NameRule;
use api_base::validation::{checks, edit};
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::ResourceRule;
use serde_json::json;

/// The namespace of the nodes' heartbeat Leases.
pub const NODE_LEASE_NAMESPACE: &str = "kube-node-lease";

/// The definition of the Lease kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        known_finalizers: false,
        drop_disabled_fields: |new, old| {
            for field in ["strategy", "preferredHolder"] {
                edit::drop_disabled(new, old, "spec", &[field]);
            }
        },
        create: |lease, errors| self::validate_spec(&lease.at("spec"), errors),
        update: |lease, _, errors| self::validate_spec(&lease.at("spec"), errors),
        ..GENERIC
    },
    rule: ResourceRule {
        create_on_update: true,
        unconditional_update: false,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("coordination.k8s.io", "Lease")
};

fn validate_spec(spec: &At, errors: &mut FieldErrors) {
    let duration = spec.at("leaseDurationSeconds");
    if duration.is_set() && duration.int() <= 0 {
        duration.invalid(errors, "must be greater than 0");
    }
    checks::non_negative(&spec.at("leaseTransitions"), errors);
    let strategy = spec.at("strategy");
    if !spec.at("preferredHolder").is_empty() && strategy.is_empty() {
        let message = "may only be specified if `strategy` is defined";
        spec.at("preferredHolder").forbidden(errors, message);
    }
}

const COLUMNS: Printer = Printer::of(&[
    NAME,
    Column::string("Holder", "The identity of the lease's holder.", |object, _| {
        json!(text(object, "spec.holderIdentity"))
    }),
    AGE,
]);
