//! Pod eviction: a deletion that must be allowed by the pod's PodDisruptionBudget.
//!
//! Invariant: an eviction that the budget does not allow deletes nothing, and an allowed eviction
//! is counted in the budget before the pod is deleted.

use api_base::selector::LabelSelector;
use api_base::status::{FieldErrors, FieldPath, Reason, Status, success};
use registry::deletion::check_preconditions;
use registry::object::{self, set_condition};
use registry::options::DeleteOptions;
use registry::request::{Creation, RequestContext, Target, VerbResponse};
use registry::state::Attempt;
use registry::write::{UpdatePart, WriteSpec};
use registry::{Registry, strict};
use schema::Value;
use serde_json::{Map, json};

/// The maximum number of pending evictions in a budget's `disruptedPods`.
const DISRUPTED_PODS_MAX: usize = 2000;
const BUDGET_CAUSE: &str = "DisruptionBudget";
/// The maximum number of eviction attempts when the pod keeps changing concurrently.
const ATTEMPTS_MAX: usize = 20;

/// How long the permission to evict a pod remains valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EvictionPermit {
    /// The pod may be evicted even if it changes, because it has finished, is already being
    /// deleted, has no budget, or has been counted in its budget.
    Unconditional,
    /// The pod may be evicted only while it is unchanged, because it would count against its budget
    /// if it became ready.
    IfUnchanged,
}

/// Deletes a pod if its disruption budget allows the eviction.
pub(super) async fn evict(
    registry: &Registry,
    creation: Creation<'_>,
) -> Result<VerbResponse, Status> {
    let Creation { context, target, input, options } = creation;
    let body = registry.body_type(target)?;
    strict::report_findings(input.findings, options.field_validation, &body)?;
    let eviction = input.value;
    if object::text(&eviction, "name") != target.name {
        return Err(Status::bad_request("name in URL does not match name in Eviction object"));
    }
    let mut delete = delete_options(&target.name, &eviction["deleteOptions"])?;
    delete.dry_run |= options.dry_run;
    let request = Eviction { registry, context, target, dry_run: delete.dry_run };
    let resource = &*target.resource;
    let not_found = || Status::not_found(resource.group(), resource.plural(), &target.name);
    let mut first_uid = None;
    let mut attempts = 0;
    loop {
        attempts += 1;
        let pod = registry.get_latest(resource, &target.namespace, &target.name).await?;
        let pod = pod.ok_or_else(not_found)?;
        // Order: check the preconditions first, so that an eviction meant for a different pod does
        // not use up the budget.
        check_preconditions(resource, &delete, &pod)?;
        // The eviction never goes on to a successor with the same name.
        let uid = object::text(&pod.value, "uid");
        if first_uid.get_or_insert_with(|| uid.to_owned()) != uid {
            return Err(not_found());
        }
        let permit = request.check_permitted(&pod.value).await?;
        let mut delete = delete.clone();
        delete.preconditions.uid = Some(uid.to_owned());
        if permit == EvictionPermit::IfUnchanged {
            delete.preconditions.resource_version = Some(pod.revision.to_string());
        }
        match request.delete(delete).await {
            // If the client's own precondition failed, the next attempt reports that.
            Err(rejection) if rejection.reason == Reason::Conflict && attempts < ATTEMPTS_MAX => {}
            result => return result.map(|()| VerbResponse::status(201, success(Some(201), None))),
        }
    }
}

/// An eviction request that is being processed.
struct Eviction<'a> {
    registry: &'a Registry,
    context: &'a RequestContext,
    /// The `eviction` subresource of the pod.
    target: &'a Target,
    dry_run: bool,
}

