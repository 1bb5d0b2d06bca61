//! The admission plugins MutatingAdmissionPolicy and ValidatingAdmissionPolicy: expressions in CEL
//! change what is written, or refuse it.
//!
//! `policy` reads policies and bindings, `selection` finds those that apply to a request,
//! `parameters` their parameters. `validation` evaluates a validating policy and `validating` acts
//! on its result; `patch` and `mutating` do the same for a mutating one.
//!
//! Invariants: no policy applies to policies or bindings, so that a broken one can be removed; a
//! policy without a binding does nothing. Order: by the names of policies, then of bindings.

mod metrics;
mod mutating;
pub(super) mod parameters;
mod patch;
mod policy;
mod selection;
mod validating;
mod validation;

pub(super) use mutating::MutatingPolicies;
pub(super) use validating::ValidatingPolicies;

/// Lets the other requests of this thread run after a costly evaluation, and lets this one time
/// out.
async fn yield_if_slow(began: std::time::Instant) {
    if began.elapsed().as_millis() > 0 {
        tokio::task::yield_now().await;
    }
}
