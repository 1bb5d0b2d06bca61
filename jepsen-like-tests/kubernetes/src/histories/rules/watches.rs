//! A watch equals the filtered history up to its last event or bookmark, on whichever server it
//! was resumed.

use std::rc::Rc;

use serde_json::Value;

use crate::histories::finding::{Counts, Finding};
use crate::histories::history::{ApiHistory, Watch, WatchEvent, is_selected};
use crate::histories::store::{Change, StoreHistory};

const RULE: &str = "complete-watches";

pub(super) fn check(store: &StoreHistory, api: &ApiHistory, counts: &Counts) -> Vec<Finding> {
    let findings = api.watches.iter().filter_map(|watch| {
        let Watch { server, prefix, side, from, events } = watch;
        counts.add("checked watch events", events.len() as u64);
        let fault = find_fault(store, watch)?;
        let name = format!("the watch of {prefix} (side {side:?}) from {from} on server {server}");
        Some(Finding::new(RULE, format!("{name} {fault}")))
    });
    findings.collect()
}

fn find_fault(store: &StoreHistory, watch: &Watch) -> Option<String> {
    let changes = store.changes_under(&watch.prefix).filter(|it| it.revision > watch.from);
    let mut due = changes.filter_map(|change| expect_event(change, watch.side)).peekable();
    let mut cursor = watch.from;
    for event in &watch.events {
        let is_right = match event.kind == "BOOKMARK" {
            true => {
                (cursor..=store.last_revision()).contains(&event.revision)
                    && due.peek().is_none_or(|next| next.revision > event.revision)
            }
            false => due.next_if_eq(event).is_some(),
        };
        if !is_right {
            return Some(format!("sent {event:?} after {cursor}, but {:?} was due", due.peek()));
        }
        cursor = event.revision;
    }
    None
}

fn expect_event(change: &Change, side: Option<&str>) -> Option<WatchEvent> {
    let is_seen = |it: &Option<Rc<Value>>| it.as_deref().is_some_and(|it| is_selected(it, side));
    let kind = match (is_seen(&change.before), is_seen(&change.after)) {
        (false, false) => return None,
        (false, true) => "ADDED",
        (true, true) => "MODIFIED",
        (true, false) => "DELETED",
    };
    Some(WatchEvent { kind: kind.to_owned(), key: change.key.clone(), revision: change.revision })
}

#[cfg(test)]
mod tests {
    use super::super::examples::*;
    use super::*;

    #[test]
    fn a_watch_has_every_selected_change_once_and_in_order() {
        let writes = [(A, on_side("a")), (A, on_side("b")), (WIDGET, plain("w")), (A, GONE)];
        for (side, from, events, expected) in [
            (None, 1, vec![("ADDED", 2), ("MODIFIED", 3), ("BOOKMARK", 4), ("DELETED", 5)], None),
            (None, 2, vec![("MODIFIED", 3)], None),
            (Some("a"), 1, vec![("ADDED", 2), ("DELETED", 3), ("BOOKMARK", 5)], None),
            (Some("b"), 1, vec![("ADDED", 3)], None),
            (None, 1, vec![("ADDED", 2), ("DELETED", 5)], Some("after 2")),
            (None, 2, vec![("ADDED", 2)], Some("after 2")),
            (None, 1, vec![("ADDED", 2), ("BOOKMARK", 3)], Some("after 2")),
            (None, 4, vec![("BOOKMARK", 3)], Some("after 4")),
            (None, 5, vec![("BOOKMARK", 6)], Some("after 5")),
            (Some("a"), 2, vec![("MODIFIED", 3)], Some("after 2")),
        ] {
            let event = |(kind, revision): (&str, u64)| WatchEvent {
                kind: kind.to_owned(),
                key: A.to_owned(),
                revision,
            };
            let events = events.into_iter().map(event).collect();
            let watch = Watch { server: 0, prefix: MAPS.to_owned(), side, from, events };
            let api = ApiHistory { watches: vec![watch], ..ApiHistory::default() };
            assert_verdict(check, &writes, &api, expected);
        }
    }
}
