//! The order of groups and versions in discovery. Clients use this order to resolve ambiguous
//! resource names.

/// The discovery priorities of a group version. Higher numbers come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Priorities {
    pub(crate) group: i64,
    pub(crate) version: i64,
}

/// The API group in which extension servers are registered. This server always serves that group
/// itself.
pub(crate) const REGISTRATION_GROUP: &str = "apiregistration.k8s.io";

/// The priorities of custom resources.
pub(crate) const CUSTOM: Priorities = Priorities { group: 1000, version: 100 };

/// The built-in group versions, with their group and version priorities. Compat: the values are
/// those of kube-apiserver 1.37.
pub(crate) const BUILT_IN: &[(&str, &str, i64, i64)] = &[
    ("", "v1", 18_000, 1),
    ("apps", "v1", 17_800, 15),
    ("events.k8s.io", "v1", 17_750, 15),
    ("authentication.k8s.io", "v1", 17_700, 15),
    ("authorization.k8s.io", "v1", 17_600, 15),
    ("autoscaling", "v2", 17_500, 30),
    ("autoscaling", "v1", 17_500, 15),
    ("batch", "v1", 17_400, 15),
    ("certificates.k8s.io", "v1", 17_300, 15),
    ("networking.k8s.io", "v1", 17_200, 15),
    ("policy", "v1", 17_100, 15),
    ("rbac.authorization.k8s.io", "v1", 17_000, 15),
    ("storage.k8s.io", "v1", 16_800, 15),
    ("admissionregistration.k8s.io", "v1", 16_700, 15),
    ("apiextensions.k8s.io", "v1", 16_700, 15),
    ("scheduling.k8s.io", "v1", 16_600, 15),
    ("coordination.k8s.io", "v1", 16_500, 15),
    ("node.k8s.io", "v1", 16_300, 15),
    ("discovery.k8s.io", "v1", 16_200, 15),
    ("resource.k8s.io", "v1", 16_200, 21),
    ("flowcontrol.apiserver.k8s.io", "v1", 16_100, 21),
    ("storagemigration.k8s.io", "v1", 15_800, 15),
];

/// Returns the priorities of a group version that this server serves itself.
pub(crate) fn for_local(group: &str, version: &str) -> Priorities {
    let group_entries = || BUILT_IN.iter().filter(|entry| entry.0 == group);
    let version = group_entries().find(|entry| entry.1 == version).map_or(0, |entry| entry.3);
    match group_entries().next() {
        Some(entry) => Priorities { group: entry.2, version },
        None if group == REGISTRATION_GROUP => Priorities { group: i64::MAX, version },
        None => CUSTOM,
    }
}
