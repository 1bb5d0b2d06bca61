//! Parses `--feature-gates`: the gates of etcd 3.7 and their effect in Engram.
//!
//! Compat: the error messages are etcd's. Must not know: which code checks a gate.

use std::collections::BTreeMap;

use super::ConfigError;
use super::text::go_bool;

/// The effective state of all feature gates.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FeatureGates {
    /// The name and stage of each gate, and whether its feature is enabled.
    states: Vec<(&'static str, &'static str, bool)>,
}

impl FeatureGates {
    /// Returns whether the gRPC health service reports `NOT_SERVING` during a defragmentation.
    pub fn stops_grpc_on_defrag(&self) -> bool {
        self.is_on(STOP_GRPC)
    }

    /// Returns whether peer connections use this member's advertised peer address as their source
    /// address.
    pub fn dials_from_advertised(&self) -> bool {
        self.is_on(SET_LOCAL_ADDRESS)
    }

    /// Returns the name, stage and state of each gate, sorted by name.
    pub(crate) fn states(&self) -> &[(&'static str, &'static str, bool)] {
        &self.states
    }

    fn is_on(&self, name: &str) -> bool {
        self.states.iter().any(|(known, _, on)| *known == name && *on)
    }
}

/// The effect of a feature gate in Engram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum GateSupport {
    /// The gate toggles the same feature as in etcd.
    Switched,
    /// The gate's feature is always enabled.
    Always,
    /// The gate has no effect, for the given reason.
    Nothing(&'static str),
}

struct Gate {
    name: &'static str,
    default: bool,
    alpha: bool,
    support: GateSupport,
}

const fn gate(name: &'static str, default: bool, support: GateSupport) -> Gate {
    // In etcd 3.7, the gates that are on by default are exactly the beta gates.
    Gate { name, default, alpha: !default, support }
}

const SET_LOCAL_ADDRESS: &str = "SetMemberLocalAddr";
const STOP_GRPC: &str = "StopGRPCServiceOnDefrag";

const GATES: [Gate; 9] = [
    gate("CompactHashCheck", false, GateSupport::Always),
    gate("FastLeaseKeepAlive", true, GateSupport::Always),
    gate("InitialCorruptCheck", false, GateSupport::Always),
    gate("LeaseCheckpoint", false, GateSupport::Always),
    gate("LeaseCheckpointPersist", false, GateSupport::Always),
    gate("PriorityRequest", false, GateSupport::Always),
    gate(SET_LOCAL_ADDRESS, false, GateSupport::Switched),
    gate(STOP_GRPC, false, GateSupport::Switched),
    gate("TxnModeWriteWithSharedBuffer", true, GateSupport::Nothing("there is no bbolt file")),
];

/// Returns all gate names, for the help text and the flags page.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    ["AllAlpha", "AllBeta"].into_iter().chain(GATES.iter().map(|gate| gate.name))
}

/// Validates `name=bool,…`. *Errors*: etcd's messages for an invalid name or value.
pub(super) fn check(given: &str) -> Result<(), ConfigError> {
    read(given).map(drop)
}

fn read(given: &str) -> Result<BTreeMap<&'static str, bool>, ConfigError> {
    let mut chosen = BTreeMap::new();
    for part in given.split(',').filter(|part| !part.is_empty()) {
        let Some((name, value)) = part.split_once('=') else {
            return Err(ConfigError::new(format!("missing bool value for {}", part.trim())));
        };
        let (name, value) = (name.trim(), value.trim());
        let on = go_bool(value).ok_or_else(|| {
            ConfigError::new(format!(
                "invalid value of {name}={value}, err: strconv.ParseBool: parsing {value:?}: \
                 invalid syntax"
            ))
        })?;
        let known = names()
            .find(|known| *known == name)
            .ok_or_else(|| ConfigError::new(format!("unrecognized feature gate: {name}")))?;
        chosen.insert(known, on);
    }
    Ok(chosen)
}

