//! The admission plugins MutatingAdmissionPolicy and ValidatingAdmissionPolicy, which use CEL
//! expressions to mutate or reject writes.
//!
//! `policy` parses policies and bindings, `selection` finds the policies that apply to a request,
//! and `parameters` looks up their parameters. `validation` evaluates a validating policy and
//! `validating` enforces the result. `patch` and `mutating` do the same for a mutating policy.
//!
//! Invariants: policies never apply to policies or bindings, so that a broken policy can always be
//! removed. A policy without a binding has no effect. Order: by policy name, then by binding name.

mod metrics;
mod mutating;
mod parameters;
mod patch;
mod policy;
mod selection;
mod validating;
mod validation;

pub(super) use mutating::MutatingAdmissionPolicy;
pub(super) use selection::StaticPolicy;
pub(super) use validating::ValidatingAdmissionPolicy;

/// Yields after an expensive evaluation, so that other requests on this thread can run and the
/// current request can time out.
async fn yield_if_slow(start: std::time::Instant) {
    if start.elapsed().as_millis() > 0 {
        tokio::task::yield_now().await;
    }
}
