//! Compares `--feature-gates` with the features that Engram has.

use std::collections::BTreeMap;

use values::release::RELEASE;

use crate::flags::GivenFlags;

/// The features of the control plane that are on by default in Kubernetes, and that Engram lacks.
const MISSING: [&str; 6] = [
    "ContextualLogging",
    "EtcdRangeStream",
    "ExternalServiceAccountTokenSigner",
    "StructuredAuthenticationConfigurationJWKSMetrics",
    "UnknownVersionInteroperabilityProxy",
    "WatchListCompression",
];

/// A gate with a value that Engram does not implement.
pub(crate) struct UnmetGate {
    pub(crate) name: String,
    pub(crate) is_switched_on: bool,
    pub(crate) warning: String,
}

pub(crate) fn list_unmet(given: &GivenFlags) -> Vec<UnmetGate> {
    let entries = given.list("feature-gates");
    // Compat: a gate may have its component as a prefix, and its last value counts.
    let gates = BTreeMap::from_iter(entries.iter().map(|entry| {
        let (name, value) = entry.split_once('=').unwrap_or((entry, ""));
        (name.rsplit(':').next().unwrap_or(name).trim(), value.trim())
    }));
    let unmet = gates.into_iter().filter_map(|(name, value)| {
        let wanted = server::config::go_bool(value);
        let reason = explain(name, wanted)?;
        Some(UnmetGate {
            name: name.to_owned(),
            is_switched_on: wanted == Some(true),
            warning: format!("--feature-gates={name}={value} has no effect: {reason}"),
        })
    });
    unmet.collect()
}

fn explain(name: &str, wanted: Option<bool>) -> Option<String> {
    let is_on = schema::gates::find_default(name).map(|is_on| is_on && !MISSING.contains(&name));
    Some(match (is_on, wanted) {
        (_, None) => "the value must be true or false".to_owned(),
        _ if name == "AllBeta" => "each beta feature keeps its default".to_owned(),
        (None, _) => format!("Kubernetes {RELEASE} has no such gate"),
        (Some(true), Some(false)) => "the feature stays on".to_owned(),
        (Some(false), Some(true)) => "the feature stays off".to_owned(),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_value_that_engram_does_not_implement_gets_a_warning() {
        for (name, wanted, reason) in [
            ("WatchList", true, ""),
            ("ClientsAllowCBOR", false, ""),
            ("WatchList", false, "stays on"),
            ("KMSv1", true, "stays off"),
            ("ContextualLogging", true, "stays off"),
            ("Watch", true, "no such gate"),
        ] {
            let found = explain(name, Some(wanted)).unwrap_or_default();
            assert!(found.ends_with(reason) && found.is_empty() == reason.is_empty(), "{name}");
        }
        assert!(MISSING.iter().all(|name| schema::gates::find_default(name) == Some(true)));
    }
}
