//! MutatingWebhookConfiguration: webhooks that mutate objects during admission.

use api_base::validation::edit::{each, fill};
use registry::kind::{Hooks, Kind};
use registry::rules::{Generation, ResourceRule};

use super::webhooks::{COLUMNS, default_webhook};

/// The definition of the MutatingWebhookConfiguration kind.
pub(crate) const KIND: Kind = Kind {
    hooks: Hooks {
        default: |object| {
            each(object, "webhooks", |webhook| {
                default_webhook(webhook);
                fill(webhook, "reinvocationPolicy", "Never");
            });
        },
        ..super::validating_webhook_configuration::KIND.hooks
    },
    rule: ResourceRule {
        unconditional_update: false,
        generation: Generation::Content,
        counts_empty_parts: true,
        ..ResourceRule::BASE
    },
    printer: COLUMNS,
    ..Kind::of("admissionregistration.k8s.io", "MutatingWebhookConfiguration")
};
