//! ResourceClaimTemplate: a template from which a separate ResourceClaim is created for each pod.

use api_base::validation::checks;
use api_base::validation::edit::with;
use registry::kind::{Hooks, Kind, NAMED};
use registry::rules::ResourceRule;

use super::claim_access::ClaimAccess;
use super::device_class::COLUMNS;
use super::devices;

/// The defaults, validation, storage rules and table columns of ResourceClaimTemplate.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        default: |template| with(template, "spec.spec", devices::default_claim),
        create: |template, errors| devices::validate_claim(&template.at("spec.spec"), errors),
        update: |new, old, errors| checks::immutable(&new.at("spec"), &old.at("spec"), errors),
        ..NAMED
    },
    rule: ResourceRule { returns_deleted: true, ..ResourceRule::BASE },
    printer: COLUMNS,
    behaviour: &ClaimAccess { requests: "spec.spec.devices.requests" },
    ..Kind::of("resource.k8s.io", "ResourceClaimTemplate")
};
