//! Signers of certificates: their names, and permissions to act for them.

use std::sync::Arc;

use values::formats;

use crate::access::action::{ActedOn, Action};
use crate::access::authz::Authorizers;
use crate::access::user::MASTERS;
use crate::registry::RequestContext;
use crate::status::FieldErrors;
use crate::validation::at::At;
use crate::validation::checks;

/// The shortest life that a pod may ask for its certificate.
pub(super) const LIFE_SECONDS_MIN: i64 = 3600;

/// The longest: a day from a signer of Kubernetes, 91 days from others.
pub(super) fn life_seconds_max(signer: &str) -> i64 {
    let domain = signer.split('/').next().unwrap_or_default();
    if domain == "kubernetes.io" || domain.ends_with(".kubernetes.io") { 86_400 } else { 7_862_400 }
}

/// Whether the user has this verb on a signer, or on all signers of its domain.
pub(super) fn may(context: &RequestContext, verb: &str, signer: &str) -> bool {
    let domain = signer.split('/').next().unwrap_or_default();
    let all = format!("{domain}/*");
    let signers =
        ActedOn { group: "certificates.k8s.io", resource: "signers", ..Default::default() };
    let allows = |authorizers: &Arc<Authorizers>| {
        let may = |name| Action::on(&context.user, verb, ActedOn { name, ..signers });
        [signer, &all].into_iter().any(|name| authorizers.allow(&may(name)))
    };
    context.user.is_in(MASTERS) || context.authorizers.as_ref().is_some_and(allows)
}

/// The name of a signer: a domain, a slash, a path.
pub(super) fn signer_name(name: &At, errors: &mut FieldErrors) {
    if !checks::required(name, errors) {
        return;
    }
    let Some((domain, path)) = name.text().split_once('/').filter(|(_, path)| !path.contains('/'))
    else {
        let words = "must be a fully qualified domain and path of the form \
            'example.com/signer-name'";
        return name.invalid(errors, words);
    };
    for (part, form) in [
        (domain, formats::dns_label as formats::Format),
        (path, formats::dns_subdomain as formats::Format),
    ] {
        let faults = part.split('.').map(|label| (label, form(label)));
        // Compat: only one part is reported.
        let first = faults.into_iter().find(|(_, faults)| !faults.is_empty());
        let (label, faults) = first.unwrap_or_default();
        for fault in faults {
            name.invalid_as(errors, part, format!("validating label \"{label}\": {fault}"));
        }
    }
    if !domain.contains('.') {
        let words = "should be a domain with at least two segments separated by dots";
        name.invalid_as(errors, domain, words);
    }
}
