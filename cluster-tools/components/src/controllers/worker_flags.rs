//! The flags of kube-controller-manager that set the number of a controller's workers.

use anyhow::Result;
use controllers::Options;

use crate::flags::{Flag, GivenFlags, supported};

/// The limit on a controller's workers, each of which is a task.
const WORKERS_MAX: usize = 1000;

/// Declares the flags, each with the name of its controller.
macro_rules! worker_flags {
    ($(($flag:literal, $controller:literal),)+) => {
        /// The table of flags for the numbers of workers.
        pub(crate) const WORKER_FLAGS: &[Flag] =
            &[$(supported($flag, concat!("the number of workers of ", $controller))),+];
        const CONTROLLER_OF_FLAG: &[(&str, &str)] = &[$(($flag, $controller)),+];
    };
}

worker_flags! {
    ("concurrent-cron-job-syncs", "cronjob-controller"),
    ("concurrent-daemonset-syncs", "daemonset-controller"),
    ("concurrent-deployment-syncs", "deployment-controller"),
    ("concurrent-device-taint-eviction-syncs", "device-taint-eviction-controller"),
    ("concurrent-disruption-syncs", "disruption-controller"),
    ("concurrent-endpoint-syncs", "endpoints-controller"),
    ("concurrent-ephemeralvolume-syncs", "ephemeral-volume-controller"),
    ("concurrent-gc-syncs", "garbage-collector-controller"),
    ("concurrent-job-syncs", "job-controller"),
    ("concurrent-namespace-syncs", "namespace-controller"),
    ("concurrent-rc-syncs", "replicationcontroller-controller"),
    ("concurrent-replicaset-syncs", "replicaset-controller"),
    ("concurrent-resource-quota-syncs", "resourcequota-controller"),
    ("concurrent-resourceclaim-syncs", "resourceclaim-controller"),
    ("concurrent-service-endpoint-syncs", "endpointslice-controller"),
    ("concurrent-serviceaccount-token-syncs", "serviceaccount-token-controller"),
    ("concurrent-statefulset-syncs", "statefulset-controller"),
    ("concurrent-ttl-after-finished-syncs", "ttl-after-finished-controller"),
    ("mirroring-concurrent-service-endpoint-syncs", "endpointslice-mirroring-controller"),
}

/// Reads the flags of this table into `options`. *Errors*: a message for the user.
pub(crate) fn read(given: &GivenFlags, options: &mut Options) -> Result<()> {
    for (flag, controller) in CONTROLLER_OF_FLAG {
        let workers = given.parsed(flag)?.unwrap_or(options.workers_of(controller));
        options.workers_by_controller.insert(controller, workers.clamp(1, WORKERS_MAX));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_flag_sets_the_workers_of_an_existing_controller() {
        for (flag, controller) in CONTROLLER_OF_FLAG {
            let given = GivenFlags::read(&[format!("--{flag}=7")], &[WORKER_FLAGS]).expect("known");
            let mut options = Options::default();
            read(&given, &mut options).expect("valid");
            assert!(options.controllers.contains(controller), "{controller}");
            let changed = options.controllers.iter().filter(|it| options.workers_of(it) == 7);
            assert!(changed.eq([controller]), "{flag}");
        }
    }
}
