//! Computes topology hints, which tell kube-proxy which endpoints the clients in a zone or on a
//! node should use.
//!
//! `trafficDistribution` keeps traffic in the client's zone or node. The annotation `topology-mode:
//! Auto` takes precedence and gives each zone endpoints in proportion to its CPUs.
//!
//! *Source*: KEP-4444 and KEP-2433.

use std::collections::{BTreeMap, HashMap};

use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointHints, ForNode, ForZone};
use kube::ResourceExt;
use values::quantity::Amount;

/// The maximum load of an endpoint, as a multiple of the average load.
const OVERLOAD_MAX: f64 = 1.2;

/// The reason why endpoints cannot be balanced across zones. The messages are those of Kubernetes.
#[derive(Debug, thiserror::Error)]
pub(super) enum BalanceError {
    #[error(
        "Insufficient Node information: allocatable CPU or zone not specified on one or more nodes"
    )]
    IncompleteNodes,
    #[error("One or more endpoints do not have a zone specified")]
    EndpointWithoutZone,
    #[error("Insufficient number of endpoints ({count} endpoints, {zones} zones)")]
    TooFewEndpoints { count: usize, zones: usize },
    #[error(
        "Unable to allocate minimum required endpoints to each zone without exceeding overload \
         threshold ({count} endpoints, {zones} zones)"
    )]
    Overload { count: usize, zones: usize },
}

pub(super) fn zone(node: &Node) -> Option<&String> {
    node.labels().get("topology.kubernetes.io/zone").filter(|zone| !zone.is_empty())
}

pub(super) fn wants_balance(service: &Service) -> bool {
    let keys =
        ["service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode"];
    let mode = keys.iter().find_map(|key| service.annotations().get(*key));
    mode.is_some_and(|mode| mode == "Auto" || mode == "auto")
}

/// Adds the hints of the Service's `trafficDistribution`.
pub(super) fn prefer_near(service: &Service, ready: &mut [&mut Endpoint]) {
    let by_node = match service.spec.as_ref().and_then(|spec| spec.traffic_distribution.as_deref())
    {
        Some("PreferSameNode") => true,
        Some("PreferSameZone" | "PreferClose") => false,
        _ => return,
    };
    for endpoint in ready {
        endpoint.hints =
            hints(endpoint.zone.clone(), endpoint.node_name.clone().filter(|_| by_node));
    }
}

fn hints(zone: Option<String>, node: Option<String>) -> Option<EndpointHints> {
    (zone.is_some() || node.is_some()).then(|| EndpointHints {
        for_zones: zone.map(|name| vec![ForZone { name }]),
        for_nodes: node.map(|name| vec![ForNode { name }]),
    })
}

/// The allocatable CPU of the ready worker nodes per zone, in millicores. Nodes without a zone or
/// without CPU are counted under the empty zone name.
#[derive(Debug, Default)]
pub(super) struct ZoneCapacities {
    by_node: HashMap<String, (String, i128)>,
    by_zone: BTreeMap<String, i128>,
}

impl ZoneCapacities {
    /// Updates the capacity of a node, or removes the node if `node` is `None`. Returns whether any
    /// capacity changed.
    pub(super) fn set_node(&mut self, name: &str, node: Option<&Node>) -> bool {
        let new = node.and_then(capacity);
        if self.by_node.get(name) == new.as_ref() {
            return false;
        }
        if let Some((zone, cpu)) = self.by_node.remove(name) {
            *self.by_zone.entry(zone).or_default() -= cpu;
        }
        if let Some((zone, cpu)) = new {
            *self.by_zone.entry(zone.clone()).or_default() += cpu;
            self.by_node.insert(name.to_owned(), (zone, cpu));
        }
        self.by_zone.retain(|_, cpu| *cpu > 0);
        true
    }

