//! Reads and writes the JSON of objects.
//!
//! Invariant: an object's content never makes its metadata, or another object of the same list,
//! unreadable.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Error, Result};
use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _, IgnoredAny};
use serde_json::{Deserializer, Value, json};

use crate::key::ObjectKey;
use crate::times;

/// The `metadata` fields that identify an object and its owners.
const IDENTITY: [&str; 7] =
    ["name", "namespace", "uid", "resourceVersion", "labels", "ownerReferences", "finalizers"];

/// Parses a response. *Errors*: the message names the object, if its metadata can be read.
pub fn parse<T: DeserializeOwned>(text: &str) -> Result<T> {
    if !times::may_move(text)
        && let Ok(parsed) = serde_json::from_str(text)
    {
        return Ok(parsed);
    }
    let adapted = adapt(text);
    serde_json::from_str(adapted.as_deref().unwrap_or(text)).map_err(|error| name_in(error, text))
}

fn adapt(text: &str) -> Option<String> {
    let mut object: Value = serde_json::from_str(&without_managed_fields(text)).ok()?;
    times::adapt(&mut object);
    Some(object.to_string())
}

/// Drops the `managedFields` of an object, or of a list's items. No controller reads them, and they
/// are nested as deeply as the object, which may be more than serde_json accepts.
fn without_managed_fields(text: &str) -> String {
    let objects = std::iter::once(text).chain(member(text, "items").into_iter().flat_map(elements));
    let (mut kept, mut from) = (String::with_capacity(text.len()), 0);
    for fields in objects.filter_map(|it| member(member(it, "metadata")?, "managedFields")) {
        let start = fields.as_ptr().addr() - text.as_ptr().addr();
        if let Some(before) = text.get(from..start) {
            kept.extend([before, "null"]);
            from = start + fields.len();
        }
    }
    kept + &text[from..]
}

fn name_in(error: serde_json::Error, text: &str) -> Error {
    Error::SerdeError(match parse_identity(text) {
        Some(meta) => {
            serde_json::Error::custom(format!("{}: {error}", ObjectKey::from_meta(&meta)))
        }
        None => error,
    })
}

/// Returns the essential metadata of an object that cannot be parsed as a whole.
pub(crate) fn parse_identity(text: &str) -> Option<ObjectMeta> {
    let metadata = member(text, "metadata")?;
    let mut kept = json!({});
    for key in IDENTITY {
        kept[key] =
            member(metadata, key).and_then(|it| it.parse::<Value>().ok()).unwrap_or_default();
    }
    let mut meta: ObjectMeta = serde_json::from_str(&kept.to_string()).ok()?;
    let deleted = member(metadata, "deletionTimestamp");
    meta.deletion_timestamp = deleted.and_then(|it| serde_json::from_str(it).ok());
    meta.name.is_some().then_some(meta)
}

/// Serializes an object for a request.
pub fn body(object: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(&json!(object)).expect("a value tree always serializes")
}

/// Restores the original API values of timestamps in a request body that were adjusted during
/// parsing.
pub(crate) fn restore_times(body: Vec<u8>) -> Vec<u8> {
    let text = str::from_utf8(&body).ok().filter(|text| times::may_move(text));
    let Some(mut object) = text.and_then(|text| text.parse::<Value>().ok()) else { return body };
    times::restore(&mut object);
    object.to_string().into_bytes()
}

/// Returns the text of one member of a JSON object, however deeply the members are nested.
pub(crate) fn member<'a>(object: &'a str, key: &str) -> Option<&'a str> {
    let mut parts = parts(object, '{');
    loop {
        let (name, value) = (parts.next()?, parts.next()?);
        if name.trim_matches('"') == key {
            return Some(value);
        }
    }
}

/// Returns the text of each element of a JSON array.
pub(crate) fn elements(array: &str) -> impl Iterator<Item = &str> {
    parts(array, '[')
}

