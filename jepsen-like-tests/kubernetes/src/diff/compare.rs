//! Compares two JSON values and reports where and how they differ.
//!
//! Invariant: arrays whose elements have names are matched by name, so that a missing element is
//! reported as missing and does not shift the rest.
//!
//! Must not know: where the values come from.

use std::collections::BTreeMap;

use serde_json::Value;

/// A location at which two values differ.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValueDifference {
    /// The JSON path, with `[]` for every index.
    pub path: String,
    /// kube-apiserver's value at the path, if there is one.
    pub upstream: Option<Value>,
    /// Engram's value at the path, if there is one.
    pub engram: Option<Value>,
}

/// Returns every location at which two values differ.
#[must_use]
pub fn compare(upstream: &Value, engram: &Value) -> Vec<ValueDifference> {
    let mut places = Vec::new();
    walk("$", upstream, engram, &mut places);
    places
}

fn walk(path: &str, upstream: &Value, engram: &Value, places: &mut Vec<ValueDifference>) {
    match (upstream, engram) {
        (Value::Object(a), Value::Object(b)) => {
            for (name, value) in a {
                let path = format!("{path}.{name}");
                match b.get(name) {
                    Some(other) => walk(&path, value, other, places),
                    None => places.push(ValueDifference {
                        path,
                        upstream: Some(value.clone()),
                        engram: None,
                    }),
                }
            }
            for (name, value) in b.iter().filter(|(name, _)| !a.contains_key(*name)) {
                let path = format!("{path}.{name}");
                places.push(ValueDifference { path, upstream: None, engram: Some(value.clone()) });
            }
        }
        (Value::Array(a), Value::Array(b)) => compare_arrays(path, a, b, places),
        _ if upstream == engram => {}
        _ => places.push(ValueDifference {
            path: path.to_owned(),
            upstream: Some(upstream.clone()),
            engram: Some(engram.clone()),
        }),
    }
}

fn compare_arrays(
    path: &str,
    upstream: &[Value],
    engram: &[Value],
    places: &mut Vec<ValueDifference>,
) {
    if let (Some(a), Some(b)) = (by_name(upstream), by_name(engram)) {
        let (order_a, order_b): (Vec<_>, Vec<_>) =
            (names(upstream).collect(), names(engram).collect());
        for (name, value) in &a {
            match b.get(name) {
                Some(other) => walk(&format!("{path}[]"), value, other, places),
                None => places.push(ValueDifference {
                    path: format!("{path}[{name}]"),
                    upstream: Some((*value).clone()),
                    engram: None,
                }),
            }
        }
        for (name, value) in b.iter().filter(|(name, _)| !a.contains_key(*name)) {
            let path = format!("{path}[{name}]");
            places.push(ValueDifference { path, upstream: None, engram: Some((*value).clone()) });
        }
        let kept = |order: &[String], other: &BTreeMap<String, &Value>| -> Vec<String> {
            order.iter().filter(|name| other.contains_key(*name)).cloned().collect()
        };
        let (a, b) = (kept(&order_a, &b), kept(&order_b, &a));
        if a != b {
            let path = format!("{path} order");
            places.push(ValueDifference { path, upstream: Some(a.into()), engram: Some(b.into()) });
        }
        return;
    }
    for (a, b) in upstream.iter().zip(engram) {
        walk(&format!("{path}[]"), a, b, places);
    }
    if upstream.len() != engram.len() {
        places.push(ValueDifference {
            path: format!("{path} length"),
            upstream: Some(upstream.len().into()),
            engram: Some(engram.len().into()),
        });
    }
}

/// The location of the object's resourceVersion in a Table in a watch event.
const ROW_VERSION: &str = "/rows/0/object/metadata/resourceVersion";

fn names(items: &[Value]) -> impl Iterator<Item = String> {
    items.iter().filter_map(name)
}

fn name(item: &Value) -> Option<String> {
    if let (Some(kind), Some(object)) = (item.get("type"), item.get("object")) {
        // An object can have several watch events, so an event's name includes the resourceVersion.
        let version = object.pointer("/metadata/resourceVersion").or(object.pointer(ROW_VERSION))?;
        let row = object.pointer("/rows/0").unwrap_or(object);
        return Some(format!("{} {} {}", kind.as_str()?, name(row)?, version.as_str()?));
    }
    // A Table row is identified by its object's name, and a discovery entry by its group and
    // version.
    let metadata = [item.pointer("/metadata"), item.pointer("/object/metadata"), Some(item)];
    let metadata = metadata.into_iter().flatten().find(|it| it.get("name").is_some());
    let Some(metadata) = metadata else {
        return item.get("groupVersion").or(item.get("version"))?.as_str().map(str::to_owned);
    };
    let namespace = metadata.get("namespace").and_then(Value::as_str).unwrap_or_default();
    Some(format!("{namespace}/{}", metadata.get("name")?.as_str()?))
}

/// Returns the elements by name, if each has a unique name.
fn by_name(items: &[Value]) -> Option<BTreeMap<String, &Value>> {
    let named: BTreeMap<_, _> =
        items.iter().map(|item| Some((name(item)?, item))).collect::<Option<_>>()?;
    (named.len() == items.len()).then_some(named)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::compare;

    fn paths(upstream: &serde_json::Value, engram: &serde_json::Value) -> Vec<String> {
        compare(upstream, engram).into_iter().map(|place| place.path).collect()
    }

    #[test]
    fn equal_values_have_no_differences() {
        let value = json!({"a": [1, {"name": "x"}], "b": null});
        assert!(compare(&value, &value).is_empty());
    }

    #[test]
    fn missing_extra_and_changed_values_are_reported() {
        let (upstream, engram) = (json!({"a": 1, "b": 2}), json!({"b": 3, "c": 4}));
        assert_eq!(paths(&upstream, &engram), ["$.a", "$.b", "$.c"]);
    }

    #[test]
    fn named_elements_are_matched_by_name() {
        let upstream = json!([{"name": "a", "v": 1}, {"name": "b", "v": 2}]);
        let engram = json!([{"name": "b", "v": 2}]);
        assert_eq!(paths(&upstream, &engram), ["$[/a]"]);
        let reordered = json!([{"name": "b", "v": 2}, {"name": "a", "v": 1}]);
        assert_eq!(paths(&upstream, &reordered), ["$ order"]);
    }
}
