//! Converts responses to JSON and removes the parts that [`super::mask::MASKS`] lists.
//!
//! Must not know: how responses are obtained.

use proto::etcdserverpb::RangeRequest;
use proto::etcdserverpb::range_request::SortTarget;
use serde_json::Value;

/// The numeric fields that are specific to each server. Only their sign is compared.
const COUNTED: [&str; 8] = [
    "dbSize",
    "dbSizeInUse",
    "raftIndex",
    "raftAppliedIndex",
    "raftTerm",
    "remaining_bytes",
    "leader",
    "TTL",
];

/// The list fields whose order is unspecified.
const UNORDERED: [&str; 4] = ["leases", "keys", "members", "alarms"];

/// Masks the parts of an RPC's response that may differ between the servers.
pub(crate) fn mask(rpc: &str, value: &mut Value) {
    match value {
        Value::Array(elements) => elements.iter_mut().for_each(|element| mask(rpc, element)),
        Value::Object(fields) => {
            for drawn in ["cluster_id", "raft_term"] {
                fields.entry(drawn).and_modify(|number| *number = sign(number));
            }
            let counted: &[&str] = match rpc {
                "etcdserverpb.Maintenance/Status" | "etcdserverpb.Maintenance/Snapshot" => &COUNTED,
                "etcdserverpb.Lease/LeaseTimeToLive" => &["TTL"],
                "etcdserverpb.Maintenance/Hash" => &["hash"],
                _ => &[],
            };
            for (name, field) in fields.iter_mut() {
                if counted.contains(&name.as_str()) {
                    *field = sign(field);
                } else if name == "token" {
                    *field = Value::from(field.as_str().map(form));
                } else {
                    mask(rpc, field);
                }
            }
            for unordered in UNORDERED {
                if let Some(Value::Array(elements)) = fields.get_mut(unordered) {
                    elements.sort_by_key(Value::to_string);
                }
            }
        }
        // Compat: depending on the build, protojson writes a normal or a non-breaking space after
        // its error prefix.
        Value::String(text) if text.contains('\u{a0}') => *text = text.replace('\u{a0}', " "),
        // Compat: depending on the build, prototext separates the fields of an alarm with one space
        // or two.
        Value::String(text) if text.starts_with("memberID:") => {
            *text = text.replace("  alarm:", " alarm:");
        }
        _ => {}
    }
}

fn sign(number: &Value) -> Value {
    let number = match number {
        Value::String(text) => text.parse::<i128>().unwrap_or(0),
        other => other.as_i64().map_or(0, i128::from),
    };
    Value::from(number.signum() as i64)
}

/// Describes the format of an auth token, without its random content.
pub(crate) fn form(token: &str) -> String {
    match token.split('.').collect::<Vec<_>>()[..] {
        [letters, index] if index.parse::<u64>().is_ok() => {
            let plain = letters.bytes().all(|byte| byte.is_ascii_alphabetic());
            format!("{} letters {plain} and an index", letters.len())
        }
        // Do not compare JWT headers: they have the same fields in a different order.
        [_, _, _] => "a JWT".to_owned(),
        _ => format!("{} bytes", token.len()),
    }
}

/// Orders key-values with equal sort values by key. If the request has a limit, keeps only the
/// field that was sorted by.
pub(crate) fn range(request: &RangeRequest, value: &mut Value) {
    let target = SortTarget::try_from(request.sort_target).unwrap_or(SortTarget::Key);
    if target == SortTarget::Key {
        return;
    }
    let Some(Value::Array(kvs)) = value.get_mut("kvs") else { return };
    let by = match target {
        SortTarget::Version => "version",
        SortTarget::Create => "create_revision",
        SortTarget::Mod => "mod_revision",
        _ => "value",
    };
    if request.limit > 0 {
        for kv in kvs.iter_mut() {
            *kv = kv.get(by).cloned().unwrap_or(Value::Null);
        }
        return;
    }
    for equals in kvs.chunk_by_mut(|one, next| one.get(by) == next.get(by)) {
        equals.sort_by_key(|kv| kv["key"].to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn ttl_is_masked_in_time_to_live_but_not_in_grant_responses() {
        let response = json!({"header": {"cluster_id": "5", "revision": "7"}, "TTL": "9"});
        let (mut one, mut other) = (response.clone(), response);
        mask("etcdserverpb.Lease/LeaseTimeToLive", &mut one);
        mask("etcdserverpb.Lease/LeaseGrant", &mut other);
        assert_eq!(one, json!({"header": {"cluster_id": 1, "revision": "7"}, "TTL": 1}));
        assert_eq!(other, json!({"header": {"cluster_id": 1, "revision": "7"}, "TTL": "9"}));
    }

    #[test]
    fn order_is_ignored_only_among_keys_with_equal_sort_values() {
        let request =
            RangeRequest { sort_target: SortTarget::Version as i32, ..RangeRequest::default() };
        let pair = |key: &str, version: &str| json!({"key": key, "version": version});
        let sorted = |pairs: Vec<Value>| {
            let mut value = json!({ "kvs": pairs });
            range(&request, &mut value);
            value
        };
        let one = sorted(vec![pair("a", "1"), pair("b", "1"), pair("c", "2")]);
        let two = sorted(vec![pair("b", "1"), pair("a", "1"), pair("c", "2")]);
        let three = sorted(vec![pair("c", "2"), pair("b", "1"), pair("a", "1")]);
        assert_eq!(one, two);
        assert_ne!(one, three);
    }

    #[test]
    fn key_order_of_a_range_without_a_sort_option_is_compared() {
        let ranged = |keys: [&str; 2]| {
            let mut value = json!({ "kvs": keys.map(|key| json!({"key": key})) });
            range(&RangeRequest::default(), &mut value);
            mask("etcdserverpb.KV/Range", &mut value);
            value
        };
        assert_ne!(ranged(["a", "b"]), ranged(["b", "a"]));
    }
}
