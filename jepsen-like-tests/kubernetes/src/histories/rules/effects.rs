//! A request takes effect at most once, including the retries that `Retry-After` invites. A
//! rejected request has no effect, and a successful request has one.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::histories::finding::{Counts, Finding};
use crate::histories::history::{
    ApiHistory, Call, Outcome, PATCHED_FROM, Request, WRITTEN_BY, annotation,
};
use crate::histories::store::{Change, StoreHistory, is_terminating, uid};

const RULE: &str = "at-most-once";

pub(super) fn check(store: &StoreHistory, api: &ApiHistory, counts: &Counts) -> Vec<Finding> {
    let mut effects = BTreeMap::<&str, Vec<&Change>>::new();
    for change in store.changes() {
        if let Some(stamp) = change.after.as_deref().map(read_stamp)
            && change.before.as_deref().map(read_stamp) != Some(stamp)
        {
            effects.entry(stamp.0).or_default().push(change);
        }
    }
    let mut attempts = BTreeMap::<&str, Vec<&Call>>::new();
    let mut findings = Vec::new();
    for call in &api.calls {
        match &call.request {
            // The tag in an encrypted object cannot be read.
            _ if call.key.starts_with("secrets/") => {}
            Request::Create { tag } | Request::Patch { tag } => {
                attempts.entry(tag).or_default().push(call);
            }
            Request::Delete { .. } if is_empty_deletion(store, call) => {
                findings.push(Finding::new(RULE, format!("nothing was deleted, but {call}")));
            }
            _ => {}
        }
    }
    for (tag, calls) in attempts {
        let effects = effects.get(tag).map_or(&[][..], Vec::as_slice);
        counts.add("checked writes", 1);
        if calls.iter().any(|call| call.outcome == Outcome::Unknown) {
            counts.add("unknown outcomes with an effect", u64::from(!effects.is_empty()));
            counts.add("unknown outcomes without an effect", u64::from(effects.is_empty()));
        }
        findings.extend(check_request(store, &calls, effects));
    }
    findings
}

/// Returns the annotations that change with each application of a creation or a patch.
fn read_stamp(object: &Value) -> (&str, &str) {
    (annotation(object, WRITTEN_BY), annotation(object, PATCHED_FROM))
}

fn check_request(store: &StoreHistory, calls: &[&Call], effects: &[&Change]) -> Option<Finding> {
    let last = calls.last()?;
    let fault = match (effects, &last.outcome) {
        ([], Outcome::Done(_)) => "an acknowledged write is missing",
        ([], _) => return None,
        ([effect], Outcome::Done(reply)) if reply.revision != effect.revision => {
            "a write was acknowledged with another revision"
        }
        ([effect], _) if !last.may_have_caused(effect.revision) => "a rejected write took effect",
        ([effect], _) if is_patch_of_stale_state(store, effect) => "a patch undid another write",
        ([_], _) => return None,
        _ => "a write took effect more than once",
    };
    let effects = Vec::from_iter(effects.iter().map(|it| format!("{} at {}", it.key, it.revision)));
    let attempts = Vec::from_iter(calls.iter().map(ToString::to_string)).join("; ");
    let finding = Finding::new(RULE, format!("{fault}: {effects:?}; {attempts}"));
    // Any server error of kube-apiserver may hide a write.
    let has_server_error = calls.iter().any(|it| matches!(it.outcome, Outcome::Rejected(500..)));
    Some(Finding { binds_kubernetes: !has_server_error, ..finding })
}

fn is_patch_of_stale_state(store: &StoreHistory, effect: &Change) -> bool {
    let previous = store.last_change(&effect.key, effect.revision - 1);
    let previous = previous.filter(|it| it.after.is_some()).map(|it| it.revision.to_string());
    effect.after.as_deref().is_some_and(|it| read_stamp(it).1 != previous.unwrap_or_default())
}

/// Returns whether a deletion succeeded, although one object stayed untouched throughout the call.
fn is_empty_deletion(store: &StoreHistory, call: &Call) -> bool {
    let [first, last] = [call.floor, call.ceiling].map(|at| store.get(&call.key, at));
    matches!(call.outcome, Outcome::Done(_))
        && first
            .zip(last)
            .is_some_and(|(first, last)| uid(first) == uid(last) && !is_terminating(last))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::examples::*;
    use super::*;

    fn patched(from: &str) -> Value {
        object("u", json!({"annotations": {WRITTEN_BY: "t1", PATCHED_FROM: from}}))
    }

    #[test]
    fn a_patch_has_the_effect_that_its_outcome_promises() {
        for (states, outcome, expected) in [
            (vec![patched("2")], done(3), None),
            (vec![patched("2"), patched("2")], Outcome::Unknown, None),
            (vec![], Outcome::Unknown, None),
            (vec![], Outcome::Rejected(409), None),
            (vec![], done(2), Some("is missing")),
            (vec![patched("2")], done(2), Some("another revision")),
            (vec![patched("2")], Outcome::Rejected(500), Some("a rejected write")),
            (vec![patched("2"), patched("3")], done(4), Some("more than once")),
            (vec![plain("u"), patched("2")], done(4), Some("undid another write")),
        ] {
            let writes = Vec::from_iter([plain("u")].into_iter().chain(states).map(|it| (A, it)));
            let patch = call(A, Request::Patch { tag: "t1".to_owned() }, [2, 4], outcome);
            assert_verdict(check, &writes, &with_calls([patch]), expected);
        }
    }

    #[test]
    fn the_retries_of_a_creation_make_one_object() {
        let create =
            |outcome| call(MAPS, Request::Create { tag: "t0".to_owned() }, [1, 3], outcome);
        let api = with_calls([create(Outcome::Rejected(500)), create(done(2))]);
        assert_verdict(check, &[(A, plain("u"))], &api, None);
        assert_verdict(check, &[(A, plain("u")), (B, plain("v"))], &api, Some("more than once"));
    }

    #[test]
    fn a_successful_deletion_deletes() {
        let api = with_calls([call(A, Request::Delete { uid: None }, [2, 3], done(0))]);
        for (after, expected) in
            [(GONE, None), (terminating("u", &["f"]), None), (plain("u"), Some("nothing was"))]
        {
            assert_verdict(check, &[(A, plain("u")), (A, after)], &api, expected);
        }
    }
}
