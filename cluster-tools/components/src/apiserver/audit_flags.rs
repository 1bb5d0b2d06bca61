//! The flags of `engram apiserver` that configure the audit log.

use std::fs::DirBuilder;
use std::io::{self, Write};
use std::num::NonZeroUsize;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, anyhow, bail};
use apiserver::audit::{AuditLog, AuditMode, AuditPolicy, AuditWebhook};
use server::config::LogRotation;
use system::logging::file::LogFile;

use super::access_flags::read_duration;
use crate::flags::{Flag, GivenFlags, supported};

/// The table of audit log flags.
pub(crate) const AUDIT_FLAGS: &[Flag] = &[
    supported(
        "audit-policy-file",
        "the policy that selects which requests are recorded, and in how much detail",
    ),
    supported(
        "audit-log-path",
        "the audit log file, with one JSON object per line; - for standard output",
    ),
    supported(
        "audit-log-maxsize",
        "the size in megabytes at which the file is rotated (100); 0: never",
    ),
    supported("audit-log-maxbackup", "how many rotated files are kept (100); 0: all"),
    supported("audit-log-maxage", "how many days rotated files are kept (366); 0: forever"),
    supported("audit-log-compress", "whether rotated files are compressed").switch(),
    supported("audit-log-format", "json"),
    supported("audit-log-version", "audit.k8s.io/v1"),
    supported(
        "audit-log-mode",
        "blocking (default): responses wait until their event is written, for 5 s at most; \
         blocking-strict: requests that cannot be recorded fail; batch: nothing waits, and events \
         that overflow a 64 MiB buffer are lost",
    ),
    supported("audit-webhook-config-file", "the kubeconfig of a webhook that receives the events"),
    supported("audit-webhook-version", "audit.k8s.io/v1"),
    supported("audit-webhook-mode", "the same modes as for the file, but the default is batch"),
    supported("audit-webhook-batch-max-size", "the maximum number of events in a request (400)"),
    supported("audit-webhook-batch-max-wait", "how long an event waits for a full batch (30s)"),
    supported("audit-webhook-initial-backoff", "the pause before the first of four retries (10s)"),
];

const MEGABYTE: u64 = 1024 * 1024;

/// Opens the audit log that the flags describe. *Errors*: a message for the user.
pub(crate) fn open(given: &mut GivenFlags) -> Result<Option<Arc<AuditLog>>> {
    for (name, only) in [
        ("audit-log-format", "json"),
        ("audit-log-version", "audit.k8s.io/v1"),
        ("audit-webhook-version", "audit.k8s.io/v1"),
    ] {
        if let Some(other) = given.last(name).filter(|value| *value != only) {
            bail!("invalid argument {other:?} for --{name}: only {only} is supported");
        }
    }
    let mode = read_mode(given, "audit-log-mode")?.unwrap_or_default();
    let webhook = open_webhook(given)?;
    let rotation = rotation(given)?;
    let policy = match given.last("audit-policy-file") {
        None => None,
        Some(path) => {
            let policy = read_policy(path);
            Some(policy.map_err(|error| anyhow!("loading audit policy file: {error}"))?)
        }
    };
    let path = given.last("audit-log-path").filter(|path| !path.is_empty());
    if path.is_none() && webhook.is_none() {
        return Ok(None);
    }
    let Some(policy) = policy else {
        given.warnings.push("no --audit-policy-file is given: nothing is recorded".to_owned());
        return Ok(None);
    };
    let file: Option<Box<dyn Write + Send>> = match path {
        None => None,
        Some("-") => Some(Box::new(io::stdout())),
        Some(path) => {
            let folder = Path::new(path).parent().unwrap_or(Path::new("."));
            let created = DirBuilder::new().recursive(true).mode(0o700).create(folder);
            let file = created.and_then(|()| LogFile::open(Path::new(path), Some(rotation)));
            Some(Box::new(file.map_err(|error| anyhow!("--audit-log-path={path}: {error}"))?))
        }
    };
    Ok(Some(Arc::new(AuditLog::start(policy, file.map(|file| (mode, file)), webhook)?)))
}

