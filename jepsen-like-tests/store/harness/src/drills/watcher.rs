//! A watcher of all keys on one member, which resumes at the next revision whenever its stream
//! ends.
//!
//! Must not know: which events are expected.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use bytes::Bytes;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchRequest};
use proto::mvccpb::Event;
use proto::mvccpb::event::EventType;
use services::etcdserverpb::watch_client::WatchClient;
use tokio::task::JoinHandle;

use crate::process::{self, POLL};
use checkers::history::StoreChange;

/// The changes that one watcher has received since it started.
pub(crate) struct RoundsWatcher {
    changes: Arc<Mutex<Vec<StoreChange>>>,
    task: JoinHandle<()>,
}

impl RoundsWatcher {
    /// Starts watching all keys from `start_revision`.
    pub(crate) fn start(url: String, start_revision: i64) -> Self {
        let changes = Arc::new(Mutex::new(Vec::new()));
        let task = tokio::spawn(follow(url, start_revision, Arc::clone(&changes)));
        Self { changes, task }
    }

    /// Stops the watcher without waiting for more events, because its member is gone.
    pub(crate) fn abandon(self) {
        self.task.abort();
    }

    /// Waits until `revision` has been delivered, then stops the watcher and returns the changes it
    /// received.
    pub(crate) async fn finish(
        self,
        revision: i64,
        deadline: Duration,
    ) -> Result<Vec<StoreChange>> {
        let until = Instant::now() + deadline;
        while last_revision(&self.changes) < revision {
            if Instant::now() > until {
                let last = last_revision(&self.changes);
                bail!("a watch is at revision {last} and should be at {revision}");
            }
            crate::pause::pause(POLL).await;
        }
        self.task.abort();
        Ok(std::mem::take(
            &mut self.changes.lock().unwrap_or_else(std::sync::PoisonError::into_inner),
        ))
    }
}

fn last_revision(changes: &Mutex<Vec<StoreChange>>) -> i64 {
    let changes = changes.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    changes.last().map_or(0, |change| change.revision)
}

async fn follow(url: String, start_revision: i64, changes: Arc<Mutex<Vec<StoreChange>>>) {
    loop {
        let next = last_revision(&changes).max(start_revision - 1) + 1;
        // Ignore the reason why the stream ended. The next stream starts after the last revision
        // received.
        let _ = one_stream(&url, next, &changes).await;
        crate::pause::pause(POLL).await;
    }
}

async fn one_stream(
    url: &str,
    start_revision: i64,
    changes: &Mutex<Vec<StoreChange>>,
) -> Result<()> {
    let everything = Bytes::from_static(b"\0");
    let create = WatchCreateRequest {
        key: everything.clone(),
        range_end: everything,
        start_revision,
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let (requests, outgoing) = tokio::sync::mpsc::channel(1);
    requests.send(request).await?;
    let mut client =
        WatchClient::new(process::dial(url).await?).max_decoding_message_size(usize::MAX);
    let mut responses =
        client.watch(tokio_stream::wrappers::ReceiverStream::new(outgoing)).await?.into_inner();
    while let Some(response) = responses.message().await? {
        if response.canceled {
            bail!("canceled: {}", response.cancel_reason);
        }
        let received = response.events.iter().filter_map(change);
        changes.lock().unwrap_or_else(std::sync::PoisonError::into_inner).extend(received);
    }
    Ok(())
}

fn change(event: &Event) -> Option<StoreChange> {
    let kv = event.kv.as_ref()?;
    let deleted = event.r#type == EventType::Delete as i32;
    Some(StoreChange {
        revision: kv.mod_revision,
        key: String::from_utf8_lossy(&kv.key).into_owned(),
        value: (!deleted).then(|| String::from_utf8_lossy(&kv.value).into_owned()),
    })
}
