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
            source: PolicySource::of(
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
        let request = AdmissionRequest::of_mutation(registry, mutation);
        let PolicySelection { invocations, denials } = self.source.select(&request).await?;
        if invocations.is_empty() {
            return refuse(&request, &denials);
        }
        let (namespace, metrics) = (request.namespace_object().await?, &self.metrics);
        let mut round = PolicyRound { registry, metrics, namespace, denials, has_patched: false };
        for invocation in &invocations {
            round.invoke(invocation, mutation).await?;
        }
        // Compat: any patch triggers a reinvocation round, also for the policy that produced the
        // patch.
        if round.has_patched && mutation.rounds.number() == 0 {
            mutation.rounds.changed();
        }
        refuse(&AdmissionRequest::of_mutation(registry, mutation), &round.denials)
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
        let Invocation { policy, binding, row, params } = invocation;
        let id = format!("{} {}", binding.name, object::text(params, "name"));
        if !mutation.rounds.includes(&id) {
            return Ok(());
        }
        let request = AdmissionRequest::of_mutation(self.registry, mutation);
        let (mut objects, view) = (request.shown(row).await?, RequestView::new(&request, row));
        let values = RequestValues { params, ..view.values(&objects) };
        let matches = view.meets(&policy.conditions, values, &policy.variables);
        if matches.map_err(|why| self.fail(invocation, why.to_string())) != Ok(true) {
            return Ok(());
        }
        let mut is_changed = false;
        for step in &policy.mutations {
            let began = Instant::now();
            let patched = self.patch(invocation, step, mutation, &view, &objects);
            let failure = patched.as_ref().err().map(|error| match error {
                MutationError::Policy(why) => why.as_str(),
                MutationError::Request(status) => status.message.as_str(),
            });
            self.metrics.count(check_labels(invocation, failure), began.elapsed());
            self.has_patched |= patched.is_ok();
            match patched {
                Ok(patched) if patched == objects[0] => {}
                Ok(patched) => {
                    let said = self
                        .registry
                        .take_back(mutation.target, row, patched, mutation.new)
                        .await?;
                    mutation.context.warnings.add(&said);
                    objects =
                        AdmissionRequest::of_mutation(self.registry, mutation).shown(row).await?;
                    is_changed = true;
                }
                Err(MutationError::Policy(why)) => self.fail(invocation, why),
                Err(MutationError::Request(status)) => return Err(status),
            }
            super::yield_if_slow(began).await;
        }
        mutation.rounds.asked(&id, is_changed, policy.wants_again);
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
        let (Invocation { policy, row, params, .. }, target) = (invocation, mutation.target);
        let values = RequestValues { params, namespace: &self.namespace, ..view.values(objects) };
        let value = view.evaluator(values, &policy.variables, OBJECT_COST_MAX).evaluate(expression);
        let value = value.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        let value = patch_json(&value).map_err(|error| error.to_string())?;
        if *purpose == Purpose::JsonPatch {
            let patched = patch::json_patch(target, row, &objects[0], &value)?;
            return Ok(self.registry.read_shown(target, row, patched)?);
        }
        let merged = patch::apply_configuration(target, row, &objects[0], value)?;
        Ok(self.registry.read_shown(target, row, merged).map_err(|status| status.message)?)
    }

    fn fail(&mut self, invocation: &Invocation, why: String) {
        if !invocation.policy.ignores_errors {
            self.denials.push(invocation.denial(why, Reason::Invalid));
        }
    }
}

/// Rejects the request if there are any denials. *Errors*: 403, with the first denial as the
/// message and all denials as causes.
fn refuse(request: &AdmissionRequest<'_>, denials: &[PolicyDenial]) -> Result<(), Status> {
    let Some(first) = denials.first() else { return Ok(()) };
    let sentence = |PolicyDenial { policy, binding, message, .. }: &PolicyDenial| match binding {
        Some(binding) => {
            format!("policy '{policy}' with binding '{binding}' denied request: {message}")
        }
        None => format!("policy {} denied request: {message}", quoted(policy)),
    };
    let reason = first.reason.unwrap_or(Reason::Forbidden);
    let status = Status { message: sentence(first), reason, ..request.forbidden("") };
    Err(denials.iter().fold(status, |status, denial| status.with_cause("", sentence(denial), "")))
}
