//! Finds the policies that apply to a request, with their bindings and parameters.

use std::collections::BTreeMap;
use std::sync::Arc;

use api_base::status::{Reason, Status};
use registry::ServedResource;
use registry::admission::{AdmissionAttributes, ClusterView};
use resources::admissionregistration::GROUP;
use schema::Value;

use super::parameters::ParameterError;
use super::policy::{AdmissionPolicy, PolicyBinding};
use crate::request::AdmissionRequest;
use crate::request::configured::Configurations;
use crate::static_manifests::{StaticManifests, StaticSource};

/// The source of the validating or the mutating admission policies, and of their bindings.
#[derive(Debug)]
pub(super) struct PolicySource {
    policies: Configurations<AdmissionPolicy>,
    bindings: Configurations<PolicyBinding>,
    manifests: StaticSource<StaticPolicy>,
}

/// A policy from a static manifest, with its bindings.
#[derive(Debug)]
pub(crate) struct StaticPolicy {
    policy: Arc<AdmissionPolicy>,
    bindings: Vec<Arc<PolicyBinding>>,
}

impl StaticPolicy {
    pub(crate) fn from_manifests(manifests: &StaticManifests) -> Vec<Self> {
        let compile = |(name, policy): (&String, &Value)| {
            let bindings =
                manifests.bindings.values().filter(|it| it["spec"]["policyName"] == *name);
            let bindings = bindings.map(PolicyBinding::read).map(Arc::new).collect();
            Self { policy: Arc::new(AdmissionPolicy::read(policy)), bindings }
        };
        manifests.configurations.iter().map(compile).collect()
    }
}

/// One evaluation of a policy, for one binding and one parameter object.
pub(super) struct Invocation {
    pub(super) policy: Arc<AdmissionPolicy>,
    pub(super) binding: Arc<PolicyBinding>,
    /// The resource in whose API version the policy sees the objects.
    pub(super) resource: Arc<ServedResource>,
    /// The parameter object, or null if there are no parameters.
    pub(super) params: Value,
}

/// A policy's denial of a request.
pub(super) struct PolicyDenial {
    pub(super) policy: String,
    /// The name of the binding, or `None` if the policy itself is misconfigured.
    pub(super) binding: Option<String>,
    pub(super) message: String,
    /// The status reason, or `None` if the denial is due to a configuration error.
    pub(super) reason: Option<Reason>,
}

/// The policy invocations and the configuration errors that apply to a request.
#[derive(Default)]
pub(super) struct PolicySelection {
    pub(super) invocations: Vec<Invocation>,
    /// The denials from misconfigured policies and bindings whose failure policy is not `Ignore`.
    pub(super) denials: Vec<PolicyDenial>,
}

impl Invocation {
    pub(super) fn denial(&self, message: String, reason: Reason) -> PolicyDenial {
        let (policy, binding) = (self.policy.name.clone(), Some(self.binding.name.clone()));
        PolicyDenial { policy, binding, message, reason: Some(reason) }
    }
}

impl PolicySource {
    /// Creates a source from the plural resource names of the policies and of the bindings.
    pub(super) fn new(
        policies: &'static str,
        bindings: &'static str,
        manifests: StaticSource<StaticPolicy>,
    ) -> Self {
        Self {
            policies: Configurations::new(policies, AdmissionPolicy::read),
            bindings: Configurations::new(bindings, PolicyBinding::read),
            manifests,
        }
    }

    /// Returns whether any policy may have to see the request.
    pub(super) fn may_match(
        &self,
        request: &AdmissionAttributes<'_>,
        cluster: ClusterView<'_>,
    ) -> bool {
        !request.context.is_admitted
            && (self.manifests.is_some()
                || !is_for_policy(request) && self.bindings.may_exist(cluster))
    }

    /// Selects the policies and bindings that apply to a request. *Errors*: the policies have not
    /// been loaded yet.
    pub(super) async fn select(
        &self,
        request: &AdmissionRequest<'_>,
    ) -> Result<PolicySelection, Status> {
        let mut selection = PolicySelection::default();
        if let Some(manifests) = &self.manifests {
            for StaticPolicy { policy, bindings } in manifests.current().iter() {
                if let Err(problem) =
                    selection.add(request, policy, &Vec::from_iter(bindings)).await
                {
                    selection.record_misconfiguration(policy, None, &problem);
                }
            }
        }
        if is_for_policy(request.attributes) {
            return Ok(selection);
        }
        let policies = self.policies.all(request.cluster).await?;
        let bindings = self.bindings.all(request.cluster).await?;
        let mut by_policy: BTreeMap<&str, Vec<&Arc<PolicyBinding>>> = BTreeMap::new();
        for binding in bindings.iter() {
            by_policy.entry(&binding.policy).or_default().push(binding);
        }
        for (name, bindings) in by_policy {
            let Some(policy) = policies.get(name) else { continue };
            if let Err(problem) = selection.add(request, policy, &bindings).await {
                selection.record_misconfiguration(policy, None, &problem);
            }
        }
        Ok(selection)
    }
}

/// Returns whether a request writes a policy or a binding. Stored policies do not see such a
/// request, so that a broken policy can always be removed.
fn is_for_policy(request: &AdmissionAttributes<'_>) -> bool {
    let resource = &request.target.resource;
    resource.group() == GROUP && resource.kind().contains("AdmissionPolicy")
}

impl PolicySelection {
    /// Adds the invocations of one policy. *Errors*: the policy is misconfigured.
    async fn add(
        &mut self,
        request: &AdmissionRequest<'_>,
        policy: &Arc<AdmissionPolicy>,
        bindings: &[&Arc<PolicyBinding>],
    ) -> Result<(), ParameterError> {
        let version = request.version_for(&policy.filter).await;
        let Some(resource) = version? else { return Ok(()) };
        let parameter_resource = policy.parameter_kind.as_ref().map(|kind| {
            let found = kind.resolve(&request.cluster.catalogue());
            found.ok_or_else(|| ParameterError::UnknownKind(kind.clone()))
        });
        let parameter_resource = parameter_resource.transpose()?;
        for &binding in bindings {
            match resolve_parameters(request, binding, parameter_resource.as_deref()).await {
                Ok(all) => self.invocations.extend(all.into_iter().map(|params| Invocation {
                    policy: Arc::clone(policy),
                    binding: Arc::clone(binding),
                    resource: Arc::clone(&resource),
                    params,
                })),
                Err(problem) => {
                    self.record_misconfiguration(policy, Some(binding.name.clone()), &problem)
                }
            }
        }
        Ok(())
    }

    fn record_misconfiguration(
        &mut self,
        policy: &AdmissionPolicy,
        binding: Option<String>,
        problem: &ParameterError,
    ) {
        if !policy.ignores_errors {
            let subject = if binding.is_some() { "binding" } else { "policy" };
            let message = format!("failed to configure {subject}: {problem}");
            let policy = policy.name.clone();
            self.denials.push(PolicyDenial { policy, binding, message, reason: None });
        }
    }
}

/// Returns one `params` value for each evaluation of the policy, or an empty list if the binding
/// does not match the request.
async fn resolve_parameters(
    request: &AdmissionRequest<'_>,
    binding: &PolicyBinding,
    resource: Option<&ServedResource>,
) -> Result<Vec<Value>, ParameterError> {
    if let Some(filter) = &binding.filter
        && request.version_for(filter).await?.is_none()
    {
        return Ok(Vec::new());
    }
    match binding.parameters.as_ref().zip(resource) {
        Some((reference, resource)) => {
            reference.find(request.cluster, resource, request.namespace()).await
        }
        None => Ok(vec![Value::Null]),
    }
}
