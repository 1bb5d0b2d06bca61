//! The flags that select and configure admission plugins: `--enable-admission-plugins`,
//! `--disable-admission-plugins` and `--admission-control-config-file`.

use std::path::Path;

use admission::{AdmissionConfiguration, AdmissionOptions, Enablement};
use anyhow::{Result, anyhow, bail};
use apiserver::serve::{Options, open_admission_clients};

use crate::flags::{Flag, GivenFlags, supported};

/// The admission flags of `engram apiserver`.
pub(crate) const ADMISSION_FLAGS: &[Flag] = &[
    supported("enable-admission-plugins", "plugins to run in addition to the default ones"),
    supported("admission-control", "the same; unlike in Kubernetes, the default plugins still run"),
    supported("disable-admission-plugins", "plugins to disable; NamespaceLifecycle always runs"),
    supported("admission-control-config-file", "the settings of admission plugins"),
    supported(
        "default-not-ready-toleration-seconds",
        "how long a new pod tolerates a node that is not ready (300)",
    ),
    supported("default-unreachable-toleration-seconds", "the same for an unreachable node (300)"),
];

/// The plugins that Engram lacks, and without which no request gains access. NamespaceLifecycle
/// does the check of NamespaceExists.
const HARMLESS_PLUGINS: [&str; 5] = [
    "AlwaysAdmit",
    "NamespaceAutoProvision",
    "NamespaceExists",
    "PersistentVolumeLabel",
    "PodGroupProtection",
];

/// Reads the admission flags into `options`.
///
/// *Errors*: a file is invalid, or a plugin or setting would not take effect and is not waived.
pub(crate) fn read(given: &mut GivenFlags, options: &mut Options) -> Result<()> {
    let admission = &mut options.admission;
    admission.tolerations.not_ready = given.parsed("default-not-ready-toleration-seconds")?;
    admission.tolerations.unreachable = given.parsed("default-unreachable-toleration-seconds")?;
    admission.disabled = given.list("disable-admission-plugins");
    for flag in ["enable-admission-plugins", "admission-control"] {
        for name in given.list(flag) {
            admission.enabled.push(name.clone());
            let reason = match Enablement::of(&name) {
                None => "Engram has no such plugin",
                Some(_) if admission.runs(&name) => continue,
                Some(_) => "--disable-admission-plugins names it too",
            };
            let problem = format!("--{flag}={name} has no effect: {reason}");
            if HARMLESS_PLUGINS.contains(&name.as_str()) {
                given.warnings.push(problem);
            } else {
                given.reject_unless_waived(&name, &problem)?;
            }
        }
    }
    for name in &admission.disabled {
        let reason = match Enablement::of(name) {
            Some(Enablement::Always) => "it always runs",
            Some(Enablement::On | Enablement::Off) => continue,
            None => "Engram has no such plugin",
        };
        given.warnings.push(format!("--disable-admission-plugins={name} has no effect: {reason}"));
    }
    if let Some(path) = given.last("admission-control-config-file").filter(|it| !it.is_empty()) {
        let read = AdmissionConfiguration::read(Path::new(path), &|name| admission.runs(name));
        admission.configuration =
            read.map_err(|reason| anyhow!("failed to apply admission: {reason}"))?;
        admission.clients = open_admission_clients(&admission.configuration)
            .map_err(|reason| anyhow!("failed to apply admission: kubeConfigFile: {reason}"))?;
    }
    check_settings(given, admission)
}

/// Rejects plugins that lack their settings, and settings that no plugin reads.
fn check_settings(given: &mut GivenFlags, admission: &AdmissionOptions) -> Result<()> {
    if admission.runs("ImagePolicyWebhook") && admission.clients.images.is_none() {
        bail!("ImagePolicyWebhook needs its settings in --admission-control-config-file");
    }
    if admission.runs("EventRateLimit") && !admission.configuration.has_event_limits() {
        let problem = "--admission-control-config-file has no limits for EventRateLimit";
        given.reject_unless_waived("EventRateLimit", problem)?;
    }
    let subject = "--admission-control-config-file: the configuration of";
    for name in &admission.configuration.ignored_plugins {
        // Compat: distributions also write the settings of plugins that they leave off.
        if Enablement::of(name).is_some() {
            given.warnings.push(format!("{subject} {name} is NOT ENFORCED"));
        } else if name.is_empty() {
            bail!("{subject} a plugin has no name");
        } else {
            let problem = format!("{subject} {name}: Engram has no such plugin");
            given.reject_unless_waived(name, &problem)?;
        }
    }
    for (name, reason) in &admission.configuration.incomplete_plugins {
        given.reject_unless_waived(name, &format!("{subject} {name}: {reason}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admission_plugins_are_enabled_and_disabled_by_name() {
        let args = "--enable-admission-plugins=NodeRestriction,PodSecurity,AlwaysAdmit \
                     --disable-admission-plugins=Priority,NamespaceLifecycle,AlwaysAdmit";
        let args: Vec<String> = args.split_whitespace().map(str::to_owned).collect();
        let mut given = GivenFlags::read(&args, &[ADMISSION_FLAGS]).expect("valid");
        let mut options = Options::new(([127, 0, 0, 1], 0).into(), "x".into());
        read(&mut given, &mut options).expect("there is no file");
        let names = ["NodeRestriction", "NamespaceLifecycle", "Priority"];
        assert_eq!(names.map(|name| options.admission.runs(name)), [true, true, false]);
        let warnings_text = given.warnings.join("\n");
        assert!(
            warnings_text.contains("--enable-admission-plugins=AlwaysAdmit"),
            "{warnings_text}"
        );
        assert!(
            warnings_text.contains("=NamespaceLifecycle has no effect: it always runs"),
            "{warnings_text}"
        );
        assert!(
            warnings_text.contains("--disable-admission-plugins=AlwaysAdmit"),
            "{warnings_text}"
        );
        assert_eq!(given.warnings.len(), 3, "{warnings_text}");
    }
}