    /// Assigns each endpoint to a zone, preferably its own.
    pub(super) fn balance(&self, ready: &mut [&mut Endpoint]) -> Result<(), BalanceError> {
        let mut lacking = self.shares(ready.len())?;
        let assigned: Option<Vec<String>> = ready.iter().map(|it| it.zone.clone()).collect();
        let mut assigned = assigned.ok_or(BalanceError::EndpointWithoutZone)?;
        for (zone, lack) in &mut lacking {
            *lack -= assigned.iter().filter(|it| it == zone).count() as f64;
        }
        loop {
            lacking.sort_by(|a, b| a.1.total_cmp(&b.1));
            let [(richest, least), .., (poorest, most)] = &mut lacking[..] else { break };
            // Stop if moving another endpoint would only reverse the imbalance.
            if most.min(-*least) < 0.5 || most.max(-*least) < 1.0 {
                break;
            }
            let Some(moved) = assigned.iter_mut().find(|zone| zone == richest) else { break };
            *moved = (*poorest).to_owned();
            (*least, *most) = (*least + 1.0, *most - 1.0);
        }
        for (endpoint, zone) in ready.iter_mut().zip(assigned) {
            endpoint.hints = hints(Some(zone), None);
        }
        Ok(())
    }

    /// Returns how many of `count` endpoints each zone should have.
    fn shares(&self, count: usize) -> Result<Vec<(&str, f64)>, BalanceError> {
        let zones = self.by_zone.len();
        if zones < 2 || self.by_zone.contains_key("") {
            return Err(BalanceError::IncompleteNodes);
        }
        if count < zones {
            return Err(BalanceError::TooFewEndpoints { count, zones });
        }
        let total = self.by_zone.values().sum::<i128>() as f64;
        let fair = |cpu: &i128| *cpu as f64 / total * count as f64;
        let least = |cpu: &i128| (fair(cpu) * OVERLOAD_MAX.recip()).ceil();
        if self.by_zone.values().map(least).sum::<f64>() > count as f64 {
            return Err(BalanceError::Overload { count, zones });
        }
        Ok(self
            .by_zone
            .iter()
            .map(|(zone, cpu)| (zone.as_str(), fair(cpu).max(least(cpu))))
            .collect())
    }
}

fn capacity(node: &Node) -> Option<(String, i128)> {
    let status = node.status.as_ref()?;
    status.conditions.as_ref()?.iter().find(|it| it.type_ == "Ready" && it.status == "True")?;
    let roles = ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];
    if roles.iter().any(|role| node.labels().contains_key(*role)) {
        return None;
    }
    let cpu = status.allocatable.as_ref().and_then(|it| Amount::parse(&it.get("cpu")?.0).ok());
    let cpu = cpu.map(|cpu| cpu.thousandths().min(i64::MAX.into())).filter(|cpu| *cpu > 0);
    Some(zone(node).cloned().zip(cpu).unwrap_or((String::new(), 1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Balances endpoints across two zones. Each letter of `zones` is one endpoint's zone, and each
    /// letter of the result is that endpoint's hint.
    fn balance(cpus: [i128; 2], zones: &str) -> Result<String, BalanceError> {
        let by_zone = ["a", "b"].map(str::to_owned).into_iter().zip(cpus).collect();
        let endpoint = |zone: char| Endpoint { zone: Some(zone.into()), ..Endpoint::default() };
        let mut endpoints: Vec<_> = zones.chars().map(endpoint).collect();
        let capacities = ZoneCapacities { by_zone, ..ZoneCapacities::default() };
        capacities.balance(&mut endpoints.iter_mut().collect::<Vec<_>>())?;
        Ok(endpoints
            .into_iter()
            .map(|it| it.hints.unwrap().for_zones.unwrap().remove(0).name)
            .collect())
    }

    #[test]
    fn endpoints_are_assigned_to_zones_by_cpu_unless_that_overloads_some() {
        assert_eq!(balance([4, 4], "abab").unwrap(), "abab");
        assert_eq!(balance([4, 4], "aaaa").unwrap(), "bbaa");
        assert_eq!(balance([12, 4], "aabb").unwrap(), "aaab");
        assert!(balance([4, 4], "a").unwrap_err().to_string().starts_with("Insufficient number"));
        assert!(balance([4, 4], "aab").unwrap_err().to_string().contains("overload"));
    }
}
