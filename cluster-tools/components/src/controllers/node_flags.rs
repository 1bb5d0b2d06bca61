//! The flags of kube-controller-manager that determine when a node counts as lost, and how fast its
//! pods are evicted.

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use controllers::node::lifecycle::NodeLifecycleSettings;
use go_text::duration;

use crate::flags::{Flag, GivenFlags, supported};

/// The table of flags for the node lifecycle controller.
pub(crate) const NODE_FLAGS: &[Flag] = &[
    supported("node-monitor-period", "how often node health is checked (5s)"),
    supported(
        "node-monitor-grace-period",
        "how long a node may be unresponsive before it counts as lost (50s)",
    ),
    supported(
        "node-startup-grace-period",
        "the grace period for a node that has never posted a status (1m)",
    ),
    supported(
        "node-eviction-rate",
        "the number of lost nodes per second and zone whose pods are evicted (0.1)",
    ),
    supported("secondary-node-eviction-rate", "the eviction rate in a large unhealthy zone (0.01)"),
    supported("large-cluster-size-threshold", "a zone with more nodes than this is large (50)"),
    supported(
        "unhealthy-zone-threshold",
        "the share of lost nodes that makes a zone unhealthy (0.55)",
    ),
];

/// Reads the node lifecycle settings from the flags. *Errors*: a message for the user.
pub(crate) fn read_node_lifecycle_settings(given: &GivenFlags) -> Result<NodeLifecycleSettings> {
    let defaults = NodeLifecycleSettings::default();
    let settings = NodeLifecycleSettings {
        monitor_period: duration(given, "node-monitor-period")?.unwrap_or(defaults.monitor_period),
        grace_period: duration(given, "node-monitor-grace-period")?
            .unwrap_or(defaults.grace_period),
        startup_grace_period: duration(given, "node-startup-grace-period")?
            .unwrap_or(defaults.startup_grace_period),
        eviction_rate: given.parsed("node-eviction-rate")?.unwrap_or(defaults.eviction_rate),
        secondary_eviction_rate: given
            .parsed("secondary-node-eviction-rate")?
            .unwrap_or(defaults.secondary_eviction_rate),
        large_zone_size: given
            .parsed("large-cluster-size-threshold")?
            .unwrap_or(defaults.large_zone_size),
        unhealthy_zone_threshold: given
            .parsed("unhealthy-zone-threshold")?
            .unwrap_or(defaults.unhealthy_zone_threshold),
    };
    if settings.monitor_period.is_zero() {
        bail!("--node-monitor-period must be longer than 0s");
    }
    Ok(settings)
}

pub(crate) fn duration(given: &GivenFlags, name: &str) -> Result<Option<Duration>> {
    let Some(text) = given.last(name) else { return Ok(None) };
    let duration = duration::parse_unsigned(text).ok().map(Some);
    duration.ok_or_else(|| {
        anyhow!("invalid argument {text:?} for --{name}: expected a duration like 50s")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<NodeLifecycleSettings> {
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        read_node_lifecycle_settings(&GivenFlags::read(&args, &[NODE_FLAGS])?)
    }

    #[test]
    fn node_lifecycle_flags_are_parsed_and_invalid_values_are_rejected() {
        assert_eq!(read("").expect("valid"), NodeLifecycleSettings::default());
        let some =
            read("--node-monitor-grace-period=1m30s --node-eviction-rate 0.5").expect("valid");
        assert_eq!((some.grace_period.as_secs(), some.eviction_rate), (90, 0.5));
        for line in ["--node-monitor-period=0", "--node-monitor-period=5", "--node-eviction-rate=x"]
        {
            assert!(read(line).is_err(), "{line}");
        }
    }
}
