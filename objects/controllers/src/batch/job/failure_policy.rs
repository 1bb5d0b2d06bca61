//! Evaluates a Job's `podFailurePolicy` for a failed pod.

use k8s_openapi::api::batch::v1::{
    PodFailurePolicy, PodFailurePolicyOnExitCodesRequirement,
    PodFailurePolicyOnPodConditionsPattern, PodFailurePolicyRule,
};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kube::ResourceExt;

/// The effect of a failed pod on its Job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PodFailure {
    /// The failure counts towards the backoff limits.
    Counts,
    /// The pod is replaced as if it had not failed.
    Ignored,
    /// The pod's completion index fails and is not retried.
    FailsIndex,
    /// The Job has failed, for the reason in this message.
    FailsJob(String),
}

/// Returns the action of the first policy rule that matches the pod. If no rule matches, the
/// failure counts towards the backoff limits.
pub(super) fn classify_failure(policy: Option<&PodFailurePolicy>, pod: &Pod) -> PodFailure {
    let rules = policy.map(|policy| policy.rules.as_slice()).unwrap_or_default();
    let matched =
        rules.iter().enumerate().find_map(|(at, rule)| Some((at, rule, cause(rule, pod)?)));
    let Some((at, rule, cause)) = matched else { return PodFailure::Counts };
    match rule.action.as_str() {
        "Ignore" => PodFailure::Ignored,
        "FailIndex" => PodFailure::FailsIndex,
        "FailJob" => {
            PodFailure::FailsJob(format!("{cause} matching {} rule at index {at}", rule.action))
        }
        _ => PodFailure::Counts,
    }
}

/// Returns a message that describes how the rule matches the pod, or `None` if it does not match.
fn cause(rule: &PodFailurePolicyRule, pod: &Pod) -> Option<String> {
    let of_pod = || format!("{}/{}", pod.namespace().unwrap_or_default(), pod.name_any());
    if let Some(codes) = &rule.on_exit_codes {
        let (name, code) = failed_container(codes, pod)?;
        return Some(format!("Container {name} for pod {} failed with exit code {code}", of_pod()));
    }
    let type_ = condition(rule.on_pod_conditions.as_deref().unwrap_or_default(), pod)?;
    Some(format!("Pod {} has condition {type_}", of_pod()))
}

fn failed_container<'p>(
    rule: &PodFailurePolicyOnExitCodesRequirement,
    pod: &'p Pod,
) -> Option<(&'p str, i32)> {
    let status = pod.status.as_ref()?;
    let exit = |container: &'p ContainerStatus| {
        let ended = container.state.as_ref()?.terminated.as_ref()?;
        Some((container.name.as_str(), ended.exit_code))
    };
    let containers = status.container_statuses.iter().flatten();
    let all = containers.chain(status.init_container_statuses.iter().flatten()).filter_map(exit);
    let named = all.filter(|(name, _)| rule.container_name.as_deref().is_none_or(|of| of == *name));
    // Exit code 0 is never a failure, even if a `NotIn` rule would match it.
    let mut failed = named.filter(|(_, code)| *code != 0);
    failed.find(|(_, code)| match rule.operator.as_str() {
        "In" => rule.values.contains(code),
        "NotIn" => !rule.values.contains(code),
        _ => false,
    })
}

fn condition<'p>(
    patterns: &[PodFailurePolicyOnPodConditionsPattern],
    pod: &'p Pod,
) -> Option<&'p str> {
    let conditions = pod.status.as_ref()?.conditions.as_deref().unwrap_or_default();
    let found = conditions.iter().find(|condition| {
        patterns.iter().any(|pattern| {
            let status = pattern.status.as_deref().unwrap_or("True");
            pattern.type_ == condition.type_ && status == condition.status
        })
    })?;
    Some(&found.type_)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn ended(name: &str, code: i32) -> Value {
        json!({"name": name, "image": "x", "imageID": "", "ready": false, "restartCount": 0,
            "state": {"terminated": {"exitCode": code}}})
    }

    fn classify_with_rules(rules: &Value) -> PodFailure {
        let policy = serde_json::from_value(json!({"rules": rules})).expect("a policy");
        let pod = json!({
            "metadata": {"namespace": "n", "name": "p"},
            "status": {
                "phase": "Failed",
                "conditions": [{"type": "DisruptionTarget", "status": "True"}],
                "containerStatuses": [ended("side", 0), ended("main", 42)],
                "initContainerStatuses": [ended("first", 3)],
            },
        });
        classify_failure(Some(&policy), &serde_json::from_value(pod).expect("a pod"))
    }

    #[test]
    fn the_first_rule_that_matches_decides() {
        let codes = |action: &str, operator: &str, values: &[i32], container: Option<&str>| {
            json!({"action": action, "onExitCodes":
                {"operator": operator, "values": values, "containerName": container}})
        };
        let fails = codes("FailJob", "In", &[42], None);
        let ignores = json!({"action": "Ignore",
            "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]});
        let of_job = "Container main for pod n/p failed with exit code 42 matching FailJob rule at";
        for (rules, expected) in [
            (json!([]), PodFailure::Counts),
            (json!([fails, ignores]), PodFailure::FailsJob(format!("{of_job} index 0"))),
            (json!([ignores, fails]), PodFailure::Ignored),
            (json!([codes("FailJob", "In", &[42], Some("side"))]), PodFailure::Counts),
            (json!([codes("FailIndex", "In", &[3], None)]), PodFailure::FailsIndex),
            (json!([codes("FailIndex", "NotIn", &[42, 3], None)]), PodFailure::Counts),
            (json!([codes("Count", "NotIn", &[1], None), ignores]), PodFailure::Counts),
            (
                json!([{"action": "Ignore", "onPodConditions":
                    [{"type": "DisruptionTarget", "status": "False"}]}]),
                PodFailure::Counts,
            ),
            (
                json!([{"action": "FailJob", "onPodConditions": [{"type": "DisruptionTarget"}]}]),
                PodFailure::FailsJob(
                    "Pod n/p has condition DisruptionTarget matching FailJob rule at index 0"
                        .into(),
                ),
            ),
        ] {
            assert_eq!(classify_with_rules(&rules), expected, "{rules}");
        }
    }

    #[test]
    fn without_a_policy_every_failure_counts() {
        assert_eq!(classify_failure(None, &Pod::default()), PodFailure::Counts);
    }
}