impl Eviction<'_> {
    /// Decides whether a pod may be evicted, and counts the eviction in its budget if necessary.
    async fn check_permitted(&self, pod: &Value) -> Result<EvictionPermit, Status> {
        match pod["status"]["phase"].as_str().unwrap_or_default() {
            _ if object::is_deleting(pod) => Ok(EvictionPermit::Unconditional),
            "Succeeded" | "Failed" => Ok(EvictionPermit::Unconditional),
            "Pending" => Ok(EvictionPermit::IfUnchanged),
            _ => self.take_from_budget(pod).await,
        }
    }

    async fn delete(&self, mut delete: DeleteOptions) -> Result<(), Status> {
        let pod_target = Target { subresource: None, ..self.target.clone() };
        if !self.dry_run {
            self.mark_disrupted(self.target, &mut delete).await?;
        }
        // The eviction has already passed admission, so webhooks and policies do not see the
        // deletion.
        let context = RequestContext { is_admitted: true, ..self.context.clone() };
        self.registry.delete_object(&context, &pod_target, &delete).await.map(drop)
    }

    /// Sets the `DisruptionTarget` condition on the pod. A resourceVersion precondition of the
    /// deletion is checked here, and is then replaced with the resourceVersion of this write.
    async fn mark_disrupted(
        &self,
        target: &Target,
        delete: &mut DeleteOptions,
    ) -> Result<(), Status> {
        let spec = WriteSpec::for_subresource(target, UpdatePart::Prepared, false);
        let now = self.registry.seams().now_text();
        let requested = delete.clone();
        let changed = self
            .registry
            .guaranteed_update(self.context, &spec, |current| {
                let current = current.expect("an eviction does not create");
                check_preconditions(&target.resource, &requested, current)?;
                let mut pod = current.value.clone();
                let condition = json!({
                    "type": "DisruptionTarget",
                    "status": "True",
                    "reason": "EvictionByEvictionAPI",
                    "message": "Eviction API: evicting",
                    "lastProbeTime": null,
                    "lastTransitionTime": now,
                });
                set_condition(&mut pod, condition);
                Ok(pod)
            })
            .await?;
        if let Some(version) = &mut delete.preconditions.resource_version {
            *version = changed.revision.to_string();
        }
        Ok(())
    }

    /// Counts the eviction in the disruption budget that covers the pod, if there is such a budget
    /// and the pod counts against it.
    async fn take_from_budget(&self, pod: &Value) -> Result<EvictionPermit, Status> {
        let registry = self.registry;
        let Some(resource) = registry.resource("policy", "v1", "poddisruptionbudgets") else {
            return Ok(EvictionPermit::Unconditional);
        };
        let budgets = Target {
            resource: resource.clone(),
            namespace: self.target.namespace.clone(),
            name: String::new(),
            subresource: None,
        };
        let listed = registry.list(self.context, &budgets, &Default::default()).await?;
        let mut matching = Vec::new();
        for item in &listed.items {
            let budget: Value = serde_json::from_slice(&item.json()).map_err(Status::internal)?;
            // Compat: a budget without a selector matches no pods, and a budget with an empty
            // selector matches all pods.
            let selector = LabelSelector::from_object(&budget["spec"]["selector"]);
            if selector.is_ok_and(|selector| selector.matches(&pod["metadata"]["labels"])) {
                matching.push(item.name().to_owned());
            }
        }
        let name = match matching.as_slice() {
            [] => return Ok(EvictionPermit::Unconditional),
            [one] => one.clone(),
            _ => {
                return Err(Status::plain(
                    500,
                    Reason::Unknown,
                    "This pod has more than one PodDisruptionBudget, which the eviction \
                     subresource does not support.",
                ));
            }
        };
        let mut writing =
            registry.begin_write(&resource, "update", &self.target.namespace, &name).await?;
        loop {
            let Some(current) = writing.current.clone() else {
                return Ok(EvictionPermit::Unconditional);
            };
            let counted = match count_eviction(&current.value, pod, &registry.seams().now_text()) {
                Ok(counted) => counted,
                Err(rejection) => {
                    if writing.was_stale().await? {
                        continue;
                    }
                    return Err(rejection);
                }
            };
            let Some(mut counted) = counted else {
                if writing.was_stale().await? {
                    continue;
                }
                return Ok(EvictionPermit::IfUnchanged);
            };
            registry.track_own_status(&resource, &current.value, &mut counted);
            if let Attempt::Done(_) = writing.write(&counted, self.dry_run).await? {
                return Ok(EvictionPermit::Unconditional);
            }
        }
    }
}

/// Parses the `deleteOptions` of an Eviction.
fn delete_options(name: &str, body: &Value) -> Result<DeleteOptions, Status> {
    if body.is_null() {
        return Ok(DeleteOptions::default());
    }
    let option = "ignoreStoreReadErrorWithClusterBreakingPotential";
    if body[option].as_bool() == Some(true) {
        let mut errors = FieldErrors::new();
        let path = FieldPath::new("deleteOptions").child(option);
        let message = "can not be set for pod eviction, try after removing the option";
        errors.invalid(&path, true, message);
        return Err(Status::invalid("policy", "Eviction", name, errors));
    }
    DeleteOptions::from_body(body)
}

