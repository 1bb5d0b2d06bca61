//! The operations that get, list and watch objects.

use std::time::Duration;

use anyhow::Result;
use rand::RngExt;
use serde_json::Value;
use tokio::time::timeout;

use super::{Actor, LISTS, Traffic};
use crate::client::WatchStream;
use crate::histories::caller::{LONG_TIMEOUT, Message};
use crate::histories::collection::Collection;
use crate::histories::draw::pick;
use crate::histories::history::{
    Call, Freshness, Outcome, Reply, Request, SIDE, Watch, WatchEvent, resource_version,
};
use crate::histories::round::SERVERS;
use crate::histories::store::elements;
use crate::pause::{self, POLL, TIMEOUT};

/// The objects that a list or a watch covers.
#[derive(Debug, Clone, Copy)]
struct Selection {
    collection: Collection,
    side: Option<&'static str>,
}

impl Selection {
    fn query(self) -> String {
        self.side.map(|side| format!("labelSelector={SIDE}%3D{side}&")).unwrap_or_default()
    }

    fn request(self, freshness: Freshness, after: &str) -> Request {
        Request::List { freshness, side: self.side, after: after.to_owned() }
    }
}

impl Traffic<'_> {
    /// Waits until each server lists each lasting collection, and its cache has the last change.
    pub(in crate::histories) async fn wait_for_caches(&self) -> Result<()> {
        let mut actor = self.actor("last lists");
        actor.timeout = LONG_TIMEOUT;
        for (server, &collection) in
            (0..SERVERS).flat_map(|server| self.lasting.iter().map(move |it| (server, it)))
        {
            let prefix = collection.key("");
            let changed =
                self.round.store.borrow().changes_under(&prefix).last().map(|it| it.revision);
            let selection = Selection { collection, side: None };
            actor.server = server;
            let claim = format!("server {server} lists {prefix} at revision {changed:?} or later");
            pause::until(&claim, TIMEOUT, async || {
                let cached = actor.list(selection, Freshness::Any, 0).await;
                let latest = actor.list(selection, Freshness::Latest, 0).await;
                match latest.is_some() && cached >= changed {
                    true => Ok(()),
                    false => Err(format!("{latest:?}, and {cached:?} from its cache")),
                }
            })
            .await?;
        }
        Ok(())
    }
}

