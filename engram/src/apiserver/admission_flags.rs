//! The flags that select and configure admission plugins: `--enable-admission-plugins`,
//! `--disable-admission-plugins` and `--admission-control-config-file`.

use std::path::Path;

use admission::{AdmissionConfiguration, Enablement};
use anyhow::{Result, anyhow, bail};
use apiserver::serve::{Options, open_admission_clients};

use crate::component::flags::{Flag, GivenFlags, supported};

/// The admission flags of `engram apiserver`.
pub(crate) const ADMISSION_FLAGS: &[Flag] = &[
    supported(
        "enable-admission-plugins",
        "plugins to run in addition to the default ones; a plugin that Engram lacks causes a warning",
    ),
    supported("disable-admission-plugins", "plugins to disable; NamespaceLifecycle always runs"),
    supported(
        "admission-control-config-file",
        "the settings of admission plugins; settings that Engram ignores cause a warning",
    ),
];

/// Reads the admission flags into `options`. A requested plugin or setting that Engram does not
/// support produces a warning.
///
/// *Errors*: the admission configuration file is invalid.
pub(crate) fn read(given: &mut GivenFlags, options: &mut Options) -> Result<()> {
    let admission = &mut options.admission;
    admission.enabled = given.list("enable-admission-plugins");
    admission.disabled = given.list("disable-admission-plugins");
    for name in admission.enabled.iter().filter(|name| Enablement::of(name).is_none()) {
        given.warnings.push(format!(
            "--enable-admission-plugins={name} is NOT ENFORCED: Engram has no such plugin"
        ));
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
    if admission.runs("ImagePolicyWebhook") && admission.clients.images.is_none() {
        bail!("ImagePolicyWebhook needs its settings in --admission-control-config-file");
    }
    if admission.runs("EventRateLimit") && !admission.configuration.has_event_limits() {
        let warning =
            "EventRateLimit is NOT ENFORCED: --admission-control-config-file has no limits";
        given.warnings.push(warning.to_owned());
    }
    given.warnings.extend(admission.configuration.ignored_plugins.iter().map(|name| {
        format!("--admission-control-config-file: the configuration of {name} is NOT ENFORCED")
    }));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_rate_limit_without_limits_causes_a_warning() {
        let args = ["--enable-admission-plugins=EventRateLimit".to_owned()];
        let mut given = GivenFlags::read(&args, &[ADMISSION_FLAGS]).expect("valid");
        read(&mut given, &mut Options::new(([127, 0, 0, 1], 0).into(), "x".into())).expect("valid");
        assert!(given.warnings.concat().starts_with("EventRateLimit is NOT ENFORCED"));
    }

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
        assert!(warnings_text.contains("=AlwaysAdmit is NOT ENFORCED"), "{warnings_text}");
        assert!(
            warnings_text.contains("=NamespaceLifecycle has no effect: it always runs"),
            "{warnings_text}"
        );
        assert!(warnings_text.contains("=AlwaysAdmit has no effect"), "{warnings_text}");
        assert_eq!(given.warnings.len(), 3, "{warnings_text}");
    }
}
