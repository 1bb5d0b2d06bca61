//! Type-checks the expressions of each ValidatingAdmissionPolicy against the schemas of the kinds
//! that it matches, and writes the warnings to `status.typeChecking`.
//!
//! Invariant: a policy is checked once for each generation. A warning does not stop the policy from
//! being enforced.

mod shapes;

use std::collections::BTreeSet;
use std::sync::Arc;

use cel_rules::Shape;
use cel_rules::admission::{AdmissionCompiler, ExpressionFault, Purpose};
use controller_runtime::api::Api;
use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, queue_changes, reconcile_keys};
use controller_runtime::error::{Error, ReconcileResult, ignore_not_found};
use controller_runtime::message::join_truncated;
use controller_runtime::queue::Queue;
use futures::FutureExt as _;
use k8s_openapi::api::admissionregistration::v1::{
    ValidatingAdmissionPolicy, ValidatingAdmissionPolicySpec,
};
use kube::api::{Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};

use self::shapes::{KindName, KindShapes};

const NAME: &str = "validatingadmissionpolicy-status";
/// Compat: no more kinds are checked after one rule has named this many.
const KINDS_MAX: usize = 10;
/// The maximum number of resource lookups for a policy. A rule matches every combination of its
/// groups, versions and resources.
const LOOKUPS_MAX: usize = 10_000;
/// The limit for all warnings of a policy. They quote an expression for each error and each kind.
const WARNINGS_BYTES_MAX: usize = 256 * 1024;

/// Runs the controller until the shutdown.
pub async fn run(context: Context) {
    let policies = context.informer::<ValidatingAdmissionPolicy>();
    if !all_synced!(context, policies) {
        return;
    }
    let queue = Queue::new();
    queue_changes(&policies, &queue, |_| true);
    let it = Arc::new((context.client.clone(), policies));
    reconcile_keys(&context, NAME, 1, &queue, &it, |(client, policies), key| {
        reconcile(client.clone(), policies.get(key)).boxed()
    })
    .await;
}

async fn reconcile(
    client: Client,
    policy: Option<Arc<ValidatingAdmissionPolicy>>,
) -> ReconcileResult {
    let Some(policy) = policy else { return Ok(None) };
    let generation = policy.metadata.generation;
    let observed = policy.status.as_ref().and_then(|status| status.observed_generation);
    let Some(spec) = policy.spec.as_ref().filter(|_| observed < generation) else {
        return Ok(None);
    };
    let warnings = warnings(spec, compilers(client.clone(), spec).await?);
    // Use a merge patch. An apply would remove `typeChecking` together with its last warning, but
    // the field shows that the check ran.
    let checking = json!({"expressionWarnings": warnings});
    let status = Patch::Merge(json!({
        "metadata": {"resourceVersion": policy.resource_version()},
        "status": {"observedGeneration": generation, "typeChecking": checking},
    }));
    let (api, by) = (Api::<ValidatingAdmissionPolicy>::all(client), PatchParams::apply(NAME));
    ignore_not_found(api.patch_status(&policy.name_any(), &by, &status).await)?;
    Ok(None)
}

/// Returns one compiler for each kind that the policy matches and that has a schema.
async fn compilers(
    client: Client,
    spec: &ValidatingAdmissionPolicySpec,
) -> Result<Vec<(KindName, AdmissionCompiler)>, Error> {
    let mut shapes = KindShapes::new(client);
    let mut params = None;
    if let Some(kind) = &spec.param_kind {
        let api_version = kind.api_version.as_deref().unwrap_or_default();
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let kind = KindName::new(group, version, kind.kind.as_deref().unwrap_or_default());
        params = Some(shapes.shape(&kind).await?.unwrap_or_else(Shape::any));
    }
    let mut compilers = Vec::new();
    for kind in named_kinds(&mut shapes, spec).await? {
        let Some(shape) = shapes.shape(&kind).await? else { continue };
        let mut compiler = AdmissionCompiler::new(false)
            .with_shape("object", &shape)
            .with_shape("oldObject", &shape);
        if let Some(params) = &params {
            compiler = compiler.with_shape("params", params);
        }
        for variable in spec.variables.iter().flatten() {
            compiler.define(&variable.name, &variable.expression);
        }
        compilers.push((kind, compiler));
    }
    Ok(compilers)
}

/// Returns the kinds that the policy's rules name without wildcards or subresources.
async fn named_kinds(
    shapes: &mut KindShapes,
    spec: &ValidatingAdmissionPolicySpec,
) -> Result<BTreeSet<KindName>, Error> {
    // Keep only valid names, because they become parts of URL paths and a rule may contain any
    // text.
    let plain = |names: &Option<Vec<String>>| -> BTreeSet<String> {
        let is_plain =
            |name: &&String| name.is_empty() || values::formats::dns_subdomain(name).is_empty();
        names.iter().flatten().filter(is_plain).cloned().collect()
    };
    let (mut kinds, mut lookups) = (BTreeSet::new(), 0);
    let rules = spec.match_constraints.as_ref().and_then(|it| it.resource_rules.as_deref());
    for rule in rules.unwrap_or_default() {
        let full = kinds.len() + KINDS_MAX;
        let [groups, versions, resources] =
            [&rule.api_groups, &rule.api_versions, &rule.resources].map(plain);
        for group in groups.iter().filter(|_| !versions.is_empty() && !resources.is_empty()) {
            for version in &versions {
                for resource in &resources {
                    kinds.extend(shapes.kind(group, version, resource).await?);
                    lookups += 1;
                    if kinds.len() == full || lookups == LOOKUPS_MAX {
                        return Ok(kinds);
                    }
                }
            }
        }
    }
    Ok(kinds)
}

fn warnings(
    spec: &ValidatingAdmissionPolicySpec,
    mut compilers: Vec<(KindName, AdmissionCompiler)>,
) -> Vec<Value> {
    let (mut warnings, mut bytes_left) = (Vec::new(), WARNINGS_BYTES_MAX);
    for (index, validation) in spec.validations.iter().flatten().enumerate() {
        let message = validation.message_expression.iter().map(|it| ("messageExpression", it));
        for (field, text) in [("expression", &validation.expression)].into_iter().chain(message) {
            let faults = compilers.iter_mut().filter_map(|(kind, compiler)| {
                match compiler.compile(text, Purpose::Variable).program {
                    Err(ExpressionFault::Compilation(error)) => Some(format!("{kind}: {error}\n")),
                    _ => None,
                }
            });
            let warning = join_truncated(faults, "\n", bytes_left);
            bytes_left = bytes_left.saturating_sub(warning.len());
            if !warning.is_empty() {
                let place = format!("spec.validations[{index}].{field}");
                warnings.push(json!({"fieldRef": place, "warning": warning}));
            }
            if bytes_left == 0 {
                return warnings;
            }
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn type_warnings_end_at_their_limit() {
        let validations = vec![json!({"expression": "a".repeat(4096)}); 100];
        let spec = serde_json::from_value(json!({"validations": validations})).unwrap();
        let compiler = (KindName::new("", "v1", "Pod"), AdmissionCompiler::new(false));
        let found = warnings(&spec, vec![compiler]);
        let bytes: usize = found.iter().map(|it| it["warning"].as_str().unwrap().len()).sum();
        assert_eq!(bytes, WARNINGS_BYTES_MAX);
    }
}
