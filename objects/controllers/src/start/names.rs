//! Parses the values of `--controllers`: kube-controller-manager's controller names and their older
//! aliases.

use std::collections::{BTreeMap, BTreeSet};

use crate::start::table::CONTROLLERS;

/// A name in `--controllers` that is neither a controller nor an alias.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not a known controller")]
pub struct UnknownController(String);

/// Pairs of an older alias and the current controller name without its `-controller` suffix.
const ALIASES: &[(&str, &str)] = &[
    ("attachdetach", "persistentvolume-attach-detach"),
    ("bootstrapsigner", "bootstrap-signer"),
    ("csrapproving", "certificatesigningrequest-approving"),
    ("csrcleaner", "certificatesigningrequest-cleaner"),
    ("csrsigning", "certificatesigningrequest-signing"),
    ("endpoint", "endpoints"),
    ("endpointslicemirroring", "endpointslice-mirroring"),
    ("garbagecollector", "garbage-collector"),
    ("horizontalpodautoscaling", "horizontal-pod-autoscaler"),
    ("legacy-service-account-token-cleaner", "legacy-serviceaccount-token-cleaner"),
    ("nodeipam", "node-ipam"),
    ("nodelifecycle", "node-lifecycle"),
    ("podgc", "pod-garbage-collector"),
    ("pv-protection", "persistentvolume-protection"),
    ("pvc-protection", "persistentvolumeclaim-protection"),
    ("resource-claim-controller", "resourceclaim"),
    ("root-ca-cert-publisher", "root-ca-certificate-publisher"),
    ("route", "node-route"),
    ("service", "service-lb"),
    ("storage-version-gc", "storageversion-garbage-collector"),
    ("svm", "storage-version-migrator"),
    ("tokencleaner", "token-cleaner"),
];

/// The controllers that `*` does not include.
const OFF_BY_DEFAULT: [&str; 2] = ["bootstrap-signer-controller", "token-cleaner-controller"];

/// The controllers of kube-controller-manager that Engram does not implement.
/// kube-controller-manager does not run them by default either. The first three have moved to
/// cloud-controller-manager, but distributions still disable them by name.
const UNIMPLEMENTED: &[&str] = &[
    "cloud-node-controller",
    "cloud-node-lifecycle-controller",
    "node-route-controller",
    "podgroup-protection-controller",
    "resourcepoolstatusrequest-controller",
    "selinux-warning-controller",
    "storageversion-garbage-collector-controller",
];

/// Pairs of controllers that earlier releases ran under the first name. Compat: the first name
/// still enables or disables the second controller, unless that controller is named explicitly.
const COMPANIONS: [(&str, &str); 3] = [
    ("endpointslice-controller", "endpoints-controller"),
    ("job-controller", "ttl-after-finished-controller"),
    ("serviceaccount-controller", "root-ca-certificate-publisher-controller"),
];

/// Returns the controllers that these `--controllers` values enable. *Errors*: a name is unknown.
pub(crate) fn select(items: &[&str]) -> Result<BTreeSet<&'static str>, UnknownController> {
    let mut switches = BTreeMap::new();
    let mut implied = BTreeMap::new();
    for item in items.iter().filter(|item| **item != "*") {
        let (name, is_on) = item.strip_prefix('-').map_or((*item, true), |name| (name, false));
        switches.insert(full_name(name)?, is_on);
        implied.extend(COMPANIONS.iter().filter(|pair| pair.0 == name).map(|pair| (pair.1, is_on)));
    }
    let all = defaults().filter(|_| items.contains(&"*")).map(|name| (name, true));
    let all: BTreeMap<_, _> = all.chain(implied).chain(switches).collect();
    Ok(all.into_iter().filter_map(|(name, is_on)| is_on.then_some(name)).collect())
}

pub(crate) fn defaults() -> impl Iterator<Item = &'static str> {
    CONTROLLERS
        .iter()
        .map(|controller| controller.name)
        .filter(|name| !OFF_BY_DEFAULT.contains(name))
}

/// Logs a warning for each selected controller that Engram does not have.
pub(crate) fn warn_of_missing(selected: &BTreeSet<&'static str>) {
    for controller in selected.iter().filter(|name| CONTROLLERS.iter().all(|it| it.name != **name))
    {
        tracing::warn!(controller, "this controller is not implemented and does not run");
    }
}

fn full_name(item: &str) -> Result<&'static str, UnknownController> {
    let short = ALIASES.iter().find(|(alias, _)| *alias == item).map_or(item, |(_, name)| name);
    let mut known =
        CONTROLLERS.iter().map(|controller| controller.name).chain(UNIMPLEMENTED.iter().copied());
    let found = known.find(|name| *name == item || name.strip_suffix("-controller") == Some(short));
    found.ok_or_else(|| UnknownController(item.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(line: &str) -> Vec<&'static str> {
        select(&line.split(',').collect::<Vec<_>>()).unwrap().into_iter().collect()
    }

    #[test]
    fn the_reference_lists_every_controller_and_alias() {
        let page = include_str!("../../../../docs/reference/controllers.md");
        let names = CONTROLLERS
            .iter()
            .map(|controller| controller.name)
            .chain(UNIMPLEMENTED.iter().copied());
        for name in names.map(|name| name.trim_end_matches("-controller")) {
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
        for (alias, name) in ALIASES {
            assert!(page.contains(&format!("`{alias}`")), "{alias} of {name}");
        }
    }

    #[test]
    fn kubeadm_controllers_flag_enables_the_controllers_that_are_off_by_default() {
        assert_eq!(selected("*").len(), CONTROLLERS.len() - 2);
        assert_eq!(selected("*,bootstrapsigner,tokencleaner").len(), CONTROLLERS.len());
        assert!(!selected("-nodeipam,*").contains(&"node-ipam-controller"));
        assert!(select(&["-nonsense"]).is_err());
    }

    #[test]
    fn controller_name_from_an_earlier_release_also_toggles_its_companion() {
        assert_eq!(
            selected("endpointslice-controller"),
            ["endpoints-controller", "endpointslice-controller"]
        );
        assert_eq!(selected("-endpoint,endpointslice-controller"), ["endpointslice-controller"]);
        assert_eq!(selected("endpointslice"), ["endpointslice-controller"]);
        assert!(!selected("*,-endpointslice-controller").contains(&"endpoints-controller"));
    }
}
