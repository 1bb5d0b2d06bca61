//! Computes how long a pod may stay on a node with NoExecute taints.
//!
//! Invariants: a taint that the pod does not tolerate evicts it immediately. Among time-limited
//! tolerations, the first to expire applies. The time runs from when this process first saw the pod
//! with the taint, and keeps running when the node switches between not-ready and unreachable.
//!
//! Must not know: the API server. The caller passes in the time.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use controller_runtime::objects::tolerations::tolerates;
use k8s_openapi::api::core::v1::{Taint, Toleration};
use tokio::time::Instant;

/// The two taints that mark a node as lost. A node has only one of them at a time.
const LOST: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];
/// The upper limit on a toleration's duration, which prevents clock overflow.
const TOLERATION_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// The time at which a pod was first seen with each of its node's taints.
#[derive(Debug, Default)]
pub(super) struct Countdown {
    since: BTreeMap<String, Instant>,
}

impl Countdown {
    /// Returns the time at which the pod must be evicted, or `None` if it tolerates these taints
    /// indefinitely.
    pub(super) fn deadline(
        &mut self,
        taints: &[Taint],
        tolerations: &[Toleration],
        now: Instant,
    ) -> Option<Instant> {
        let names: Vec<String> = taints.iter().map(name).collect();
        let present: HashSet<_> = names.iter().collect();
        self.since.retain(|name, _| present.contains(name));
        let ends = taints.iter().zip(names).filter_map(|(taint, name)| {
            let since = *self.since.entry(name).or_insert(now);
            // Compat: as in Kubernetes, the first toleration that matches the taint applies.
            let Some(covers) = tolerations.iter().find(|it| tolerates(it, taint)) else {
                return Some(now);
            };
            let seconds = u64::try_from(covers.toleration_seconds?).unwrap_or(0);
            Some(since + Duration::from_secs(seconds).min(TOLERATION_MAX))
        });
        ends.min()
    }
}

fn name(taint: &Taint) -> String {
    if LOST.contains(&taint.key.as_str()) {
        return "lost".to_owned();
    }
    format!("{}={}", taint.key, taint.value.as_deref().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn taints(keys: &[&str]) -> Vec<Taint> {
        let taint = |key: &&str| Taint {
            key: (*key).to_owned(),
            effect: "NoExecute".to_owned(),
            ..Taint::default()
        };
        keys.iter().map(taint).collect()
    }

    fn tolerations(value: Value) -> Vec<Toleration> {
        serde_json::from_value(value).expect("tolerations")
    }

    fn toleration(key: &str, seconds: Option<i64>) -> Value {
        json!({"key": key, "operator": "Exists", "tolerationSeconds": seconds})
    }

    #[test]
    fn shortest_toleration_applies_and_an_untolerated_taint_evicts_immediately() {
        let table: [(&str, &[&str], Value, Option<u64>); 9] = [
            ("no taint", &[], json!([]), None),
            ("not tolerated", &["a"], json!([toleration("b", None)]), Some(0)),
            ("for ever", &["a"], json!([toleration("a", None)]), None),
            ("for a while", &["a"], json!([toleration("a", Some(300))]), Some(300)),
            ("for no time", &["a"], json!([toleration("a", Some(0))]), Some(0)),
            ("for less than no time", &["a"], json!([toleration("a", Some(-5))]), Some(0)),
            (
                "two",
                &["a", "b"],
                json!([toleration("a", Some(300)), toleration("b", Some(20))]),
                Some(20),
            ),
            (
                "one of two",
                &["a", "b"],
                json!([toleration("a", None), toleration("b", Some(20))]),
                Some(20),
            ),
            ("one not", &["a", "b"], json!([toleration("a", Some(300))]), Some(0)),
        ];
        for (name, has, tolerated, wanted) in table {
            let now = Instant::now();
            let ends = Countdown::default().deadline(&taints(has), &tolerations(tolerated), now);
            assert_eq!(ends.map(|at| at.duration_since(now).as_secs()), wanted, "{name}");
        }
        let for_all_time = json!([{ "operator": "Exists", "tolerationSeconds": i64::MAX }]);
        let ends = Countdown::default();
        let mut ends = ends;
        assert!(
            ends.deadline(&taints(&["a"]), &tolerations(for_all_time), Instant::now()).is_some()
        );
    }

    #[test]
    fn countdown_survives_a_switch_of_lost_taints_and_resets_after_node_recovery() {
        let start = Instant::now();
        let at = |second: u64| start + Duration::from_secs(second);
        let five_minutes = json!([{ "operator": "Exists", "tolerationSeconds": 300 }]);
        let five_minutes = tolerations(five_minutes);
        let mut countdown = Countdown::default();
        let mut ends =
            |second, keys: &[&str]| countdown.deadline(&taints(keys), &five_minutes, at(second));
        assert_eq!(ends(0, &[LOST[0]]), Some(at(300)));
        assert_eq!(ends(100, &[LOST[1]]), Some(at(300)));
        assert_eq!(ends(200, &[]), None);
        assert_eq!(ends(210, &[LOST[1]]), Some(at(510)));
        assert_eq!(ends(220, &[LOST[1], "other"]), Some(at(510)));
    }
}
