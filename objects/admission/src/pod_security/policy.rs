//! Parses the Pod Security labels of a namespace, which set a standard for each mode: enforce,
//! audit and warn.
//!
//! *Source*: Kubernetes 1.37, `pod-security-admission/api`.

use std::fmt;

use api_base::status::{FieldErrors, FieldPath};

/// The level of a Pod Security Standard, from least to most restrictive.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SecurityLevel {
    /// The level without any restrictions.
    #[default]
    Privileged,
    /// The level that forbids access to the host.
    Baseline,
    /// The level that allows only the minimum privileges that a program needs.
    Restricted,
}

impl SecurityLevel {
    const ALL: [Self; 3] = [Self::Privileged, Self::Baseline, Self::Restricted];
    /// The error message for an invalid level.
    pub(super) const INVALID_MESSAGE: &'static str =
        "must be one of privileged, baseline, restricted";

    pub(super) fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|level| level.name() == text)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Privileged => "privileged",
            Self::Baseline => "baseline",
            Self::Restricted => "restricted",
        }
    }
}

/// The Kubernetes version whose Pod Security checks apply.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum PolicyVersion {
    /// The newest known version.
    #[default]
    Latest,
    /// Kubernetes 1.N, given by its minor version.
    Minor(u64),
}

impl PolicyVersion {
    /// The error message for an invalid version.
    pub(super) const INVALID_MESSAGE: &'static str = "must be \"latest\" or \"v1.x\"";

    pub(super) fn parse(text: &str) -> Option<Self> {
        if text == "latest" {
            return Some(Self::Latest);
        }
        let minor = text.strip_prefix("v1.")?;
        let is_number = minor.bytes().all(|byte| byte.is_ascii_digit());
        let is_short = minor == "0" || !minor.starts_with('0');
        // Compat: the minor version must fit in a signed 64-bit integer.
        let number = minor.parse::<i64>().ok().filter(|_| is_number && is_short)?;
        u64::try_from(number).ok().map(Self::Minor)
    }
}

/// A Pod Security level as defined in a specific Kubernetes version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Standard {
    pub(super) level: SecurityLevel,
    pub(super) version: PolicyVersion,
}

impl Standard {
    /// Returns a copy with the level and version replaced, where given.
    fn with(self, level: Option<SecurityLevel>, version: Option<PolicyVersion>) -> Self {
        Self { level: level.unwrap_or(self.level), version: version.unwrap_or(self.version) }
    }
}

impl fmt::Display for Standard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.version {
            PolicyVersion::Latest => write!(f, "{}:latest", self.level.name()),
            PolicyVersion::Minor(minor) => write!(f, "{}:v1.{minor}", self.level.name()),
        }
    }
}

/// The Pod Security standards that a namespace applies to its pods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Policy {
    /// The standard that pods must meet to be admitted.
    pub(super) enforce: Standard,
    /// The standard whose violations are recorded in the audit log.
    pub(super) audit: Standard,
    /// The standard whose violations are returned to the client as warnings.
    pub(super) warn: Standard,
}

/// A Pod Security label with an invalid value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BadLabel {
    name: &'static str,
    value: String,
    reason: &'static str,
}

impl BadLabel {
    /// Converts invalid labels to field errors on the namespace.
    pub(super) fn errors(labels: &[Self]) -> FieldErrors {
        let mut errors = FieldErrors::new();
        let path = FieldPath::new("metadata").child("labels");
        for BadLabel { name, value, reason } in labels {
            errors.invalid(&path.key(name), value, *reason);
        }
        errors
    }
}

impl Policy {
    /// Reads the policy from a namespace's labels, using `defaults` for missing labels.
    ///
    /// *Shape*: an invalid label is reported; it counts as the strictest level for enforcement and
    /// as no restriction otherwise. Without a warning level, the enforced level is also used for
    /// warnings.
    pub(super) fn of<'a>(
        get: impl Fn(&str) -> Option<&'a str>,
        defaults: &Self,
    ) -> (Self, Vec<BadLabel>) {
        let mut labels = Labels { get, bad: Vec::new() };
        let enforced =
            labels.level("pod-security.kubernetes.io/enforce", SecurityLevel::Restricted);
        let is_known = labels.bad.is_empty();
        let version = labels.version("pod-security.kubernetes.io/enforce-version");
        let enforce = defaults.enforce.with(enforced, version);
        let audited = labels.level("pod-security.kubernetes.io/audit", SecurityLevel::Privileged);
        let version = labels.version("pod-security.kubernetes.io/audit-version");
        let audit = defaults.audit.with(audited, version);
        let warned = labels.level("pod-security.kubernetes.io/warn", SecurityLevel::Privileged);
        let version = labels.version("pod-security.kubernetes.io/warn-version");
        let mut warn = defaults.warn.with(warned, version);
        let enforce_is_stricter = enforced.is_some() && is_known && enforce.level > warn.level;
        if warned.is_none() && enforce_is_stricter {
            warn = enforce.with(None, version);
        }
        (Policy { enforce, audit, warn }, labels.bad)
    }

    /// Returns whether the policy imposes no restrictions in any mode.
    pub(super) fn is_privileged(&self) -> bool {
        [self.enforce, self.audit, self.warn].iter().all(|it| it.level == SecurityLevel::Privileged)
    }

    /// Returns whether two policies differ at most in the versions of privileged standards.
    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        let checks = |policy: &Self| {
            [policy.enforce, policy.audit, policy.warn]
                .map(|it| (it.level != SecurityLevel::Privileged).then_some(it))
        };
        checks(self) == checks(other)
    }
}

