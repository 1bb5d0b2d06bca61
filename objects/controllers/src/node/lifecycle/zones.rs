//! How fast lost nodes may lose their pods: a rate per zone, by how much of the zone is lost.
//!
//! Invariants: in a zone that works, nodes are taken one by one at the usual rate; where most of a
//! zone is lost, a large zone goes on slowly and a small one stops; when all nodes of the cluster
//! look lost, the fault is more likely between them and the control plane, and nothing is taken.
//! *Source*: kube-controller-manager 1.37: states, rates and thresholds.
//!
//! Must not know: the API server, or how a node is taken. The time is handed in.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use tokio::time::Instant;

use super::settings::NodeLifecycleSettings;
use super::taints;

/// The labels by which a node's region and zone are known, the current ones first.
const REGION: [&str; 2] =
    ["topology.kubernetes.io/region", "failure-domain.beta.kubernetes.io/region"];
const ZONE: [&str; 2] = ["topology.kubernetes.io/zone", "failure-domain.beta.kubernetes.io/zone"];
/// Nodes with this label say nothing about their zone.
const EXCLUDED: &str = "node.kubernetes.io/exclude-disruption";
/// So few lost nodes never make a zone count as mostly lost.
const FEW: usize = 2;
/// No node waits longer for its turn, however small a rate is asked for.
const INTERVAL_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// What the lost nodes of a zone, or of the cluster, amount to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Disruption {
    /// Most nodes work.
    Normal,
    /// Most are lost.
    Partial,
    /// All are lost.
    Full,
}

/// How the state of the whole cluster changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClusterChange {
    /// From now on all nodes look lost.
    AllLost,
    /// Some work again.
    SomeBack,
}

/// The zones of the cluster and their nodes that wait to lose their pods.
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

/// At which rate, and when the next one is due.
#[derive(Debug, Clone, Copy)]
struct Pace {
    /// Nodes per second; zero for none.
    rate: f64,
    next: Instant,
}

impl Zones {
    /// No zones yet.
    pub(super) fn new(settings: NodeLifecycleSettings) -> Self {
        Self { settings, by_name: BTreeMap::new(), all_lost: false }
    }

    /// Whether all nodes look lost.
    pub(super) fn all_lost(&self) -> bool {
        self.all_lost
    }

    /// Looks at all nodes: sets the rate of each zone and which nodes wait there.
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
            zone.pace = zone.pace.at(rate, now);
        }
        match (was_lost, all_lost) {
            (false, true) => Some(ClusterChange::AllLost),
            (true, false) => Some(ClusterChange::SomeBack),
            _ => None,
        }
    }

    /// Those that waited before keep their place.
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

    /// When the next node may be taken, if one waits for that.
    pub(super) fn next_turn(&self) -> Option<Instant> {
        let zones = self.by_name.values().filter(|zone| !zone.waiting.is_empty());
        zones.filter_map(|zone| (zone.pace.rate > 0.0).then_some(zone.pace.next)).min()
    }

    /// Takes a node whose turn it is.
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

    /// Another rate: a node that had to wait starts its wait again.
    fn at(self, rate: f64, now: Instant) -> Self {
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

/// Region and zone of a node as one name; empty for a node without both.
fn zone_of(node: &Node) -> String {
    match (label(node, &REGION), label(node, &ZONE)) {
        (None, None) => String::new(),
        // No label has a colon.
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

    /// Lets the nodes stay as they are for so many seconds; when which of them was taken.
    fn taken(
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
    fn lost_nodes_are_taken_at_the_rate_of_their_zone() {
        // Ready and lost nodes, and how many are taken within five minutes.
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
            let found = taken(&mut zones, &nodes("a", ready, lost), start, 300);
            assert_eq!(found.len(), wanted, "{name}: {found:?}");
        }
    }

    #[test]
    fn a_zone_that_is_lost_beside_one_that_works_goes_at_the_usual_rate() {
        let mut zones = Zones::new(NodeLifecycleSettings::default());
        let all = [nodes("a", 0, 3), nodes("b", 3, 0)].concat();
        let found = taken(&mut zones, &all, Instant::now(), 60);
        let expected = [(0, "a-0"), (10, "a-1"), (20, "a-2")];
        assert_eq!(found, expected.map(|(second, name)| (second, name.to_owned())));
    }

    #[test]
    fn nothing_is_taken_while_all_nodes_look_lost_nor_at_once_when_some_are_back() {
        let mut zones = Zones::new(NodeLifecycleSettings::default());
        let start = Instant::now();
        let lost = [nodes("a", 0, 3), nodes("b", 0, 1)].concat();
        assert_eq!(zones.review(lost.iter(), start), Some(ClusterChange::AllLost));
        assert!(zones.all_lost());
        assert_eq!(taken(&mut zones, &lost, start, 300), []);
        assert_eq!(zones.next_turn(), None);
        let back = [nodes("a", 1, 2), nodes("b", 0, 1)].concat();
        let later = start + Duration::from_secs(300);
        assert_eq!(zones.review(back.iter(), later), Some(ClusterChange::SomeBack));
        assert_eq!(zones.next_turn(), Some(later + Duration::from_secs(10)));
        assert_eq!(taken(&mut zones, &back, later, 60).len(), 3);
    }

    #[test]
    fn excluded_nodes_do_not_count_and_a_cluster_without_nodes_is_not_lost() {
        let mut zones = Zones::new(NodeLifecycleSettings::default());
        assert_eq!(zones.review([].iter(), Instant::now()), None);
        let mut all = nodes("a", 1, 1);
        let excluded = all[0].metadata.labels.as_mut().expect("labels");
        excluded.insert(EXCLUDED.to_owned(), String::new());
        assert_eq!(zones.review(all.iter(), Instant::now()), Some(ClusterChange::AllLost));
    }
}
