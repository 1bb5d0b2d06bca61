//! Limits the rate of pod evictions from lost nodes per zone, depending on how much of the zone is
//! lost.
//!
//! Invariants: in a healthy zone, nodes are tainted one at a time at the normal rate. If most of a
//! zone is lost, a large zone continues slowly and a small zone stops. If all nodes in the cluster
//! appear lost, the fault is more likely between them and the control plane, so no node is tainted.
//! *Source*: kube-controller-manager 1.37, for states, rates and thresholds.
//!
//! Must not know: the API server, or how a node is tainted. The caller passes in the time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use tokio::time::Instant;

use super::settings::NodeLifecycleSettings;
use super::taints;

/// The label keys for a node's region and zone, with the current key before the deprecated one.
const REGION: [&str; 2] =
    ["topology.kubernetes.io/region", "failure-domain.beta.kubernetes.io/region"];
const ZONE: [&str; 2] = ["topology.kubernetes.io/zone", "failure-domain.beta.kubernetes.io/zone"];
/// The label that excludes a node from the health calculation of its zone.
const EXCLUDED: &str = "node.kubernetes.io/exclude-disruption";
/// A zone with at most this many lost nodes never counts as partially disrupted.
const FEW: usize = 2;
/// The upper limit on the interval between two evictions, however low the configured rate is.
const INTERVAL_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// The health of a zone or of the cluster, based on its share of lost nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Disruption {
    /// Too few nodes are lost for the zone to count as unhealthy.
    Normal,
    /// Most nodes are lost, but not all.
    Partial,
    /// All nodes are lost.
    Full,
}

/// A change in the health of the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClusterChange {
    /// All nodes have started to appear lost.
    AllLost,
    /// Some nodes are ready again after all appeared lost.
    SomeBack,
}

/// The cluster's zones, each with its queue of nodes that are waiting for eviction.
#[derive(Debug)]
pub(super) struct Zones {
    settings: NodeLifecycleSettings,
    by_name: BTreeMap<String, Zone>,
    all_lost: bool,
}

#[derive(Debug)]
struct Zone {
    pace: Pace,
    waiting: VecDeque<String>,
}

/// The eviction rate of a zone and the time at which its next eviction is due.
#[derive(Debug, Clone, Copy)]
struct Pace {
    /// The rate in nodes per second. Zero stops evictions.
    rate: f64,
    next: Instant,
}

impl Zones {
    /// Creates an empty set of zones.
    pub(super) fn new(settings: NodeLifecycleSettings) -> Self {
        Self { settings, by_name: BTreeMap::new(), all_lost: false }
    }

    /// Returns whether all nodes appear lost.
    pub(super) fn all_lost(&self) -> bool {
        self.all_lost
    }