impl Actor<'_> {
    /// Reads a random object.
    pub(super) async fn get(&mut self, collection: Collection) -> Option<Value> {
        let freshness =
            pick(&mut self.random, &[Freshness::Latest, Freshness::Latest, Freshness::Any]);
        let name = self.choose_name(collection);
        let message = Message::new(collection, &name, Request::Get(freshness), Value::Null);
        self.send(&Message { query: format_freshness(freshness), ..message }).await
    }

    /// Lists a collection with a random selector, freshness and page size.
    pub(super) async fn list_at_random(&mut self, collection: Collection) {
        let selection = self.choose_selection(collection);
        let known = self.round.store.borrow().last_revision();
        let past = Freshness::Exact(known.saturating_sub(self.random.random_range(0..100)).max(1));
        let choices = [Freshness::Latest, Freshness::Latest, Freshness::Any, past];
        let freshness = pick(&mut self.random, &choices);
        let limit = pick(&mut self.random, &[0, 0, 3, 5]);
        self.list(selection, freshness, limit).await;
    }

    /// Watches a collection until the faults end. Each connection goes to a random server.
    pub(super) async fn keep_watching(mut self, collection: Collection) {
        while self.rest(500).await {
            let selection = self.choose_selection(collection);
            self.switch_server();
            let mut cursor = match self.chooses(LISTS, 2) {
                true => self.watch(selection, None).await,
                false => self.list(selection, Freshness::Latest, 0).await,
            };
            let first = cursor;
            while cursor.is_some() && self.random.random_ratio(5, 6) && self.rest(300).await {
                self.switch_server();
                let from = if self.random.random_ratio(1, 6) { first } else { cursor };
                cursor = self.watch(selection, from).await;
            }
        }
    }

    fn choose_selection(&mut self, collection: Collection) -> Selection {
        let side = pick(&mut self.random, &[None, Some("a")]);
        Selection { collection, side: side.filter(|_| !collection.is_encrypted()) }
    }

    /// Reads each page of a list from another server, and returns the list's revision.
    async fn list(
        &mut self,
        selection: Selection,
        freshness: Freshness,
        limit: u32,
    ) -> Option<u64> {
        let Selection { collection, .. } = selection;
        let common = format!("{}limit={limit}&", selection.query());
        let mut message =
            Message::new(collection, "", selection.request(freshness, ""), Value::Null);
        message.query = format!("{common}{}", format_freshness(freshness));
        let mut after = String::new();
        loop {
            let page = self.send(&message).await?;
            let revision = resource_version(&page);
            let Some(token) = page["metadata"]["continue"].as_str().filter(|it| !it.is_empty())
            else {
                return Some(revision);
            };
            if let Some(last) = elements(&page["items"]).last() {
                after = collection.key(last["metadata"]["name"].as_str()?);
            }
            message.request = selection.request(Freshness::Exact(revision), &after);
            message.query = format!("{common}continue={token}");
            self.switch_server();
            self.rest(500).await.then_some(())?;
        }
    }

    /// Watches for a few seconds from a revision, or else with a streaming list. Returns the
    /// revision from which to resume, unless the client has to list again.
    async fn watch(&mut self, selection: Selection, from: Option<u64>) -> Option<u64> {
        let seconds = self.random.random_range(3..8);
        let start = match from {
            Some(revision) => format!("resourceVersion={revision}"),
            None => "sendInitialEvents=true&resourceVersionMatch=NotOlderThan".to_owned(),
        };
        let target = format!(
            "{}?{}watch=true&allowWatchBookmarks=true&timeoutSeconds={seconds}&{start}",
            selection.collection.path(""),
            selection.query()
        );
        let request = selection.request(Freshness::Latest, "");
        let call = self.traffic.caller.begin(self.server, selection.collection.key(""), request);
        let client = self.round.client(self.server);
        let Ok(Ok(stream)) = timeout(self.timeout, client.watch(&target, &[])).await else {
            return from;
        };
        if stream.status != 200 {
            return from.filter(|_| stream.status != 410);
        }
        let events = self.receive(&stream, Duration::from_secs(seconds + 1)).await;
        let (from, events) = match from {
            Some(from) => (from, &events[..]),
            None => self.record_streaming_list(selection.collection, call, &events)?,
        };
        self.record_watch(selection, from, events)
    }

    /// Returns the events that arrive until the stream, the time or the faults end.
    async fn receive(&self, stream: &WatchStream, time: Duration) -> Vec<Value> {
        let deadline = self.round.now() + time;
        while !stream.count().1 && self.round.now() < deadline && self.round.rest(POLL * 2).await {}
        // A broken connection can truncate the last line.
        stream.take().0.iter().map_while(|line| serde_json::from_str(line).ok()).collect()
    }

    /// Records the initial events as a list, and returns its revision and the remaining events.
    fn record_streaming_list<'e>(
        &self,
        collection: Collection,
        call: Call,
        events: &'e [Value],
    ) -> Option<(u64, &'e [Value])> {
        let end = events.iter().position(|event| {
            event["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"] == "true"
        })?;
        let caller = &self.traffic.caller;
        let add =
            |event: &Value| caller.add_object(self.server, collection, &event["object"], false);
        let mut items = Vec::from_iter(events[..end].iter().map(add));
        items.sort();
        let revision = resource_version(&events[end]["object"]);
        let outcome = Outcome::Done(Reply { revision, items, has_more: false });
        caller.history.borrow_mut().calls.push(Call { outcome, ended: self.round.now(), ..call });
        self.round.counts.add("streaming lists", 1);
        Some((revision, &events[end + 1..]))
    }

    fn record_watch(&self, selection: Selection, from: u64, events: &[Value]) -> Option<u64> {
        let Selection { collection, side } = selection;
        let caller = &self.traffic.caller;
        let prefix = collection.key("");
        let mut watch = Watch { server: self.server, prefix, side, from, events: Vec::new() };
        let mut is_expired = false;
        for event in events {
            let object = &event["object"];
            let kind = event["type"].as_str().unwrap_or_default();
            let (key, revision) = match kind {
                "ERROR" => {
                    is_expired = object["code"] == 410;
                    break;
                }
                "BOOKMARK" => (String::new(), resource_version(object)),
                _ => caller.add_object(self.server, collection, object, kind == "DELETED"),
            };
            watch.events.push(WatchEvent { kind: kind.to_owned(), key, revision });
        }
        let cursor = watch.events.last().map_or(from, |last| last.revision);
        caller.history.borrow_mut().watches.push(watch);
        self.round.counts.add("expired watches", is_expired.into());
        (!is_expired).then_some(cursor)
    }
}

fn format_freshness(freshness: Freshness) -> String {
    match freshness {
        Freshness::Latest => String::new(),
        Freshness::Any => "resourceVersion=0".to_owned(),
        Freshness::Exact(revision) => {
            format!("resourceVersion={revision}&resourceVersionMatch=Exact")
        }
    }
}
