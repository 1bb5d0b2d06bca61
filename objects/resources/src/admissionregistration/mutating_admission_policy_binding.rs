//! MutatingAdmissionPolicyBinding: selects the resources to which a MutatingAdmissionPolicy
//! applies.

use api_base::status::FieldErrors;
use api_base::validation::at::At;
use registry::kind::{Hooks, Kind, NAMED};
use registry::rules::{Generation, ResourceRule};

use super::matching::validate_write_operations_only;
use super::validating_admission_policy_binding::{COLUMNS, default_binding, validate_common_spec};

/// The definition of the MutatingAdmissionPolicyBinding kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        known_finalizers: false,
        warnings: super::warn_reserved_name,
        default: default_binding,
        create: |binding, errors| {
            self::validate_binding(&binding.at("spec"), errors);
            super::reject_reserved_name(binding, errors);
        },
        update: |binding, _, errors| self::validate_binding(&binding.at("spec"), errors),
        ..NAMED
    },
    rule: ResourceRule {
        unconditional_update: false,
        generation: Generation::Content,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    behaviour: &super::parameter_access::BindingAccess { policies: "mutatingadmissionpolicies" },
    ..Kind::of("admissionregistration.k8s.io", "MutatingAdmissionPolicyBinding")
};

fn validate_binding(spec: &At, errors: &mut FieldErrors) {
    validate_common_spec(spec, errors);
    validate_write_operations_only(&spec.at("matchResources"), errors);
}