    /// Updates each zone's eviction rate and queue from the current state of all nodes.
    pub(super) fn review<'a>(
        &mut self,
        nodes: impl Iterator<Item = &'a Node> + Clone,
        now: Instant,
    ) -> Option<ClusterChange> {
        let mut counts: BTreeMap<String, (usize, usize)> = BTreeMap::new();
        for node in nodes.clone().filter(|node| label(node, &[EXCLUDED]).is_none()) {
            let (ready, lost) = counts.entry(zone_of(node)).or_default();
            *(if taints::readiness(node) == "True" { ready } else { lost }) += 1;
        }
        let threshold = self.settings.unhealthy_zone_threshold;
        let states: BTreeMap<_, _> = counts
            .into_iter()
            .map(|(zone, (ready, lost))| (zone, (disruption(ready, lost, threshold), ready + lost)))
            .collect();
        let all_lost =
            !states.is_empty() && states.values().all(|(state, _)| *state == Disruption::Full);
        let was_lost = std::mem::replace(&mut self.all_lost, all_lost);
        self.queue_lost(nodes, now);
        for (name, zone) in &mut self.by_name {
            let (state, size) = states.get(name).copied().unwrap_or((Disruption::Normal, 0));
            let rate = if all_lost { 0.0 } else { self.settings.rate(state, size) };
            zone.pace = zone.pace.with_rate(rate, now);
        }
        match (was_lost, all_lost) {
            (false, true) => Some(ClusterChange::AllLost),
            (true, false) => Some(ClusterChange::SomeBack),
            _ => None,
        }
    }

    /// Queues the lost nodes for eviction. Nodes that are already queued keep their position.
    fn queue_lost<'a>(&mut self, nodes: impl Iterator<Item = &'a Node>, now: Instant) {
        let mut lost: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for node in nodes {
            let names = lost.entry(zone_of(node)).or_default();
            if taints::lacks_eviction(node) {
                names.extend(node.metadata.name.clone());
            }
        }
        self.by_name.retain(|zone, _| lost.contains_key(zone));
        let usual = Pace { rate: self.settings.eviction_rate, next: now };
        for (zone, mut names) in lost {
            let new = || Zone { pace: usual, waiting: VecDeque::new() };
            let waiting = &mut self.by_name.entry(zone).or_insert_with(new).waiting;
            waiting.retain(|name| names.remove(name));
            waiting.extend(names);
        }
    }

    /// Returns the time at which the next eviction is due, if any node is waiting.
    pub(super) fn next_turn(&self) -> Option<Instant> {
        let zones = self.by_name.values().filter(|zone| !zone.waiting.is_empty());
        zones.filter_map(|zone| (zone.pace.rate > 0.0).then_some(zone.pace.next)).min()
    }

    /// Removes and returns a node whose eviction is due.
    pub(super) fn take(&mut self, now: Instant) -> Option<String> {
        let due = |zone: &&mut Zone| zone.pace.is_due(now) && !zone.waiting.is_empty();
        let zone = self.by_name.values_mut().find(due)?;
        zone.pace.next = now + zone.pace.interval();
        zone.waiting.pop_front()
    }
}

impl Pace {
    fn is_due(self, now: Instant) -> bool {
        self.rate > 0.0 && self.next <= now
    }

    fn interval(self) -> Duration {
        let interval = Duration::try_from_secs_f64(1.0 / self.rate).unwrap_or(INTERVAL_MAX);
        interval.min(INTERVAL_MAX)
    }

    /// Returns the pace with a new rate. If the next eviction was not due yet, its wait restarts.
    fn with_rate(self, rate: f64, now: Instant) -> Self {
        if rate == self.rate {
            return self;
        }
        let changed = Self { rate, next: now };
        match rate > 0.0 && !self.is_due(now) {
            true => Self { next: now + changed.interval(), ..changed },
            false => changed,
        }
    }
}

fn disruption(ready: usize, lost: usize, threshold: f64) -> Disruption {
    match (ready, lost) {
        (0, 1..) => Disruption::Full,
        (_, lost) if lost > FEW && lost as f64 / (ready + lost) as f64 >= threshold => {
            Disruption::Partial
        }
        _ => Disruption::Normal,
    }
}

/// Returns a node's region and zone as a single name, or an empty string if it has neither.
fn zone_of(node: &Node) -> String {
    match (label(node, &REGION), label(node, &ZONE)) {
        (None, None) => String::new(),
        // A colon is a safe separator, because label values cannot contain one.
        (region, zone) => format!("{}:{}", region.unwrap_or_default(), zone.unwrap_or_default()),
    }
}

