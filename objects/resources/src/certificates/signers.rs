//! Certificate signers: validation of their names, and authorization to act for them.

use std::sync::Arc;

use api_base::access::action::{ActedOn, Action};
use api_base::access::authz::Authorizers;
use api_base::access::user::MASTERS;
use api_base::status::FieldErrors;
use api_base::validation::at::At;
use api_base::validation::checks;
use registry::RequestContext;
use schema::Value;
use values::formats;

/// The shortest certificate lifetime that a pod may request.
pub(super) const LIFE_SECONDS_MIN: i64 = 3600;

/// Returns the longest certificate lifetime that a pod may request: one day from a Kubernetes
/// signer, and 91 days from other signers.
pub(super) fn life_seconds_max(signer: &str) -> i64 {
    let domain = signer.split('/').next().unwrap_or_default();
    if domain == "kubernetes.io" || domain.ends_with(".kubernetes.io") { 86_400 } else { 7_862_400 }
}

/// Returns whether the user is authorized for `verb` on the signer, or on all signers in its
/// domain.
pub fn is_authorized_for_signer(context: &RequestContext, verb: &str, signer: &str) -> bool {
    let domain = signer.split('/').next().unwrap_or_default();
    let all = format!("{domain}/*");
    let signers =
        ActedOn { group: "certificates.k8s.io", resource: "signers", ..Default::default() };
    let allows = |authorizers: &Arc<Authorizers>| {
        let action = |name| Action::on(&context.user, verb, ActedOn { name, ..signers });
        [signer, &all].into_iter().any(|name| authorizers.allow(&action(name)))
    };
    context.user.is_in(MASTERS) || context.authorizers.as_ref().is_some_and(allows)
}

/// Validates a signer name, which has the form `domain/path`.
pub(super) fn validate_signer_name(name: &At, errors: &mut FieldErrors) {
    if !checks::required(name, errors) {
        return;
    }
    let Some((domain, path)) = name.text().split_once('/').filter(|(_, path)| !path.contains('/'))
    else {
        let message = "must be a fully qualified domain and path of the form \
            'example.com/signer-name'";
        return name.invalid(errors, message);
    };
    const DOMAIN_BYTES_MAX: usize = 253;
    const NAME_BYTES_MAX: usize = 571;
    if domain.len() > DOMAIN_BYTES_MAX {
        name.too_long(errors, DOMAIN_BYTES_MAX);
    }
    for (part, form) in [
        (domain, formats::dns_label as formats::Format),
        (path, formats::dns_subdomain as formats::Format),
    ] {
        let faults = part.split('.').map(|label| (label, form(label)));
        // Compat: only the first invalid label of the domain, and of the path, is reported.
        let first = faults.into_iter().find(|(_, faults)| !faults.is_empty());
        let (label, faults) = first.unwrap_or_default();
        for fault in faults {
            name.invalid_as(errors, part, format!("validating label \"{label}\": {fault}"));
        }
    }
    if !domain.contains('.') {
        let message = "should be a domain with at least two segments separated by dots";
        name.invalid_as(errors, domain, message);
    }
    if name.text().len() > NAME_BYTES_MAX {
        name.too_long(errors, NAME_BYTES_MAX);
    }
}

/// Validates the annotations that a pod passes to its signer.
pub(super) fn validate_user_annotations(annotations: &At, errors: &mut FieldErrors) {
    const BYTES_MAX: usize = 256 * 1024;
    let mut bytes = 0;
    for (key, value) in annotations.entries() {
        bytes += key.len() + value.text().len();
        let key = Value::from(key.to_lowercase());
        let key = annotations.with(&key);
        checks::required_format(&key, errors, formats::qualified_name);
        if !key.text().contains('/') && formats::qualified_name(key.text()).is_empty() {
            key.invalid(errors, "must be a domain-prefixed key (such as \"acme.io/foo\")");
        }
    }
    if bytes > BYTES_MAX {
        annotations.too_long(errors, BYTES_MAX);
    }
}
