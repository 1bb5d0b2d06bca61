//! The flags that only kube-scheduler has, and the fields of its configuration file that stand for
//! flags.

use anyhow::{Result, anyhow, bail};
use controllers::Options;
use scheduler::SchedulerConfig;
use serde_json::Value;

use super::node_flags::duration;
use super::{SCHEDULER_TABLES, read_file};
use crate::flags::{Flag, GivenFlags, ignored, supported};

const PARKED_MAX: &str = "pod-max-in-unschedulable-pods-duration";

/// The table of flags that only kube-scheduler has.
pub(crate) const SCHEDULER_FLAGS: &[Flag] = &[
    supported("config", "a KubeSchedulerConfiguration: profiles, extenders, connection and lease"),
    supported(PARKED_MAX, "how long a pod that fits nowhere waits if nothing changes (5m)"),
    ignored("write-config-to", "Engram does not write configuration files"),
];

/// The fields of `clientConnection`, each with its flag.
const CONNECTION_FIELDS: &[(&str, &str)] = &[
    ("acceptContentTypes", "kube-api-content-type"),
    ("burst", "kube-api-burst"),
    ("contentType", "kube-api-content-type"),
    ("kubeconfig", "kubeconfig"),
    ("qps", "kube-api-qps"),
];

/// The fields of `leaderElection`, each with its flag.
const ELECTION_FIELDS: &[(&str, &str)] = &[
    ("leaderElect", "leader-elect"),
    ("leaseDuration", "leader-elect-lease-duration"),
    ("renewDeadline", "leader-elect-renew-deadline"),
    ("resourceLock", "leader-elect-resource-lock"),
    ("resourceName", "leader-elect-resource-name"),
    ("resourceNamespace", "leader-elect-resource-namespace"),
    ("retryPeriod", "leader-elect-retry-period"),
];

/// Reads kube-scheduler's command line into `options`. Returns its flags together with the flags
/// that the configuration file implies. *Errors*: a message for the user.
pub(crate) fn read(args: &[String], options: &mut Options) -> Result<GivenFlags> {
    let mut given = GivenFlags::read(args, &SCHEDULER_TABLES)?;
    options.controllers = ["scheduler"].into();
    let config = &mut options.scheduler;
    if let Some(path) = given.non_empty("config") {
        let in_file = |error: anyhow::Error| anyhow!("--config: {path}: {error}");
        *config = SchedulerConfig::parse(&read_file(path)?).map_err(|it| in_file(it.into()))?;
        // Compat: flags override the file's leader election, but the file overrides --kubeconfig.
        let first = take_flags(config, "leaderElection", ELECTION_FIELDS).map_err(in_file)?;
        let last = take_connection_flags(config).map_err(in_file)?;
        given = GivenFlags::read(&[&first, args, &last].concat(), &SCHEDULER_TABLES)?;
    }
    config.parked_max = duration(&given, PARKED_MAX)?.unwrap_or(config.parked_max);
    Ok(given)
}

pub(super) fn take_connection_flags(config: &mut SchedulerConfig) -> Result<Vec<String>> {
    take_flags(config, "clientConnection", CONNECTION_FIELDS)
}

/// Takes a section out of the configuration, and returns its fields as flags.
fn take_flags(
    config: &mut SchedulerConfig,
    section: &str,
    flags: &[(&str, &str)],
) -> Result<Vec<String>> {
    let Some(fields) = config.take_process_field(section) else { return Ok(Vec::new()) };
    let Value::Object(fields) = fields else { bail!("{section}: must be an object") };
    let mut args = Vec::new();
    for (field, value) in fields {
        let Some((_, flag)) = flags.iter().find(|(name, _)| *name == field) else {
            bail!("{section}: unknown field `{field}`");
        };
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        // Compat: a zero value selects the default. Talos writes such values.
        if !matches!(text.as_str(), "" | "0" | "0s") {
            args.push(format!("--{flag}={text}"));
        }
    }
    Ok(args)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_with(fields: &str, line: &str) -> Result<(GivenFlags, Options)> {
        let file = tempfile::NamedTempFile::new()?;
        let head = "apiVersion: kubescheduler.config.k8s.io/v1, kind: KubeSchedulerConfiguration";
        std::fs::write(&file, format!("{{{head}, {fields}}}"))?;
        let line = format!("--config={} {line}", file.path().display());
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let mut options = Options::default();
        Ok((read(&args, &mut options)?, options))
    }

    #[test]
    fn flags_override_the_lease_of_the_file_and_the_file_overrides_the_kubeconfig() {
        let fields = "clientConnection: {kubeconfig: file, qps: 0}, leaderElection: \
                      {leaderElect: false, resourceName: file, leaseDuration: 0s}";
        let line = format!("--kubeconfig=flag --leader-elect-resource-name=flag --{PARKED_MAX}=9s");
        let (given, options) = read_with(fields, &line).expect("valid");
        let flags = ["kubeconfig", "leader-elect", "leader-elect-resource-name"];
        assert_eq!(flags.map(|it| given.last(it)), ["file", "false", "flag"].map(Some));
        assert_eq!(given.last("leader-elect-lease-duration"), None);
        assert_eq!(given.warnings, Vec::<String>::new());
        assert_eq!(options.scheduler.parked_max.as_secs(), 9);
    }

    #[test]
    fn misspelt_field_of_the_leader_election_is_rejected() {
        let error = read_with("leaderElection: {resourcename: a}", "").expect_err("misspelt");
        assert!(error.to_string().ends_with("leaderElection: unknown field `resourcename`"));
    }
}
