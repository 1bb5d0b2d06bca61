//! Compares the annotations that admission policies add to the audit logs, which both servers write
//! to their output.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use crate::sides::Side;

/// Writes an audit policy for the creation of ConfigMaps, and returns its flag.
pub fn policy_flag(folder: &Path) -> Result<String> {
    let rule = json!({"level": "Metadata", "verbs": ["create"], "namespaces": ["default"],
        "resources": [{"group": "", "resources": ["configmaps"]}]});
    let policy = json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy",
        "omitStages": ["RequestReceived"], "rules": [rule]});
    let path = folder.join("audit-policy.json");
    std::fs::write(&path, policy.to_string())?;
    Ok(format!("--audit-policy-file={}", path.display()))
}

/// Compares the audit annotations of both sides. *Errors*: the annotations differ, or are missing
/// after all scenarios ran.
pub fn compare(upstream: &Side, engram: &Side, is_whole: bool) -> Result<()> {
    let (upstream, engram) = (annotations(upstream)?, annotations(engram)?);
    ensure!(!is_whole || !upstream.is_empty(), "no policy added anything to the audit log");
    for at in 0..upstream.len().max(engram.len()) {
        let (upstream, engram) = (upstream.get(at), engram.get(at));
        ensure!(
            upstream == engram,
            "audit annotations differ:\nreal {upstream:?}\nours {engram:?}"
        );
    }
    Ok(())
}

/// Returns the sorted audit annotations of policies. JSON values are re-serialized to remove Go's
/// escapes.
fn annotations(side: &Side) -> Result<Vec<String>> {
    let log = std::fs::read_to_string(side.processes.last().context("no server")?.log())?;
    let mut found = Vec::new();
    for event in log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
        for (key, value) in event["annotations"].as_object().into_iter().flatten() {
            if key.starts_with("validation.policy.") || !key.contains(".io/") {
                let json = serde_json::from_str::<Value>(value.as_str().unwrap_or_default());
                found.push(format!("{key}: {}", json.as_ref().unwrap_or(value)));
            }
        }
    }
    found.sort();
    Ok(found)
}