/// Resolves the state of all gates, checks the dependencies between them, and warns about settings
/// that have no effect.
pub(super) fn resolve(
    given: &str,
    warnings: &mut Vec<String>,
) -> Result<FeatureGates, ConfigError> {
    let chosen = read(given)?;
    let is_on = |gate: &Gate| {
        let all = if gate.alpha { "AllAlpha" } else { "AllBeta" };
        let wanted = chosen.get(gate.name).or_else(|| chosen.get(all));
        wanted.copied().unwrap_or(gate.default)
    };
    let named = |name: &str| GATES.iter().find(|gate| gate.name == name).is_some_and(is_on);
    if named("LeaseCheckpointPersist") && !named("LeaseCheckpoint") {
        return Err(ConfigError::unusable(
            "enabling feature gate LeaseCheckpointPersist requires enabling feature gate \
             LeaseCheckpoint",
        ));
    }
    for gate in &GATES {
        match (chosen.get(gate.name), gate.support) {
            (Some(false), GateSupport::Always) => {
                warnings.push(format!("feature gate {}=false: it is always on here", gate.name));
            }
            (Some(&on), GateSupport::Nothing(reason)) if on != gate.default => {
                let name = gate.name;
                warnings.push(format!("feature gate {name}={on} has no effect here: {reason}"));
            }
            _ => {}
        }
    }
    let all = |name: &'static str, stage| (name, stage, chosen.get(name).copied() == Some(true));
    let mut states = vec![all("AllAlpha", "ALPHA"), all("AllBeta", "BETA")];
    states.extend(GATES.iter().map(|gate| {
        let stage = if gate.alpha { "ALPHA" } else { "BETA" };
        (gate.name, stage, gate.support == GateSupport::Always || is_on(gate))
    }));
    Ok(FeatureGates { states })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn feature_gates_are_parsed_and_rejected_as_in_etcd() {
        let cases = [
            ("", None),
            ("InitialCorruptCheck=true", None),
            ("AllAlpha=true, StopGRPCServiceOnDefrag=f", None),
            ("Foo=true", Some("unrecognized feature gate: Foo")),
            ("InitialCorruptCheck", Some("missing bool value for InitialCorruptCheck")),
            (
                "InitialCorruptCheck=x",
                Some(
                    "invalid value of InitialCorruptCheck=x, err: strconv.ParseBool: parsing \
                     \"x\": invalid syntax",
                ),
            ),
        ];
        for (given, expected_error) in cases {
            let read = check(given).map_err(|error| error.text);
            assert_eq!(read.err().as_deref(), expected_error, "{given}");
        }
    }

    #[test]
    fn gates_that_depend_on_each_other_are_checked_together() {
        let resolve = |given: &str| {
            let mut warnings = Vec::new();
            super::resolve(given, &mut warnings).map(|_| warnings).map_err(|error| error.text)
        };
        let expected_error = "enabling feature gate LeaseCheckpointPersist requires enabling feature \
                       gate LeaseCheckpoint";
        assert_eq!(resolve("LeaseCheckpointPersist=true"), Err(expected_error.to_owned()));
        assert_eq!(resolve("AllAlpha=true,LeaseCheckpoint=false"), Err(expected_error.to_owned()));
        assert_eq!(resolve("LeaseCheckpointPersist=true,LeaseCheckpoint=true"), Ok(Vec::new()));
        assert_eq!(resolve("InitialCorruptCheck=true"), Ok(Vec::new()));
        let notes = resolve("CompactHashCheck=false,SetMemberLocalAddr=true,PriorityRequest=true");
        assert_eq!(notes.map(|notes| notes.len()), Ok(1), "only the always-on gate warns");
    }

    #[test]
    fn changing_a_gate_that_has_no_effect_causes_a_warning() {
        let mut warnings = Vec::new();
        resolve("TxnModeWriteWithSharedBuffer=true", &mut warnings).expect("valid");
        assert!(warnings.is_empty(), "the default needs no warning: {warnings:?}");
        resolve("TxnModeWriteWithSharedBuffer=false", &mut warnings).expect("valid");
        let expected = "feature gate TxnModeWriteWithSharedBuffer=false has no effect here: there \
                        is no bbolt file";
        assert_eq!(warnings, [expected]);
    }

    #[test]
    fn feature_gates_toggle_the_same_features_as_in_etcd() {
        let resolve = |given: &str| super::resolve(given, &mut Vec::new()).expect("valid");
        let none = resolve("");
        assert!(!none.stops_grpc_on_defrag() && !none.dials_from_advertised());
        assert!(resolve("StopGRPCServiceOnDefrag=true").stops_grpc_on_defrag());
        assert!(resolve("SetMemberLocalAddr=true").dials_from_advertised());
        let all = resolve("AllAlpha=true,StopGRPCServiceOnDefrag=false");
        assert!(!all.stops_grpc_on_defrag() && all.dials_from_advertised());
    }
}
