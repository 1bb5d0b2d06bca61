//! ValidatingWebhookConfiguration: webhooks that reject writes during admission.

use api_base::validation::edit::each;
use api_base::validation::metadata::NameRule;
use registry::kind::{GENERIC, Hooks, Kind};
use registry::rules::{Generation, ResourceRule};

use super::webhooks::{COLUMNS, default_webhook, validate_webhooks, warnings};

/// The definition of the ValidatingWebhookConfiguration kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        name: NameRule::Subdomain,
        known_finalizers: false,
        warnings,
        default: |object| each(object, "webhooks", default_webhook),
        create: |object, errors| {
            validate_webhooks(object, None, errors);
            super::reject_reserved_name(object, errors);
        },
        update: |object, old, errors| validate_webhooks(object, Some(old), errors),
        ..GENERIC
    },
    rule: ResourceRule {
        unconditional_update: false,
        generation: Generation::Content,
        counts_empty_parts: true,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("admissionregistration.k8s.io", "ValidatingWebhookConfiguration")
};
