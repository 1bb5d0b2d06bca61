//! A get or a list is fresh, and so is a 404. Each page and each streaming list equals the state at
//! its revision.

use crate::histories::collection::definition_key;
use crate::histories::finding::{Counts, Finding};
use crate::histories::history::{
    ApiHistory, Call, Freshness, Outcome, Reply, Request, is_selected,
};
use crate::histories::store::StoreHistory;

const RULE: &str = "fresh-reads";

pub(super) fn check(store: &StoreHistory, api: &ApiHistory, counts: &Counts) -> Vec<Finding> {
    let findings = api.calls.iter().filter_map(|call| {
        let (work, fault) = match (&call.request, &call.outcome) {
            (Request::Get(Freshness::Latest), Outcome::Done(reply)) => {
                ("checked gets", check_get(store, call, reply))
            }
            (Request::List { .. }, Outcome::Done(reply)) => {
                ("checked lists", check_list(store, call, reply))
            }
            (Request::Get(Freshness::Any) | Request::Create { .. }, _) => return None,
            (_, Outcome::Rejected(404)) => ("checked 404s", check_absence(store, call)),
            _ => return None,
        };
        counts.add(work, 1);
        let finding = Finding::new(RULE, format!("{}: {call}", fault?));
        // kube-apiserver decides from its caches whether a definition exists.
        let is_missing_kind =
            call.outcome == Outcome::Rejected(404) && definition_key(&call.key).is_some();
        Some(Finding { binds_kubernetes: !is_missing_kind, ..finding })
    });
    findings.collect()
}

fn check_get(store: &StoreHistory, call: &Call, reply: &Reply) -> Option<String> {
    let known = store.last_change(&call.key, call.floor)?.revision;
    (reply.revision < known).then(|| format!("the change at {known} is missing"))
}

/// Rejects a 404 if the object, or an object of the collection, existed throughout the call.
fn check_absence(store: &StoreHistory, call: &Call) -> Option<String> {
    let is_list = matches!(call.request, Request::List { .. });
    let existing = store.list(&call.key, call.floor).map(|(change, _)| &change.key);
    let lasting = existing.filter(|key| is_list || **key == call.key).find(|key| {
        let mut deletions = store.changes_of(key).filter(|change| change.after.is_none());
        !deletions.any(|it| call.floor < it.revision && it.revision <= call.ceiling)
    });
    lasting.map(|key| format!("{key} existed"))
}

fn check_list(store: &StoreHistory, call: &Call, reply: &Reply) -> Option<String> {
    let Request::List { freshness, side, after } = &call.request else { return None };
    let is_fresh = match *freshness {
        // The revision of a list may be old if nothing in the collection has changed since.
        Freshness::Latest => !store
            .changes_under(&call.key)
            .any(|change| reply.revision < change.revision && change.revision <= call.floor),
        Freshness::Any => true,
        Freshness::Exact(revision) => reply.revision == revision,
    };
    if !is_fresh || reply.revision > call.ceiling {
        return Some("the list has the wrong revision".to_owned());
    }
    let state = store.list(&call.key, reply.revision);
    let selected =
        state.filter(|(change, object)| change.key > *after && is_selected(object, *side));
    let count = if reply.has_more { reply.items.len() } else { usize::MAX };
    let expected =
        Vec::from_iter(selected.take(count).map(|(it, _)| (it.key.clone(), it.revision)));
    (expected != reply.items).then(|| format!("the store had {expected:?}"))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::super::examples::*;
    use super::*;

    fn writes() -> [(&'static str, Value); 5] {
        [(A, on_side("a")), (B, on_side("b")), (A, on_side("a")), (A, GONE), (WIDGET, plain("w"))]
    }

    #[test]
    fn a_get_returns_a_state_from_the_time_of_its_call() {
        use Freshness::{Any, Latest};
        for (freshness, during, outcome, expected) in [
            (Latest, [3, 4], done(2), None),
            (Any, [4, 4], done(2), None),
            (Latest, [4, 5], Outcome::Rejected(404), None),
            (Latest, [1, 2], Outcome::Rejected(404), None),
            (Latest, [2, 4], Outcome::Rejected(503), None),
            (Latest, [4, 4], done(2), Some("the change at 4 is missing")),
            (Latest, [5, 5], done(4), Some("the change at 5 is missing")),
            (Latest, [2, 4], Outcome::Rejected(404), Some("existed")),
        ] {
            let api = with_calls([call(A, Request::Get(freshness), during, outcome)]);
            assert_verdict(check, &writes(), &api, expected);
        }
    }

    #[test]
    fn a_page_equals_the_state_at_its_revision() {
        use Freshness::{Any, Exact, Latest};
        let page = |revision, items: &[(&str, u64)], has_more| {
            let items = items.iter().map(|&(key, at)| (key.to_owned(), at)).collect();
            Outcome::Done(Reply { revision, items, has_more })
        };
        for (freshness, side, after, outcome, expected) in [
            (Latest, None, "", page(4, &[(A, 4), (B, 3)], false), None),
            (Latest, Some("b"), "", page(4, &[(B, 3)], false), None),
            (Any, None, "", page(3, &[(A, 2)], true), None),
            (Exact(3), None, A, page(3, &[(B, 3)], false), None),
            (Latest, None, "", page(3, &[(A, 2), (B, 3)], false), Some("wrong revision")),
            (Any, None, "", page(6, &[(B, 3)], false), Some("wrong revision")),
            (Exact(3), None, A, page(4, &[(B, 3)], false), Some("wrong revision")),
            (Latest, None, "", page(4, &[(A, 4)], false), Some("the store had")),
            (Latest, None, "", page(4, &[(A, 2)], true), Some("the store had")),
            (Latest, Some("a"), "", page(4, &[(A, 4), (B, 3)], false), Some("the store had")),
            (Latest, None, "", Outcome::Rejected(404), Some("existed")),
        ] {
            let request = Request::List { freshness, side, after: after.to_owned() };
            let api = with_calls([call(MAPS, request, [4, 5], outcome)]);
            assert_verdict(check, &writes(), &api, expected);
        }
    }
}
