//! Builds the small histories of the rules' tests.

use std::time::Duration;

use serde_json::{Value, json};

use super::Rule;
use crate::histories::finding::Counts;
use crate::histories::history::{ApiHistory, Call, Outcome, Reply, Request};
use crate::histories::store::StoreHistory;

pub(super) const NAMESPACE: &str = "namespaces/h-a";
pub(super) const DEFINITION: &str =
    "apiextensions.k8s.io/customresourcedefinitions/widgets.a.histories.test";
pub(super) const MAPS: &str = "configmaps/h-a/";
pub(super) const A: &str = "configmaps/h-a/a";
pub(super) const B: &str = "configmaps/h-a/b";
pub(super) const WIDGET: &str = "a.histories.test/widgets/h-a/w";
pub(super) const GONE: Value = Value::Null;

/// Returns an object of the clients with a UID and further metadata.
pub(super) fn object(uid: &str, more: Value) -> Value {
    let mut metadata = json!({"uid": uid, "annotations": {"written-by": "t0"}});
    more.as_object().into_iter().flatten().for_each(|(name, value)| metadata[name] = value.clone());
    json!({"metadata": metadata})
}

pub(super) fn plain(uid: &str) -> Value {
    object(uid, Value::Null)
}

pub(super) fn terminating(uid: &str, finalizers: &[&str]) -> Value {
    object(uid, json!({"deletionTimestamp": "now", "finalizers": finalizers}))
}

pub(super) fn on_side(side: &str) -> Value {
    object("u", json!({"labels": {"side": side}}))
}

/// Returns a call that ran between two revisions.
pub(super) fn call(key: &str, request: Request, during: [u64; 2], outcome: Outcome) -> Call {
    Call {
        server: 0,
        key: key.to_owned(),
        request,
        outcome,
        floor: during[0],
        ceiling: during[1],
        began: Duration::ZERO,
        ended: Duration::ZERO,
    }
}

pub(super) fn done(revision: u64) -> Outcome {
    Outcome::Done(Reply { revision, ..Reply::default() })
}

pub(super) fn with_calls(calls: impl IntoIterator<Item = Call>) -> ApiHistory {
    ApiHistory { calls: Vec::from_iter(calls), ..ApiHistory::default() }
}

/// Asserts that a rule accepts a history, or else has one finding with the `expected` text. The
/// writes have the revisions 2, 3 and so on.
#[track_caller]
pub(super) fn assert_verdict(
    rule: Rule,
    writes: &[(&str, Value)],
    api: &ApiHistory,
    expected: Option<&str>,
) {
    let findings = rule(&StoreHistory::from_writes(writes.to_vec()), api, &Counts::default());
    let is_right = match (expected, &findings[..]) {
        (None, []) => true,
        (Some(text), [finding]) => finding.message.contains(text),
        _ => false,
    };
    assert!(is_right, "expected {expected:?}, but found {findings:#?} in {writes:?} and {api:?}");
}
