//! The flags for leader election, and the choice of leases.
//!
//! Invariant: a process holds the lease that Engram 0.2.0 held with the same command line, so the
//! two releases never lead at the same time.

use std::time::Duration;

use anyhow::Result;
use controller_runtime::leader::{Election, LEASE_NAME};

use super::CalledAs;
use super::node_flags::duration;
use crate::flags::{Flag, GivenFlags, supported};

const DURATION_DEFAULT: Duration = Duration::from_secs(15);
const DURATION_MIN: Duration = Duration::from_secs(3);
const MANAGER_LEASE: &str = "kube-controller-manager";

/// The table of flags for leader election.
pub(crate) const ELECTION_FLAGS: &[Flag] = &[
    supported("leader-elect", "whether only the elected leader runs the controllers (true)")
        .switch(),
    supported(
        "leader-elect-lease-duration",
        "how long a leader that stops renewing keeps the lease (15s; at least 3s)",
    ),
    supported(
        "leader-elect-renew-deadline",
        "how long a leader tries to renew before it stops (two thirds of the lease duration)",
    ),
    supported(
        "leader-elect-retry-period",
        "the interval between attempts to acquire or renew the lease (a fifth of the deadline)",
    ),
    supported("leader-elect-resource-lock", "only leases is supported"),
    supported(
        "leader-elect-resource-name",
        "the name of the lease (the program's name; engram-controllers for engram controllers, or \
         kube-controller-manager with --use-service-account-credentials)",
    ),
    supported("leader-elect-resource-namespace", "the namespace of the lease (kube-system)"),
];

/// Returns the elections that the process must win, in order. *Errors*: a message for the user.
pub(crate) fn read(
    given: &mut GivenFlags,
    invoked_as: CalledAs,
    identity: &str,
) -> Result<Vec<Election>> {
    if !given.is_on("leader-elect", true) {
        return Ok(Vec::new());
    }
    if given.non_empty("leader-elect-resource-lock").is_some_and(|lock| lock != "leases") {
        given.warnings.push("--leader-elect-resource-lock has no effect: a Lease is used".into());
    }
    let mut election = read_periods(given, identity)?;
    if let Some(namespace) = given.non_empty("leader-elect-resource-namespace") {
        namespace.clone_into(&mut election.namespace);
    }
    let leases = match (given.non_empty("leader-elect-resource-name"), invoked_as) {
        (Some(name), _) => vec![name],
        (None, CalledAs::Scheduler) => vec!["kube-scheduler"],
        // The role `system:kube-controller-manager` permits only the lease with this name.
        _ if given.is_on("use-service-account-credentials", false) => vec![MANAGER_LEASE],
        (None, CalledAs::ControllerManager) => vec![LEASE_NAME, MANAGER_LEASE],
        (None, CalledAs::Engram) => vec![LEASE_NAME],
    };
    Ok(leases.into_iter().map(|it| Election { lease: it.to_owned(), ..election.clone() }).collect())
}

/// Reads the three periods. Kubernetes rejects periods that contradict each other. Engram 0.2.0
/// ignored the deadline and the retry period, so such a value only causes a warning.
fn read_periods(given: &mut GivenFlags, identity: &str) -> Result<Election> {
    let lease = duration(given, "leader-elect-lease-duration")?.unwrap_or(DURATION_DEFAULT);
    // A Lease records whole seconds.
    let lease = Duration::from_secs(lease.max(DURATION_MIN).as_secs());
    let mut election = Election::new(LEASE_NAME, identity, lease);
    let mut read_below = |flag: &str, limit: Duration, limit_name: &str| {
        let mut value = duration(given, flag)?;
        if value.take_if(|value| value.is_zero() || *value >= limit).is_some() {
            let reason = format!("it must be longer than 0s and shorter than {limit_name}");
            given.warnings.push(format!("--{flag} has no effect: {reason}"));
        }
        anyhow::Ok(value)
    };
    let deadline = read_below("leader-elect-renew-deadline", lease, "the lease duration")?;
    let deadline = deadline.unwrap_or(election.renew_deadline);
    let retry = read_below("leader-elect-retry-period", deadline, "the renew deadline")?;
    (election.renew_deadline, election.retry_period) = (deadline, retry.unwrap_or(deadline / 5));
    Ok(election)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::TABLES;

    fn read_line(line: &str, invoked_as: CalledAs) -> (Vec<Election>, Vec<String>) {
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let mut given = GivenFlags::read(&args, &TABLES).expect("known flags");
        (read(&mut given, invoked_as, "me").expect("valid"), given.warnings)
    }

    #[test]
    fn leases_depend_on_the_name_of_the_program_and_on_its_flags() {
        let accounts = "--use-service-account-credentials";
        let table = [
            (CalledAs::Engram, "", "engram-controllers"),
            (CalledAs::Engram, accounts, "kube-controller-manager"),
            (CalledAs::ControllerManager, "", "engram-controllers kube-controller-manager"),
            (CalledAs::ControllerManager, accounts, "kube-controller-manager"),
            (CalledAs::ControllerManager, "--leader-elect-resource-name=own", "own"),
            (CalledAs::Scheduler, "", "kube-scheduler"),
            (CalledAs::Scheduler, "--leader-elect=false", ""),
        ];
        for (invoked_as, line, leases) in table {
            let elections = read_line(line, invoked_as).0;
            let found: Vec<_> = elections.into_iter().map(|it| it.lease).collect();
            assert_eq!(found.join(" "), leases, "{invoked_as:?} {line}");
        }
    }

    #[test]
    fn election_periods_take_effect_unless_they_contradict_each_other() {
        let table = [
            ("", [15, 10, 2], 0),
            ("lease-duration=137s renew-deadline=107s retry-period=26s", [137, 107, 26], 0),
            ("renew-deadline=20s retry-period=10s", [15, 10, 2], 2),
            ("lease-duration=15.9s renew-deadline=15.5s retry-period=0s", [15, 10, 2], 2),
        ];
        for (flags, seconds, warning_count) in table {
            let line = flags.split_whitespace().flat_map(|flag| [" --leader-elect-", flag]);
            let (elections, warnings) = read_line(&String::from_iter(line), CalledAs::Engram);
            let Election { duration, renew_deadline, retry_period, .. } = elections[0];
            assert_eq!([duration, renew_deadline, retry_period], seconds.map(Duration::from_secs));
            assert_eq!(warnings.len(), warning_count, "{warnings:?}");
        }
    }
}
