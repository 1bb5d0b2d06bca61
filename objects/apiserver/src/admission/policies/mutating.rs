//! The MutatingAdmissionPolicy plugin. Each mutation sees the result of the previous mutations.

use std::time::Instant;

use async_trait::async_trait;
use cel_rules::admission::{Expression, Purpose, RequestValues, patch_json};
use cel_rules::limits::OBJECT_COST_MAX;
use schema::Value;

use super::metrics::{PolicyMetrics, check_labels};
use super::patch::{self, MutationError};
use super::selection::{Invocation, PolicyDenial, PolicySelection, PolicySource};
use crate::metrics::MetricFamily;
use crate::registry::{Mutation, Plugin, Registry, object};
use crate::resources::admission_request::AdmissionRequest;
use crate::resources::admission_request::view::RequestView;
use crate::status::{Reason, Status, quoted};

/// The MutatingAdmissionPolicy admission plugin.
#[derive(Debug)]
pub(crate) struct MutatingPolicies {
    source: PolicySource,
    metrics: PolicyMetrics<3>,
}

impl MutatingPolicies {
    pub(crate) fn new() -> Self {
        Self {
            source: PolicySource::new(
                "mutatingadmissionpolicies",
                "mutatingadmissionpolicybindings",
            ),
            metrics: PolicyMetrics::new(
                "apiserver_mutating_admission_policy",
                ["error_type", "policy", "policy_binding"],
            ),
        }
    }
}

#[async_trait]
impl Plugin for MutatingPolicies {
    fn has_rules(&self, registry: &Registry) -> bool {
        self.source.may_have_bindings(registry)
    }

    async fn mutate(&self, registry: &Registry, mutation: &mut Mutation<'_>) -> Result<(), Status> {
        let request = AdmissionRequest::for_mutation(registry, mutation);
        let PolicySelection { invocations, denials } = self.source.select(&request).await?;
        if invocations.is_empty() {
            return reject_if_denied(&request, &denials);
        }
        let (namespace, metrics) = (request.namespace_object().await?, &self.metrics);
        let mut round = PolicyRound { registry, metrics, namespace, denials, has_patched: false };
        for invocation in &invocations {
            round.invoke(invocation, mutation).await?;
        }
        // Compat: any patch triggers a reinvocation round, also for the policy that produced the
        // patch.
        if round.has_patched && mutation.rounds.number() == 0 {
            mutation.rounds.record_change();
        }
        reject_if_denied(&AdmissionRequest::for_mutation(registry, mutation), &round.denials)
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        self.metrics.collect()
    }
}

/// One pass of all policies over an object.
struct PolicyRound<'a> {
    registry: &'a Registry,
    metrics: &'a PolicyMetrics<3>,
    namespace: Value,
    denials: Vec<PolicyDenial>,
    has_patched: bool,
}

impl PolicyRound<'_> {
    async fn invoke(
        &mut self,
        invocation: &Invocation,
        mutation: &mut Mutation<'_>,
    ) -> Result<(), Status> {
        let Invocation { policy, binding, resource, params } = invocation;
        let id = format!("{} {}", binding.name, object::text(params, "name"));
        if !mutation.rounds.includes(&id) {
            return Ok(());
        }
        let request = AdmissionRequest::for_mutation(self.registry, mutation);
        let (mut objects, view) =
            (request.versioned_objects(resource).await?, RequestView::new(&request, resource));
        let values = RequestValues { params, ..view.values(&objects) };
        let matches = view.matches_conditions(&policy.conditions, values, &policy.variables);
        if matches.map_err(|message| self.fail(invocation, message.to_string())) != Ok(true) {
            return Ok(());
        }
        let mut is_changed = false;
        for step in &policy.mutations {
            let start = Instant::now();
            let patched = self.patch(invocation, step, mutation, &view, &objects);
            let failure = patched.as_ref().err().map(|error| match error {
                MutationError::Policy(message) => message.as_str(),
                MutationError::Request(status) => status.message.as_str(),
            });
            self.metrics.record_check(check_labels(invocation, failure), start.elapsed());
            self.has_patched |= patched.is_ok();
            match patched {
                Ok(patched) if patched == objects[0] => {}
                Ok(patched) => {
                    let warnings = self
                        .registry
                        .apply_mutated(mutation.target, resource, patched, mutation.new)
                        .await?;
                    mutation.context.warnings.add(&warnings);
                    objects = AdmissionRequest::for_mutation(self.registry, mutation)
                        .versioned_objects(resource)
                        .await?;
                    is_changed = true;
                }
                Err(MutationError::Policy(message)) => self.fail(invocation, message),
                Err(MutationError::Request(status)) => return Err(status),
            }
            super::yield_if_slow(start).await;
        }
        mutation.rounds.record_call(&id, is_changed, policy.allows_reinvocation);
        Ok(())
    }

    /// Applies one mutation to the new object and returns the result.
    fn patch(
        &self,
        invocation: &Invocation,
        (purpose, expression): &(Purpose, Expression),
        mutation: &Mutation<'_>,
        view: &RequestView,
        objects: &[Value; 2],
    ) -> Result<Value, MutationError> {
        let (Invocation { policy, resource, params, .. }, target) = (invocation, mutation.target);
        let values = RequestValues { params, namespace: &self.namespace, ..view.values(objects) };
        let value = view.evaluator(values, &policy.variables, OBJECT_COST_MAX).evaluate(expression);
        let value = value.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        let value = patch_json(&value).map_err(|error| error.to_string())?;
        if *purpose == Purpose::JsonPatch {
            let patched = patch::json_patch(target, resource, &objects[0], &value)?;
            return Ok(self.registry.decode_mutated(target, resource, patched)?);
        }
        let merged = patch::apply_configuration(target, resource, &objects[0], value)?;
        Ok(self
            .registry
            .decode_mutated(target, resource, merged)
            .map_err(|status| status.message)?)
    }

    fn fail(&mut self, invocation: &Invocation, message: String) {
        if !invocation.policy.ignores_errors {
            self.denials.push(invocation.denial(message, Reason::Invalid));
        }
    }
}

/// Rejects the request if there are any denials. *Errors*: 403, with the first denial as the
/// message and all denials as causes.
fn reject_if_denied(
    request: &AdmissionRequest<'_>,
    denials: &[PolicyDenial],
) -> Result<(), Status> {
    let Some(first) = denials.first() else { return Ok(()) };
    let describe = |PolicyDenial { policy, binding, message, .. }: &PolicyDenial| match binding {
        Some(binding) => {
            format!("policy '{policy}' with binding '{binding}' denied request: {message}")
        }
        None => format!("policy {} denied request: {message}", quoted(policy)),
    };
    let reason = first.reason.unwrap_or(Reason::Forbidden);
    let status = Status { message: describe(first), reason, ..request.forbidden("") };
    Err(denials.iter().fold(status, |status, denial| status.with_cause("", describe(denial), "")))
}
