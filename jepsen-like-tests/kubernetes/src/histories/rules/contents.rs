//! One version of an object has one content on all servers, which is the stored content.

use serde_json::Value;

use crate::histories::finding::{Counts, Finding};
use crate::histories::history::{ApiHistory, Version, strip_envelope};
use crate::histories::store::StoreHistory;

const RULE: &str = "one-content";

pub(super) fn check(store: &StoreHistory, api: &ApiHistory, counts: &Counts) -> Vec<Finding> {
    counts.add("checked versions", api.contents.len() as u64);
    let findings = api.contents.iter().filter_map(|(version, served)| {
        let fault = find_fault(store, version, served)?;
        Some(Finding::new(RULE, format!("{} at {}: {fault}", version.key, version.revision)))
    });
    findings.collect()
}

fn find_fault(
    store: &StoreHistory,
    version: &Version,
    served: &[(usize, Value)],
) -> Option<String> {
    let (server, object) = served.first()?;
    if let Some((other, second)) = served.get(1) {
        let difference = describe_difference(object, second);
        return Some(format!("servers {server} and {other} differ in {difference}"));
    }
    let change = store.last_change(&version.key, version.revision);
    let change = change.filter(|change| change.revision == version.revision);
    let Some(stored) =
        change.and_then(|it| if version.is_removal { &it.before } else { &it.after }.as_ref())
    else {
        return Some(format!("server {server} sent a version that was never stored"));
    };
    // An encrypted value can only be compared between responses. The same holds for a definition
    // that kube-apiserver has stored in its old version.
    if stored.is_null() || stored["apiVersion"] == "apiextensions.k8s.io/v1beta1" {
        return None;
    }
    let stored = Some(strip_envelope(stored)).filter(|it| it != object)?;
    Some(format!(
        "server {server} and the store differ in {}",
        describe_difference(object, &stored)
    ))
}

/// Returns the path of the first field in which two values differ, with both of its values.
fn describe_difference(first: &Value, second: &Value) -> String {
    let names = [first, second].map(Value::as_object);
    if let [Some(left), Some(right)] = names
        && let Some(name) =
            left.keys().chain(right.keys()).find(|it| left.get(*it) != right.get(*it))
    {
        return format!(".{name}{}", describe_difference(&first[name], &second[name]));
    }
    format!(": {:.200} and {:.200}", first.to_string(), second.to_string())
}

#[cfg(test)]
mod tests {
    use super::super::examples::*;
    use super::*;

    #[test]
    fn a_version_has_the_stored_contents() {
        let writes = [(A, on_side("a")), (A, on_side("b")), (A, GONE)];
        for (revision, is_removal, side, expected) in [
            (2, false, "a", None),
            (4, true, "b", None),
            (3, false, "a", Some(".metadata.labels.side: \"a\" and \"b\"")),
            (4, true, "a", Some("and the store differ")),
            (4, false, "b", Some("never stored")),
            (5, true, "b", Some("never stored")),
        ] {
            let mut api = ApiHistory::default();
            api.add_contents(
                0,
                Version { key: A.to_owned(), revision, is_removal },
                &on_side(side),
            );
            assert_verdict(check, &writes, &api, expected);
        }
    }

    #[test]
    fn an_encrypted_version_has_the_same_contents_on_all_servers() {
        let mut store = StoreHistory::default();
        store.push(2, A, Some(Value::Null), std::time::Duration::ZERO);
        for (second, findings) in [("a", 0), ("b", 1)] {
            let mut api = ApiHistory::default();
            let version = Version { key: A.to_owned(), revision: 2, is_removal: false };
            api.add_contents(0, version.clone(), &on_side("a"));
            api.add_contents(1, version, &on_side(second));
            assert_eq!(check(&store, &api, &Counts::default()).len(), findings);
        }
    }
}
