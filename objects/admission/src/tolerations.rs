//! Compares and merges tolerations, for the plugins that add tolerations to pods.

use api_base::validation::edit::is_zero;
use schema::Value;

/// Removes the tolerations that another toleration in the list already covers.
pub(super) fn merge_tolerations(all: Vec<Value>) -> Vec<Value> {
    // The comparison is quadratic, so a longer list is left unchanged. It tolerates the same taints
    // either way.
    const COMPARED_MAX: usize = 256;
    if all.len() > COMPARED_MAX {
        return all;
    }
    let mut kept: Vec<Value> = Vec::new();
    for (place, one) in all.iter().enumerate() {
        let later = &all[place + 1..];
        let is_included = kept.iter().any(|other| includes(other, one))
            || later.iter().any(|other| other != one && includes(other, one));
        if !is_included {
            kept.push(one.clone());
        }
    }
    kept
}

/// Returns whether the toleration `wide` tolerates every taint that the toleration `one` does.
pub(super) fn includes(wide: &Value, one: &Value) -> bool {
    fn text<'a>(toleration: &'a Value, field: &str) -> &'a str {
        toleration[field].as_str().unwrap_or_default()
    }
    let same = |field: &str| text(wide, field) == text(one, field);
    if wide == one {
        return true;
    }
    let operator = text(wide, "operator");
    let is_any_key = text(wide, "key").is_empty() && operator == "Exists";
    if !(same("key") || is_any_key) || !(same("effect") || is_zero(wide.get("effect"))) {
        return false;
    }
    if wide["effect"] == "NoExecute"
        && let Some(seconds) = wide["tolerationSeconds"].as_i64()
        && one["tolerationSeconds"].as_i64().is_none_or(|its| its > seconds)
    {
        return false;
    }
    match operator {
        // Compat: a missing operator on the narrower toleration does not count as `Equal`.
        "" | "Equal" => one["operator"] == "Equal" && same("value"),
        "Exists" => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn broader_toleration_covers_narrower_toleration() {
        let any = json!({"operator": "Exists"});
        let lost = json!({"key": "a", "operator": "Exists", "effect": "NoExecute"});
        let short = json!({
            "key": "a", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5,
        });
        let equal = json!({"key": "a", "operator": "Equal", "value": "b"});
        for (wide, one, wanted) in [
            (&any, &lost, true),
            (&any, &equal, true),
            (&lost, &any, false),
            (&lost, &short, true),
            (&short, &lost, false),
            (&equal, &lost, false),
        ] {
            assert_eq!(includes(wide, one), wanted, "{wide} {one}");
        }
    }
}