/// Splits an array into its elements, or an object into its keys and values.
fn parts(text: &str, opening: char) -> impl Iterator<Item = &str> {
    let mut rest = text.trim_start().strip_prefix(opening).unwrap_or_default();
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches([',', ':', ' ', '\t', '\r', '\n']);
        // serde_json skips a value without recursion, and so without its limit on depth.
        let mut values = Deserializer::from_str(rest).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let part;
        (part, rest) = rest.split_at_checked(values.byte_offset())?;
        Some(part)
    })
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use k8s_openapi::api::coordination::v1::Lease;
    use k8s_openapi::api::core::v1::Node;
    use k8s_openapi::api::policy::v1::PodDisruptionBudget;

    use super::*;
    use crate::api::ListPage;
    use crate::api::discovery::Metadata;

    fn written_back<T: DeserializeOwned + Serialize>(object: &Value) -> Value {
        let parsed: T = parse(&object.to_string()).unwrap();
        serde_json::from_slice(&restore_times(body(&parsed))).unwrap()
    }

    fn node(time: &str) -> Value {
        json!({
            "apiVersion": "v1",
            "kind": "Node",
            "metadata": {"name": "n", "annotations": {"startTime": "9899-12-31T00:00:00Z"}},
            "spec": {"taints": [{"key": "k", "effect": "NoExecute", "timeAdded": time}]},
        })
    }

    #[test]
    fn every_time_of_the_api_is_written_back_unchanged() {
        for day in ["0000-01-01", "1999-12-31", "9899-12-31", "9999-12-30", "9999-12-31"] {
            let node = node(&format!("{day}T23:59:59Z"));
            assert_eq!(written_back::<Node>(&node), node);
            let lease = json!({"spec": {"renewTime": format!("{day}T23:59:59.999999Z")}});
            assert_eq!(written_back::<Lease>(&lease)["spec"], lease["spec"]);
        }
    }

    #[test]
    fn latest_possible_time_stays_in_the_future_and_annotations_are_unchanged() {
        let node: Node = parse(&node("9999-12-31T23:59:59Z").to_string()).unwrap();
        let added = node.spec.unwrap().taints.unwrap()[0].time_added.clone().unwrap();
        assert!(added.0 > Timestamp::now());
        assert_eq!(node.metadata.annotations.unwrap()["startTime"], "9899-12-31T00:00:00Z");
    }

    #[test]
    fn out_of_range_year_is_clamped_to_the_rfc3339_range() {
        for (read, written) in [
            ("10000-01-01T22:59:59Z", "9999-12-31T23:59:59Z"),
            ("-0001-12-31T23:00:00Z", "0000-01-01T00:00:00Z"),
        ] {
            assert_eq!(written_back::<Node>(&node(read)), node(written));
        }
    }

    #[test]
    fn a_label_that_is_named_like_a_time_keeps_its_value() {
        let mut node = node("2099-12-31T00:00:00Z");
        let labels = json!({"buildTime": "1766757290", "expiresAt": "9999-12-31"});
        node["metadata"]["labels"] = labels.clone();
        let parsed: Node = parse(&node.to_string()).unwrap();
        assert_eq!(json!(parsed.metadata.labels), labels);
        assert_eq!(written_back::<Node>(&node), node);
    }

    #[test]
    fn null_is_accepted_for_a_required_timestamp() {
        let status =
            json!({"disruptedPods": {"a": null}, "conditions": [{"lastTransitionTime": null}]});
        parse::<PodDisruptionBudget>(&json!({"status": status}).to_string()).unwrap();
    }

    #[test]
    fn deeply_nested_managed_fields_do_not_make_metadata_unreadable() {
        let deep = r#"{"f:a":"#.repeat(500) + "{}" + &"}".repeat(500);
        let object = format!(r#"{{"metadata": {{"managedFields": [{{"fieldsV1": {deep}}}]}}}}"#);
        parse::<Metadata>(&object).unwrap();
        let list: ListPage<Metadata> =
            parse(&format!(r#"{{"items": [{object}, {object}]}}"#)).unwrap();
        assert_eq!(list.items().len(), 2);
    }

    #[test]
    fn unparsable_object_is_named_in_the_error_and_does_not_affect_other_items() {
        let deep = "[".repeat(500) + &"]".repeat(500);
        let odd = format!(r#"{{"data": {deep}, "metadata": {{"name": "a", "namespace": "n"}}}}"#);
        let list = format!(r#"{{"count": 2, "items": [{odd}, {{}}]}}"#);
        let items: Vec<_> = elements(member(&list, "items").unwrap()).collect();
        assert_eq!(items, [odd.as_str(), "{}"]);
        let error = parse::<Value>(&odd).unwrap_err().to_string();
        assert!(error.contains("n/a: recursion limit"), "{error}");
    }
}