fn label<'a>(node: &'a Node, names: &[&str]) -> Option<&'a str> {
    let labels = node.metadata.labels.as_ref()?;
    names.iter().find_map(|name| labels.get(*name)).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn nodes(zone: &str, ready: usize, lost: usize) -> Vec<Node> {
        let node = |number: usize| {
            let status = if number < ready { "True" } else { "Unknown" };
            let node = json!({
                "metadata": { "name": format!("{zone}-{number}"),
                    "labels": { "topology.kubernetes.io/zone": zone } },
                "status": { "conditions": [{ "type": "Ready", "status": status }] },
            });
            serde_json::from_value(node).expect("a node")
        };
        (0..ready + lost).map(node).collect()
    }

    /// Simulates `seconds` seconds with unchanged node health. Returns the time and name of each
    /// node that was tainted.
    fn simulate_evictions(
        zones: &mut Zones,
        nodes: &[Node],
        start: Instant,
        seconds: u64,
    ) -> Vec<(u64, String)> {
        let mut taken = Vec::new();
        let mut nodes = nodes.to_vec();
        for second in 0..seconds {
            let now = start + Duration::from_secs(second);
            if second % 5 == 0 {
                zones.review(nodes.iter(), now);
            }
            while let Some(name) = zones.take(now) {
                let node = nodes.iter_mut().find(|node| node.metadata.name.as_ref() == Some(&name));
                let node = node.expect("one of them");
                let taints =
                    taints::changed(node, taints::EvictionTaint::Add, jiff::Timestamp::UNIX_EPOCH);
                node.spec.get_or_insert_default().taints = taints;
                taken.push((second, name));
            }
        }
        taken
    }

    #[test]
    fn lost_nodes_are_evicted_at_the_rate_of_their_zone() {
        // Each case has the numbers of ready and lost nodes, and how many are tainted within five
        // minutes.
        let table = [
            ("one of many", 9, 1, 1),
            ("half of them", 50, 50, 30),
            ("two of three", 1, 2, 2),
            ("most of a small zone", 2, 3, 0),
            ("most of a zone of fifty", 10, 40, 0),
            ("most of a large zone", 11, 40, 3),
        ];
        for (name, ready, lost, wanted) in table {
            let mut zones = Zones::new(NodeLifecycleSettings::default());
            let start = Instant::now();
            let found = simulate_evictions(&mut zones, &nodes("a", ready, lost), start, 300);
            assert_eq!(found.len(), wanted, "{name}: {found:?}");
        }
    }

    #[test]
    fn fully_lost_zone_is_evicted_at_the_normal_rate_if_another_zone_is_healthy() {
        let mut zones = Zones::new(NodeLifecycleSettings::default());
        let all = [nodes("a", 0, 3), nodes("b", 3, 0)].concat();
        let found = simulate_evictions(&mut zones, &all, Instant::now(), 60);
        let expected = [(0, "a-0"), (10, "a-1"), (20, "a-2")];
        assert_eq!(found, expected.map(|(second, name)| (second, name.to_owned())));
    }

    #[test]
    fn evictions_pause_while_all_nodes_are_lost_and_resume_after_a_delay() {
        let mut zones = Zones::new(NodeLifecycleSettings::default());
        let start = Instant::now();
        let lost = [nodes("a", 0, 3), nodes("b", 0, 1)].concat();
        assert_eq!(zones.review(lost.iter(), start), Some(ClusterChange::AllLost));
        assert!(zones.all_lost());
        assert_eq!(simulate_evictions(&mut zones, &lost, start, 300), []);
        assert_eq!(zones.next_turn(), None);
        let back = [nodes("a", 1, 2), nodes("b", 0, 1)].concat();
        let later = start + Duration::from_secs(300);
        assert_eq!(zones.review(back.iter(), later), Some(ClusterChange::SomeBack));
        assert_eq!(zones.next_turn(), Some(later + Duration::from_secs(10)));
        assert_eq!(simulate_evictions(&mut zones, &back, later, 60).len(), 3);
    }

    #[test]
    fn zone_health_ignores_excluded_nodes_and_an_empty_cluster_is_not_disrupted() {
        let mut zones = Zones::new(NodeLifecycleSettings::default());
        assert_eq!(zones.review([].iter(), Instant::now()), None);
        let mut all = nodes("a", 1, 1);
        let excluded = all[0].metadata.labels.as_mut().expect("labels");
        excluded.insert(EXCLUDED.to_owned(), String::new());
        assert_eq!(zones.review(all.iter(), Instant::now()), Some(ClusterChange::AllLost));
    }
}