fn read_mode(given: &GivenFlags, name: &str) -> Result<Option<AuditMode>> {
    Ok(Some(match given.last(name) {
        None => return Ok(None),
        Some("blocking") => AuditMode::Blocking,
        Some("blocking-strict") => AuditMode::BlockingStrict,
        Some("batch") => AuditMode::Batch,
        Some(other) => {
            let (name, all) = (name.replace('-', " "), "\"batch,blocking,blocking-strict\"");
            bail!("invalid {name} {other}, allowed modes are {all}");
        }
    }))
}

fn open_webhook(given: &GivenFlags) -> Result<Option<AuditWebhook>> {
    let Some(path) = given.existing_file("audit-webhook-config-file")? else { return Ok(None) };
    let mut webhook = AuditWebhook::open(&path)?;
    webhook.mode = read_mode(given, "audit-webhook-mode")?.unwrap_or(webhook.mode);
    if let Some(count) = given.parsed::<NonZeroUsize>("audit-webhook-batch-max-size")? {
        webhook.batch_events_max = count.get();
    }
    for (name, duration) in [
        ("audit-webhook-batch-max-wait", &mut webhook.batch_wait),
        ("audit-webhook-initial-backoff", &mut webhook.backoff),
    ] {
        *duration = read_duration(given, name)?.unwrap_or(*duration);
    }
    Ok(Some(webhook))
}

fn rotation(given: &GivenFlags) -> Result<LogRotation> {
    let megabytes = given.parsed::<u64>("audit-log-maxsize")?.unwrap_or(100);
    Ok(LogRotation {
        bytes_max: if megabytes > 0 { megabytes.saturating_mul(MEGABYTE) } else { u64::MAX },
        age_days_max: given.parsed("audit-log-maxage")?.unwrap_or(366),
        files_max: given.parsed("audit-log-maxbackup")?.unwrap_or(100),
        local_time: false,
        compress: given.is_on("audit-log-compress", false),
    })
}

fn read_policy(path: &str) -> Result<AuditPolicy> {
    let text = std::fs::read_to_string(path)
        .map_err(|error| anyhow!("failed to read file path {path:?}: {error}"))?;
    AuditPolicy::parse(&text).map_err(|error| anyhow!("{error}: from file {path}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open_with_flags(line: &str) -> Result<(bool, Vec<String>)> {
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let mut given = GivenFlags::read(&args, &[AUDIT_FLAGS])?;
        let log = open(&mut given)?;
        Ok((log.is_some(), given.warnings))
    }

    #[test]
    fn audit_log_is_enabled_only_with_both_a_policy_and_a_path() {
        let folder = tempfile::tempdir().expect("a folder");
        let (policy, log) = (folder.path().join("policy"), folder.path().join("log"));
        let text = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}";
        std::fs::write(&policy, text).expect("written");
        let policy = format!("--audit-policy-file={}", policy.display());
        let log = format!("--audit-log-path={}", log.display());
        assert_eq!(open_with_flags(&format!("{policy} {log}")).expect("valid"), (true, Vec::new()));
        assert_eq!(open_with_flags(&policy).expect("valid"), (false, Vec::new()));
        let warning = "no --audit-policy-file is given: nothing is recorded".to_owned();
        assert_eq!(open_with_flags(&log).expect("valid"), (false, vec![warning]));
    }

    #[test]
    fn invalid_audit_flags_and_policies_are_rejected() {
        let folder = tempfile::tempdir().expect("a folder");
        let policy = folder.path().join("policy");
        std::fs::write(&policy, "{apiVersion: audit.k8s.io/v1, kind: Policy}").expect("written");
        for line in [
            "--audit-log-mode=never",
            "--audit-log-format=legacy",
            "--audit-log-maxage=x",
            "--audit-policy-file=/nowhere/policy",
            &format!("--audit-policy-file={}", policy.display()),
        ] {
            assert!(open_with_flags(line).is_err(), "{line}");
        }
    }
}
