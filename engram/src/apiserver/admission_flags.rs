//! The flags that select and configure admission plugins: `--enable-admission-plugins`,
//! `--disable-admission-plugins` and `--admission-control-config-file`.

use std::path::Path;

use apiserver::serve::{AdmissionConfiguration, Options};

use crate::component::flags::{Flag, GivenFlags, supported};

/// The admission flags of `engram apiserver`.
pub(crate) const ADMISSION_FLAGS: &[Flag] = &[
    supported(
        "enable-admission-plugins",
        "NodeRestriction, in addition to the default plugins; any other name causes a warning",
    ),
    supported("disable-admission-plugins", "plugins to disable; NamespaceLifecycle always runs"),
    supported(
        "admission-control-config-file",
        "plugin configuration: the defaults and exemptions of PodSecurity; settings for other \
         plugins cause a warning",
    ),
];

/// The admission plugin that cannot be disabled.
const ALWAYS_ON: &str = "NamespaceLifecycle";

/// The admission plugins that are enabled by default.
const ENABLED_BY_DEFAULT: &[&str] = &[
    "CertificateApproval",
    "CertificateSigning",
    "CertificateSubjectRestriction",
    "ClusterTrustBundleAttest",
    "DefaultIngressClass",
    "DefaultStorageClass",
    "DefaultTolerationSeconds",
    "LimitRanger",
    "MutatingAdmissionPolicy",
    "MutatingAdmissionWebhook",
    "NodeDeclaredFeatureValidator",
    "PersistentVolumeClaimResize",
    "PodResizeValidator",
    "PodSecurity",
    "PodTopologyLabels",
    "Priority",
    "ResourceQuota",
    "RuntimeClass",
    "ServiceAccount",
    "StorageObjectInUseProtection",
    "TaintNodesByCondition",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionWebhook",
];

/// Reads the admission flags into `options`. A requested plugin or setting that Engram does not
/// support produces a warning.
///
/// *Errors*: the admission configuration file is invalid.
pub(crate) fn read(given: &mut GivenFlags, options: &mut Options) -> Result<(), String> {
    for name in given.list("enable-admission-plugins") {
        if name == "NodeRestriction" {
            options.node_restriction = true;
        } else if name != ALWAYS_ON && !ENABLED_BY_DEFAULT.contains(&name.as_str()) {
            given.warnings.push(format!(
                "--enable-admission-plugins={name} is NOT ENFORCED: Engram has no such plugin"
            ));
        }
    }
    options.plugins_off = given.list("disable-admission-plugins");
    if options.plugins_off.iter().any(|name| name == ALWAYS_ON) {
        let text = format!("--disable-admission-plugins={ALWAYS_ON} has no effect: it always runs");
        given.warnings.push(text);
    }
    if let Some(path) = given.last("admission-control-config-file").filter(|it| !it.is_empty()) {
        let read = AdmissionConfiguration::read(Path::new(path));
        options.admission =
            read.map_err(|reason| format!("failed to apply admission: {reason}"))?;
    }
    given.warnings.extend(options.admission.ignored_plugins.iter().map(|name| {
        format!("--admission-control-config-file: the configuration of {name} is NOT ENFORCED")
    }));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admission_plugins_are_enabled_and_disabled_by_name() {
        let args = "--enable-admission-plugins=NodeRestriction,PodSecurity,AlwaysPullImages \
                     --disable-admission-plugins=Priority,NamespaceLifecycle,AlwaysPullImages";
        let args: Vec<String> = args.split_whitespace().map(str::to_owned).collect();
        let mut given = GivenFlags::read(&args, &[ADMISSION_FLAGS]).expect("valid");
        let mut options = Options::new(([127, 0, 0, 1], 0).into(), "x".into());
        read(&mut given, &mut options).expect("there is no file");
        assert!(options.node_restriction);
        assert_eq!(options.plugins_off, ["Priority", "NamespaceLifecycle", "AlwaysPullImages"]);
        let warnings_text = given.warnings.join("\n");
        assert!(warnings_text.contains("=AlwaysPullImages is NOT ENFORCED"), "{warnings_text}");
        assert!(
            warnings_text.contains("=NamespaceLifecycle has no effect: it always runs"),
            "{warnings_text}"
        );
        assert_eq!(given.warnings.len(), 2, "{warnings_text}");
    }
}