/// A reader of namespace labels that collects the invalid ones.
struct Labels<F> {
    get: F,
    bad: Vec<BadLabel>,
}

impl<'a, F: Fn(&str) -> Option<&'a str>> Labels<F> {
    fn level(&mut self, name: &'static str, otherwise: SecurityLevel) -> Option<SecurityLevel> {
        let text = (self.get)(name)?;
        let known = SecurityLevel::parse(text);
        if known.is_none() {
            self.bad.push(BadLabel {
                name,
                value: text.to_owned(),
                reason: SecurityLevel::INVALID_MESSAGE,
            });
        }
        known.or(Some(otherwise))
    }

    fn version(&mut self, name: &'static str) -> Option<PolicyVersion> {
        let text = (self.get)(name)?;
        let known = PolicyVersion::parse(text);
        if known.is_none() {
            self.bad.push(BadLabel {
                name,
                value: text.to_owned(),
                reason: PolicyVersion::INVALID_MESSAGE,
            });
        }
        known.or(Some(PolicyVersion::Latest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type LabelPairs = &'static [(&'static str, &'static str)];

    /// Returns the policy formatted as `enforce audit warn`, and the number of invalid labels.
    fn read(labels: LabelPairs) -> (String, usize) {
        let get = |name: &str| {
            let mut all = labels.iter();
            all.find(|(short, _)| name == format!("pod-security.kubernetes.io/{short}"))
                .map(|(_, value)| *value)
        };
        let (Policy { enforce, audit, warn }, bad) = Policy::of(get, &Policy::default());
        (format!("{enforce} {audit} {warn}"), bad.len())
    }

    #[test]
    fn namespace_labels_set_the_enforce_audit_and_warn_standards() {
        let none = "privileged:latest";
        let table: [(LabelPairs, String, usize); 8] = [
            (&[], format!("{none} {none} {none}"), 0),
            (
                &[("enforce", "baseline"), ("enforce-version", "v1.24")],
                format!("baseline:v1.24 {none} baseline:v1.24"),
                0,
            ),
            (
                &[("enforce", "restricted"), ("warn", "baseline"), ("warn-version", "v1.0")],
                format!("restricted:latest {none} baseline:v1.0"),
                0,
            ),
            (
                &[("enforce", "baseline"), ("warn-version", "v1.30")],
                format!("baseline:latest {none} baseline:v1.30"),
                0,
            ),
            (&[("audit", "baseline")], format!("{none} baseline:latest {none}"), 0),
            // An invalid level counts as `restricted` for enforcement, and as `privileged` in the
            // other modes.
            (&[("enforce", "Baseline")], format!("restricted:latest {none} {none}"), 1),
            (&[("audit", "x"), ("warn", "y")], format!("{none} {none} {none}"), 2),
            (
                &[("enforce", "baseline"), ("enforce-version", "v1.07")],
                format!("baseline:latest {none} baseline:latest"),
                1,
            ),
        ];
        for (labels, wanted, bad) in table {
            assert_eq!(read(labels), (wanted, bad), "{labels:?}");
        }
    }

    #[test]
    fn missing_labels_fall_back_to_the_default_policy() {
        let standard = |level| Standard { level, version: PolicyVersion::Minor(30) };
        let warn = standard(SecurityLevel::Restricted);
        let defaults =
            Policy { enforce: standard(SecurityLevel::Baseline), warn, ..Policy::default() };
        let read = |name: &'static str, value: &'static str| {
            let get = |wanted: &str| wanted.ends_with(name).then_some(value);
            Policy::of(get, &defaults).0
        };
        assert_eq!(read("none", ""), defaults);
        assert_eq!(read("/enforce-version", "v1.20").enforce.to_string(), "baseline:v1.20");
        assert_eq!(read("/enforce", "restricted").warn, warn, "enforce is not stricter than warn");
        assert_eq!(read("/enforce", "privileged").enforce.to_string(), "privileged:v1.30");
    }

    #[test]
    fn policy_version_must_be_latest_or_a_v1_minor_version() {
        for text in ["latest", "v1.0", "v1.37", "v1.99"] {
            assert!(PolicyVersion::parse(text).is_some(), "{text}");
        }
        for text in ["", "v1", "v1.", "1.37", "v2.0", "v1.+1", "v1.01", "v1.99999999999999999999"] {
            assert_eq!(PolicyVersion::parse(text), None, "{text}");
        }
    }
}
