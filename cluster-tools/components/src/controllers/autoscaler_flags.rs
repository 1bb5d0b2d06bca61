//! The flags of kube-controller-manager for the horizontal pod autoscaler.

use anyhow::{Result, anyhow};
use controllers::autoscaling::AutoscalerSettings;

use super::node_flags::duration;
use crate::flags::{Flag, GivenFlags, supported};

const PERIOD: &str = "horizontal-pod-autoscaler-sync-period";
const WORKERS: &str = "concurrent-horizontal-pod-autoscaler-syncs";
const STABILIZATION: &str = "horizontal-pod-autoscaler-downscale-stabilization";
const TOLERANCE: &str = "horizontal-pod-autoscaler-tolerance";
const INITIALIZATION: &str = "horizontal-pod-autoscaler-cpu-initialization-period";
const READINESS: &str = "horizontal-pod-autoscaler-initial-readiness-delay";

/// The table of flags for the horizontal pod autoscaler.
pub(crate) const AUTOSCALER_FLAGS: &[Flag] = &[
    supported(PERIOD, "how often each autoscaler reads its metrics (15s)"),
    supported(WORKERS, "how many autoscalers are synced concurrently (5)"),
    supported(STABILIZATION, "how long the load must stay low before pods are removed (5m)"),
    supported(TOLERANCE, "the fraction by which a metric may miss its target (0.1)"),
    supported(
        INITIALIZATION,
        "the period after a pod starts in which its CPU counts only while it is ready (5m)",
    ),
    supported(
        READINESS,
        "a pod that became unready within this time of starting counts as never ready (30s)",
    ),
];

/// Reads the autoscaler's settings from the flags. *Errors*: a message for the user.
pub(crate) fn read_autoscaler_settings(given: &GivenFlags) -> Result<AutoscalerSettings> {
    let defaults = AutoscalerSettings::default();
    let settings = AutoscalerSettings {
        sync_period: duration(given, PERIOD)?.unwrap_or(defaults.sync_period),
        workers: given.parsed(WORKERS)?.unwrap_or(defaults.workers),
        downscale_stabilization: duration(given, STABILIZATION)?
            .unwrap_or(defaults.downscale_stabilization),
        tolerance: given.parsed(TOLERANCE)?.unwrap_or(defaults.tolerance),
        cpu_initialization_period: duration(given, INITIALIZATION)?
            .unwrap_or(defaults.cpu_initialization_period),
        initial_readiness_delay: duration(given, READINESS)?
            .unwrap_or(defaults.initial_readiness_delay),
    };
    if settings.sync_period.is_zero() {
        Err(anyhow!("--{PERIOD} must be longer than 0s"))
    } else if settings.workers == 0 {
        Err(anyhow!("--{WORKERS} must be greater than 0"))
    } else if !(0.0..).contains(&settings.tolerance) {
        Err(anyhow!("--{TOLERANCE} must be 0 or more"))
    } else {
        Ok(settings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn autoscaler_flags_are_parsed_and_invalid_values_are_rejected() {
        let read = |flag: &str, value: &str| {
            read_autoscaler_settings(&GivenFlags::read(
                &[format!("--{flag}={value}")],
                &[AUTOSCALER_FLAGS],
            )?)
        };
        assert_eq!(read(PERIOD, "1m").map(|it| it.sync_period.as_secs()).expect("valid"), 60);
        for (flag, value) in [(PERIOD, "0"), (WORKERS, "0"), (TOLERANCE, "-1"), (TOLERANCE, "NaN")]
        {
            assert!(read(flag, value).is_err(), "{flag}={value}");
        }
    }
}
