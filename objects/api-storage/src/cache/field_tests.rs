//! Tests of lists and watches that select by the value of a field, as kubelets do.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use futures::FutureExt as _;

use super::testing::{Breakable, next_event};
use super::{ListQuery, Selection, WatchEvent, WatchQuery};

/// Returns the selection of the objects on `n1`, and the number of objects that it has examined.
fn on_first_node() -> (Selection, Arc<AtomicUsize>) {
    let examined = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&examined);
    let selection = Selection::by(move |object| {
        count.fetch_add(1, Relaxed);
        object.field("spec.node") == Some("n1")
    });
    (selection.requiring("spec.node", "n1"), examined)
}

#[tokio::test]
async fn list_and_initial_events_of_one_node_examine_only_its_objects() {
    let storage = Breakable::new();
    for number in 0..2500 {
        storage.put(&format!("a/{number:04}"), "web", &format!("n{}", number % 1000)).await;
    }
    let (cache, (selection, examined)) = (storage.cache().await, on_first_node());
    let query = ListQuery { selection: selection.clone(), limit: 2, ..ListQuery::default() };
    let first = cache.list(query.clone()).await.unwrap();
    let rest =
        cache.list(ListQuery { continue_token: first.continue_token, ..query }).await.unwrap();
    let names = first.items.iter().chain(&rest.items).map(|item| item.name());
    assert_eq!(Vec::from_iter(names), ["0001", "1001", "2001"]);
    assert_eq!(rest.continue_token, None);
    let mut watcher = cache.watch(WatchQuery { selection, ..WatchQuery::default() }).await.unwrap();
    for name in ["0001", "1001", "2001"] {
        assert!(next_event(&mut watcher).await.starts_with(&format!("ADDED a/{name}")));
    }
    assert_eq!(examined.load(Relaxed), 6);
}

#[tokio::test(start_paused = true)]
async fn idle_watcher_of_one_node_skips_other_changes_and_still_gets_bookmarks() {
    let storage = Breakable::new();
    let (cache, (selection, examined)) = (storage.cache().await, on_first_node());
    let query = WatchQuery { selection, bookmarks: true, ..WatchQuery::default() };
    let mut watcher = cache.watch(query).await.unwrap();
    assert!(watcher.next().now_or_never().is_none());
    let other = storage.put("a/x", "web", "n2").await;
    let event = watcher.next().await;
    assert!(matches!(event, Some(WatchEvent::Bookmark { revision, .. }) if revision == other));
    assert_eq!(examined.load(Relaxed), 0);
    for (node, kind) in [("n1", "ADDED"), ("n2", "DELETED")] {
        assert!(watcher.next().now_or_never().is_none());
        let revision = storage.put("a/x", "web", node).await;
        cache.wait_for_revision(revision).await.unwrap();
        // A bookmark is due as well, and must not pass the change.
        tokio::time::advance(super::limits::BOOKMARK_INTERVAL * 2).await;
        assert_eq!(next_event(&mut watcher).await, format!("{kind} a/x at {revision}"));
    }
    assert!(watcher.next().now_or_never().is_none());
    cache.stop();
    assert_eq!(next_event(&mut watcher).await, "END");
}
