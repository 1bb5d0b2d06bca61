//! Checks the existing pods when a namespace's policy becomes stricter. The pods keep running, and
//! the client is warned about those that the new policy would reject.
//!
//! Invariant: both the number of pods checked and the time spent are limited.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use api_base::status::quoted;
use api_storage::cache::{ListQuery, Object};
use jiff::{SignedDuration, Timestamp};
use registry::admission::ClusterView;
use schema::Value;

use super::checks::{Pod, items, text};
use super::configuration::Exemptions;
use super::policy::Standard;
use crate::PODS;

/// The maximum number of pods to check.
const PODS_MAX: usize = 3000;
const TIME_MAX: SignedDuration = SignedDuration::from_secs(1);
/// The number of pods to check before yielding to other tasks.
const PODS_AT_ONCE: usize = 64;

/// Returns warnings about the existing pods that violate the newly enforced standard.
pub(super) async fn warnings(
    cluster: ClusterView<'_>,
    namespace: &str,
    enforce: Standard,
    exempt: &Exemptions,
) -> Vec<String> {
    let query = ListQuery { namespace: Some(namespace.to_owned()), ..ListQuery::default() };
    let Ok(listed) = cluster.list(PODS, query).await else {
        return vec!["failed to list pods while checking new PodSecurity enforce level".to_owned()];
    };
    let clock = &cluster.seams().clock;
    let mut survey =
        PodSurvey { enforce, end: clock.now() + TIME_MAX, seen: 0, faults: BTreeMap::new() };
    let (mut controllers, mut siblings) = (HashSet::new(), Vec::new());
    let mut exempt_pods = 0;
    // Check one pod of each controller first, because the pods of a controller are alike.
    for pod in &listed {
        let Some(value) = survey.read(pod, clock.now()).await else { break };
        if exempt.runtime_classes.iter().any(|class| value["spec"]["runtimeClassName"] == **class) {
            exempt_pods += 1;
            continue;
        }
        match controller(&value) {
            Some(uid) if !controllers.insert(uid.to_owned()) => siblings.push(pod),
            _ => survey.check_pod(&value),
        }
    }
    for pod in siblings {
        let Some(value) = survey.read(pod, clock.now()).await else { break };
        survey.check_pod(&value);
    }
    survey.warnings(namespace, listed.len() - exempt_pods)
}

fn controller(pod: &Value) -> Option<&str> {
    let mut owners = items(&pod["metadata"]["ownerReferences"]);
    owners.find(|owner| owner["controller"] == true).map(|owner| text(&owner["uid"]))
}

/// The state of a scan over the pods of a namespace.
struct PodSurvey {
    enforce: Standard,
    end: Timestamp,
    seen: usize,
    /// The violating pods, grouped by their violations: the alphabetically first pod name and the
    /// number of pods.
    faults: BTreeMap<String, (String, usize)>,
}

impl PodSurvey {
    /// Parses a pod, or returns `None` once the pod limit or the time limit is reached.
    async fn read(&self, pod: &Arc<Object>, now: Timestamp) -> Option<Value> {
        if self.seen >= PODS_MAX || now > self.end {
            return None;
        }
        if self.seen % PODS_AT_ONCE == PODS_AT_ONCE - 1 {
            tokio::task::yield_now().await;
        }
        // Parsing cannot fail, because a cache holds only valid JSON.
        Some(serde_json::from_slice(&pod.json()).unwrap_or_default())
    }

    fn check_pod(&mut self, pod: &Value) {
        self.seen += 1;
        let found = self.enforce.violations(Pod::of(pod));
        if found.is_empty() {
            return;
        }
        let reasons: Vec<&str> = found.iter().map(|violation| violation.reason).collect();
        let name = text(&pod["metadata"]["name"]);
        let (first, count) = self.faults.entry(reasons.join(", ")).or_default();
        if *count == 0 || name < first.as_str() {
            name.clone_into(first);
        }
        *count += 1;
    }

    fn warnings(self, namespace: &str, pods: usize) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.seen < pods {
            warnings.push(format!(
                "new PodSecurity enforce level only checked against the first {} of {pods} \
                 existing pods",
                self.seen
            ));
        }
        if !self.faults.is_empty() {
            warnings.push(format!(
                "existing pods in namespace {} violate the new PodSecurity enforce level {}",
                quoted(namespace),
                quoted(&self.enforce.to_string())
            ));
        }
        let messages = self.faults.into_iter().map(|(fault, (first, count))| match count {
            1 => format!("{first}: {fault}"),
            2 => format!("{first} (and 1 other pod): {fault}"),
            _ => format!("{first} (and {} other pods): {fault}", count - 1),
        });
        let mut messages: Vec<String> = messages.collect();
        messages.sort_unstable();
        warnings.extend(messages);
        warnings
    }
}