fn is_ready(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.into_iter().any(|c| c["type"] == "Ready" && c["status"] == "True")
}

/// Returns the budget updated for one more eviction, or `None` if the pod does not count against
/// the budget.
fn count_eviction(budget: &Value, pod: &Value, now: &str) -> Result<Option<Value>, Status> {
    let status = &budget["status"];
    let number = |field: &str| status[field].as_i64().unwrap_or(0);
    let (healthy, desired) = (number("currentHealthy"), number("desiredHealthy"));
    if !is_ready(pod) {
        let policy = budget["spec"]["unhealthyPodEvictionPolicy"].as_str();
        if policy == Some("AlwaysAllow") || (healthy >= desired && desired > 0) {
            return Ok(None);
        }
    }
    let name = object::text(budget, "name");
    if number("observedGeneration") < object::integer(budget, "generation").unwrap_or(0) {
        let message =
            format!("The disruption budget {name} is still being processed by the server.");
        return Err(budget_violation(10).with_cause(BUDGET_CAUSE, message, ""));
    }
    let disrupted = status["disruptedPods"].as_object().map_or(0, Map::len);
    if let Some(rejection) = check_counts(name, number("disruptionsAllowed"), disrupted) {
        return Err(rejection);
    }
    if number("disruptionsAllowed") == 0 {
        return Err(budget_violation(0).with_cause(
            BUDGET_CAUSE,
            no_disruptions_message(name, status),
            "",
        ));
    }
    let mut counted = budget.clone();
    let left = number("disruptionsAllowed") - 1;
    counted["status"]["disruptionsAllowed"] = Value::from(left);
    if left == 0 {
        let condition = json!({
            "type": "DisruptionAllowed",
            "status": "False",
            "reason": "InsufficientPods",
            "message": "",
            "observedGeneration": number("observedGeneration"),
            "lastTransitionTime": now,
        });
        set_condition(&mut counted, condition);
    }
    counted["status"]["disruptedPods"][object::text(pod, "name")] = Value::from(now);
    Ok(Some(counted))
}

/// Returns the message that explains why a budget allows no disruptions.
fn no_disruptions_message(name: &str, status: &Value) -> String {
    let number = |field: &str| status[field].as_i64().unwrap_or(0);
    let (healthy, desired) = (number("currentHealthy"), number("desiredHealthy"));
    let conditions = status["conditions"].as_array().into_iter().flatten();
    let denial = |condition: &&Value| {
        condition["type"] == "DisruptionAllowed"
            && condition["status"] == "False"
            && condition["message"].as_str().is_some_and(|message| !message.is_empty())
    };
    let denial = conditions.into_iter().find(denial);
    let denial = denial.map(|c| (c["reason"].as_str(), c["message"].as_str().unwrap_or_default()));
    let prefix = format!("The disruption budget {name} does not allow evicting pods currently");
    match denial {
        // Order: check for a failed sync first, because the budget's counts are stale in that case.
        Some((Some("SyncFailed"), detail)) => format!("{prefix} because it failed sync: {detail}"),
        _ if healthy <= desired => format!(
            "The disruption budget {name} needs {desired} healthy pods and has {healthy} currently"
        ),
        Some((reason, detail)) => format!("{prefix} ({}): {detail}", reason.unwrap_or_default()),
        None => prefix,
    }
}

fn check_counts(name: &str, allowed: i64, disrupted: usize) -> Option<Status> {
    let (message, cause) = if allowed < 0 {
        let message = "pdb disruptions allowed is negative";
        (message, message)
    } else if disrupted > DISRUPTED_PODS_MAX {
        (
            "DisruptedPods map too big - too many evictions not confirmed by PDB controller",
            "too many pending evictions not confirmed by PDB controller",
        )
    } else {
        return None;
    };
    let cause =
        format!("The disruption budget {name} does not allow evicting pods currently: {cause}");
    let rejection = Status::forbidden("policy", "poddisruptionbudget", name, message);
    Some(rejection.with_cause(BUDGET_CAUSE, cause, ""))
}

fn budget_violation(seconds: u32) -> Status {
    let message = "Cannot evict pod as it would violate the pod's disruption budget.";
    Status::too_many_requests(message, seconds)
}
