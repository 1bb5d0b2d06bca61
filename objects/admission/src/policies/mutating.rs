//! The MutatingAdmissionPolicy plugin. Each mutation sees the result of the previous mutations.

use std::time::Instant;

use api_base::metrics::MetricFamily;
use api_base::status::{Reason, Status, quoted};
use async_trait::async_trait;
use cel_rules::admission::{Expression, Purpose, RequestValues, patch_json};
use cel_rules::limits::OBJECT_COST_MAX;
use registry::admission::{AdmissionAttributes, AdmissionOperation, ClusterView, Phase, Plugin};
use registry::object;
use schema::Value;

use super::metrics::{CheckFailure, PolicyMetrics, check_labels};
use super::patch::{self, MutationError};
use super::selection::{Invocation, PolicyDenial, PolicySelection, PolicySource, StaticPolicy};
use crate::request::AdmissionRequest;
use crate::request::view::RequestView;
use crate::static_manifests::StaticSource;

/// The MutatingAdmissionPolicy admission plugin.
#[derive(Debug)]
pub(crate) struct MutatingAdmissionPolicy {
    source: PolicySource,
    metrics: PolicyMetrics<3>,
}

impl MutatingAdmissionPolicy {
    pub(crate) fn new(manifests: StaticSource<StaticPolicy>) -> Self {
        Self {
            source: PolicySource::new(
                "mutatingadmissionpolicies",
                "mutatingadmissionpolicybindings",
                manifests,
            ),
            metrics: PolicyMetrics::new(
                "apiserver_mutating_admission_policy",
                ["error_type", "policy", "policy_binding"],
            ),
        }
    }
}

#[async_trait]
#[outline::bodies]
impl Plugin for MutatingAdmissionPolicy {
    fn handles(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        phase: Phase,
    ) -> bool {
        phase == Phase::Mutating
            && request.operation != AdmissionOperation::Delete
            && self.source.may_match(request, cluster)
    }

    async fn mutate(
        &self,
        cluster: ClusterView<'_>,
        attributes: &AdmissionAttributes<'_>,
        new: &mut Value,
    ) -> Result<(), Status> {
        let request = AdmissionRequest::new(cluster, attributes, new, Phase::Mutating);
        let PolicySelection { invocations, denials } = self.source.select(&request).await?;
        if invocations.is_empty() {
            return reject_if_denied(&request, &denials);
        }
        let (namespace, metrics) = (request.namespace_object().await?, &self.metrics);
        let mut round =
            PolicyRound { cluster, attributes, metrics, namespace, denials, has_patched: false };
        for invocation in &invocations {
            round.invoke(invocation, new).await?;
        }
        // Compat: any patch triggers a reinvocation round, also for the policy that produced the
        // patch.
        if round.has_patched && attributes.reinvocation().number() == 0 {
            attributes.reinvocation().record_change();
        }
        reject_if_denied(&round.request(new), &round.denials)
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        self.metrics.collect()
    }
}

/// One pass of all policies over an object.
struct PolicyRound<'a> {
    cluster: ClusterView<'a>,
    attributes: &'a AdmissionAttributes<'a>,
    metrics: &'a PolicyMetrics<3>,
    namespace: Value,
    denials: Vec<PolicyDenial>,
    has_patched: bool,
}

impl<'a> PolicyRound<'a> {
    fn request<'r>(&self, new: &'r Value) -> AdmissionRequest<'r>
    where
        'a: 'r,
    {
        AdmissionRequest::new(self.cluster, self.attributes, new, Phase::Mutating)
    }

    async fn invoke(&mut self, invocation: &Invocation, new: &mut Value) -> Result<(), Status> {
        let Invocation { policy, binding, resource, params } = invocation;
        let id = format!("{} {}", binding.name, object::text(params, "name"));
        if !self.attributes.reinvocation().includes(&id) {
            return Ok(());
        }
        let request = self.request(new);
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
            let patched = self.patch(invocation, step, &view, &objects);
            let failure = patched.as_ref().err().map(|error| match error {
                MutationError::Policy(failure, _) => *failure,
                MutationError::Request(_) => CheckFailure::Invalid,
            });
            self.metrics.record_check(check_labels(invocation, failure), start.elapsed());
            self.has_patched |= patched.is_ok();
            match patched {
                Ok(patched) if patched == objects[0] => {}
                Ok(patched) => {
                    let warnings = self
                        .cluster
                        .apply_mutated(self.attributes.target, resource, patched, new)
                        .await?;
                    self.attributes.context.warnings.add(&warnings);
                    objects = self.request(new).versioned_objects(resource).await?;
                    is_changed = true;
                }
                Err(MutationError::Policy(_, message)) => self.fail(invocation, message),
                Err(MutationError::Request(status)) => return Err(status),
            }
            super::yield_if_slow(start).await;
        }
        self.attributes.reinvocation().record_call(&id, is_changed, policy.allows_reinvocation);
        Ok(())
    }

    /// Applies one mutation to the new object and returns the result.
    fn patch(
        &self,
        invocation: &Invocation,
        (purpose, expression): &(Purpose, Expression),
        view: &RequestView,
        objects: &[Value; 2],
    ) -> Result<Value, MutationError> {
        let (Invocation { policy, resource, params, .. }, target) =
            (invocation, self.attributes.target);
        let values = RequestValues { params, namespace: &self.namespace, ..view.values(objects) };
        let value = view.evaluator(values, &policy.variables, OBJECT_COST_MAX).evaluate(expression);
        let value = value
            .map_err(|error| MutationError::Policy(CheckFailure::Budget, error.to_string()))?
            .map_err(|error| {
                MutationError::Policy(CheckFailure::from(&error), error.to_string())
            })?;
        let value = patch_json(&value).map_err(|error| error.to_string())?;
        if *purpose == Purpose::JsonPatch {
            let patched = patch::json_patch(target, resource, &objects[0], &value)?;
            return Ok(self.cluster.decode_mutated(target, resource, patched)?);
        }
        let merged = patch::apply_configuration(target, resource, &objects[0], value)?;
        Ok(self
            .cluster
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
