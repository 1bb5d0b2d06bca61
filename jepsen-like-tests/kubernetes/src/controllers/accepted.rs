//! The differences between our controllers and the real ones that are accepted.
//!
//! Invariant: at most ten rows, none about the number of pods, a final spec, the counts of a
//! status, or conditions.

/// What `ignore` would say in a scenario, and why it holds for all of them.
pub(super) const ACCEPTED: &[(&str, &str, &str)] = &[(
    "ConfigMap",
    "metadata.annotations[kubernetes.io/description]",
    "`kube-root-ca.crt` is described in our own words.",
)];

const _: () = assert!(ACCEPTED.len() <= 10);

/// What differs between two runs of the real controllers as well.
pub(super) const CHANCE: &[(&str, &str)] = &[
    // Written by whichever pass happens to see a change first, and removed by the next.
    ("Endpoints", "metadata.annotations[endpoints.kubernetes.io/last-change-trigger-time]"),
    ("EndpointSlice", "metadata.annotations[endpoints.kubernetes.io/last-change-trigger-time]"),
    // Two writes raced.
    ("event", "CIDRAssignmentFailed"),
    ("event", "FailedToCreateEndpoint"),
    ("event", "FailedToUpdateEndpoint"),
    ("event", "FailedToUpdateEndpointSlices"),
    // Missing when the scenario before had a node of the same name a moment ago.
    ("event", "RegisteredNode"),
    ("event", "RemovingNode"),
];

/// The section of the compatibility page.
pub(crate) fn section() -> String {
    let mut page = "## Controllers and scheduler\n\n\
        `engram-kubernetes controllers` plays the same scenarios, scripted and random, with the \
        real kube-controller-manager and\nkube-scheduler and with ours, and compares all objects \
        and events. Uids, times, addresses, `managedFields`, the counts of\nevents, and generated \
        names are masked; the hash of a pod template is not the one that Kubernetes computes.\n\n"
        .to_owned();
    for (kind, place, why) in ACCEPTED {
        page += &format!("- Different: {kind} `{place}`. {why}\n\n");
    }
    page
}
