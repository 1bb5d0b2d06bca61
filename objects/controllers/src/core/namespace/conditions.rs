//! The status conditions of a terminating namespace.
//!
//! Compat: types, reasons and messages are those of Kubernetes.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, NamespaceCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::contents::RemainingContents;

/// Each condition type, with the reason and message that it has when there is no problem.
const OK_CONDITIONS: [(&str, &str, &str); 5] = [
    (
        "NamespaceDeletionDiscoveryFailure",
        "ResourcesDiscovered",
        "All resources successfully discovered",
    ),
    (
        "NamespaceDeletionGroupVersionParsingFailure",
        "ParsedGroupVersions",
        "All legacy kube types successfully parsed",
    ),
    (
        "NamespaceDeletionContentFailure",
        "ContentDeleted",
        "All content successfully deleted, may be waiting on finalization",
    ),
    ("NamespaceContentRemaining", "ContentRemoved", "All content successfully removed"),
    (
        "NamespaceFinalizersRemaining",
        "ContentHasNoFinalizers",
        "All content-preserving finalizers finished",
    ),
];

/// Computes the conditions after one deletion pass. Conditions of other types are kept.
pub(super) fn compute(
    before: &[NamespaceCondition],
    remaining: &RemainingContents,
    now: Timestamp,
) -> Vec<NamespaceCondition> {
    let mut conditions = before.to_vec();
    for (type_, reason, message) in OK_CONDITIONS {
        let (status, reason, message) = match problem(type_, remaining) {
            Some((reason, message)) => ("True", reason, message),
            None => ("False", reason, message.to_owned()),
        };
        let known = conditions.iter_mut().find(|c| c.type_ == type_);
        let mut condition = NamespaceCondition {
            type_: type_.into(),
            status: status.into(),
            reason: Some(reason.into()),
            message: Some(message),
            last_transition_time: Some(Time(now)),
        };
        match known {
            None => conditions.push(condition),
            Some(old) => {
                if old.status == condition.status {
                    condition.last_transition_time.clone_from(&old.last_transition_time);
                }
                *old = condition;
            }
        }
    }
    conditions
}

/// Returns whether a namespace reports that its last deletion pass failed.
pub(super) fn has_content_failure(namespace: &Namespace) -> bool {
    let mut conditions = namespace.status.iter().flat_map(|it| &it.conditions).flatten();
    conditions.any(|it| it.type_ == "NamespaceDeletionContentFailure" && it.status == "True")
}

fn problem(type_: &str, remaining: &RemainingContents) -> Option<(&'static str, String)> {
    match type_ {
        "NamespaceDeletionDiscoveryFailure" => {
            remaining.discovery_error.clone().map(|message| ("DiscoveryFailed", message))
        }
        "NamespaceDeletionContentFailure" if !remaining.errors.is_empty() => {
            let (count, all) = (remaining.errors.len(), remaining.errors.join(", "));
            let message = format!("Failed to delete all resource types, {count} remaining: {all}");
            Some(("ContentDeletionFailed", message))
        }
        "NamespaceContentRemaining" => {
            let all = list(&remaining.objects, |name, count| {
                format!("{name} has {count} resource instances")
            })?;
            Some(("SomeResourcesRemain", format!("Some resources are remaining: {all}")))
        }
        "NamespaceFinalizersRemaining" => {
            let all = list(&remaining.finalizers, |name, count| {
                format!("{name} in {count} resource instances")
            })?;
            let message = format!("Some content in the namespace has finalizers remaining: {all}");
            Some(("SomeFinalizersRemain", message))
        }
        _ => None,
    }
}

fn list(counts: &BTreeMap<String, usize>, describe: fn(&str, usize) -> String) -> Option<String> {
    let descriptions: Vec<_> = counts.iter().map(|(name, count)| describe(name, *count)).collect();
    (!descriptions.is_empty()).then(|| descriptions.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_list_remaining_content_and_keep_times_unless_the_status_changes() {
        let (early, late) = (Timestamp::UNIX_EPOCH, Timestamp::MAX);
        let mut remaining = RemainingContents::default();
        remaining.objects.insert("pods.".into(), 2);
        remaining.finalizers.insert("example.com/hold".into(), 1);
        let first = compute(&[], &remaining, early);
        assert_eq!(
            first[3].message.as_deref(),
            Some("Some resources are remaining: pods. has 2 resource instances")
        );
        assert_eq!(first[3].status, "True");
        assert_eq!(
            first[4].message.as_deref(),
            Some(
                "Some content in the namespace has finalizers remaining: \
                 example.com/hold in 1 resource instances"
            )
        );
        remaining.objects.insert("pods.".into(), 1);
        let second = compute(&first, &remaining, late);
        assert_eq!(second[3].last_transition_time, Some(Time(early)));
        let last = compute(&second, &RemainingContents::default(), late);
        assert_eq!((last[3].status.as_str(), last.len()), ("False", 5));
        assert_eq!(last[3].last_transition_time, Some(Time(late)));
    }
}
