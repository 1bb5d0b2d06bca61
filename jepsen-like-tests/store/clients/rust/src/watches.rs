//! Tests watches: several on one stream, filters, past revisions, progress, compaction and a
//! dropped connection.
//!
//! Must not know: keys outside its own prefix.

use etcd_client::{
    Client, EventType, Txn, TxnOp, WatchFilterType, WatchOptions, WatchResponse, WatchStream,
};

use crate::keys::put;
use crate::proxy::Proxy;
use crate::step_log::{Failure, PREFIX, StepLog, StepText, ensure, text};

/// Runs the watch steps.
pub(crate) async fn run(steps: &mut StepLog, client: &Client, endpoint: &str) {
    steps.step("watch", watch(client.clone())).await;
    steps.step("watches_of_one_stream", of_one_stream(client.clone())).await;
    steps.step("watch_of_the_past", past(client.clone())).await;
    steps.step("watch_progress", progress(client.clone())).await;
    steps.step("watch_compacted", compacted(client.clone())).await;
    steps.step("watch_after_a_cut", after_a_cut(client.clone(), endpoint)).await;
}

async fn message(stream: &mut WatchStream) -> Result<WatchResponse, Failure> {
    Ok(stream.message().await?.ok_or("the stream ended")?)
}

/// Reads at least `wanted` events and returns them as text.
async fn events(stream: &mut WatchStream, wanted: usize) -> Result<Vec<String>, Failure> {
    let mut seen = Vec::new();
    while seen.len() < wanted {
        for event in message(stream).await?.events() {
            let kv = event.kv().ok_or("an event without a key")?;
            let before = event.prev_kv().map(|kv| text(kv.value())).unwrap_or_default();
            let kind = if event.event_type() == EventType::Put { "put" } else { "delete" };
            seen.push(format!("{kind} {}={}<{before}", kv.key_str()?, kv.value_str()?));
        }
    }
    Ok(seen)
}

async fn watch(mut client: Client) -> StepText {
    let options = WatchOptions::new().with_prefix().with_prev_key().with_fragment();
    let mut stream = client.watch(format!("{PREFIX}watch/"), Some(options)).await?;
    ensure(message(&mut stream).await?.created(), "created comes first")?;
    put(&mut client, "watch/a", "1").await?;
    put(&mut client, "watch/a", "2").await?;
    let both = [
        TxnOp::put(format!("{PREFIX}watch/b"), "1", None),
        TxnOp::delete(format!("{PREFIX}watch/a"), None),
    ];
    client.txn(Txn::new().and_then(both)).await?;
    Ok(format!("{:?}", events(&mut stream, 4).await?))
}

/// Tests client-chosen watch IDs on one stream, including a duplicate ID and the cancellation of
/// one watch.
async fn of_one_stream(mut client: Client) -> StepText {
    let id = |id| Some(WatchOptions::new().with_watch_id(id));
    let mut stream = client.watch(format!("{PREFIX}one"), id(1)).await?;
    let mut seen = vec![state(&message(&mut stream).await?)];
    stream.watch(format!("{PREFIX}two"), id(2)).await?;
    seen.push(state(&message(&mut stream).await?));
    stream.watch(format!("{PREFIX}three"), id(2)).await?;
    seen.push(state(&message(&mut stream).await?));
    stream.cancel(1).await?;
    seen.push(state(&message(&mut stream).await?));
    put(&mut client, "one", "1").await?;
    put(&mut client, "two", "1").await?;
    seen.extend(events(&mut stream, 1).await?);
    Ok(seen.join(" | "))
}

fn state(response: &WatchResponse) -> String {
    let (id, reason) = (response.watch_id(), response.cancel_reason());
    format!("{id} {} {} {reason}", response.created(), response.canceled())
}

async fn past(mut client: Client) -> StepText {
    let first = put(&mut client, "past", "1").await?;
    client.delete(format!("{PREFIX}past"), None).await?;
    put(&mut client, "past", "2").await?;
    let options =
        WatchOptions::new().with_start_revision(first).with_filters([WatchFilterType::NoDelete]);
    let mut stream = client.watch(format!("{PREFIX}past"), Some(options)).await?;
    Ok(format!("{:?}", events(&mut stream, 2).await?))
}

async fn progress(mut client: Client) -> StepText {
    let mut stream = client.watch(format!("{PREFIX}quiet"), None).await?;
    message(&mut stream).await?;
    let revision = put(&mut client, "other", "1").await?;
    stream.request_progress().await?;
    let response = message(&mut stream).await?;
    let header = response.header().ok_or("no header")?;
    ensure(header.revision() >= revision, "the revision is not older")?;
    Ok(format!("{} {}", response.watch_id(), response.events().len()))
}

async fn compacted(mut client: Client) -> StepText {
    let first = put(&mut client, "watch-compacted", "1").await?;
    let second = put(&mut client, "watch-compacted", "2").await?;
    client.compact(second, None).await?;
    let options = WatchOptions::new().with_start_revision(first);
    let mut stream = client.watch(format!("{PREFIX}watch-compacted"), Some(options)).await?;
    let mut seen = vec![state(&message(&mut stream).await?)];
    let response = message(&mut stream).await?;
    ensure(response.compact_revision() == second, "the revision to go on from")?;
    seen.push(state(&response));
    Ok(seen.join(" | "))
}

/// Tests resuming a watch after a dropped connection. The crate does not resume it, so the caller
/// does, from the revision after the last one seen.
async fn after_a_cut(mut client: Client, endpoint: &str) -> StepText {
    let proxy = Proxy::new(endpoint).await?;
    let mut proxied = Client::connect([proxy.endpoint()], None).await?;
    let key = format!("{PREFIX}cut");
    let mut stream = proxied.watch(key.as_str(), None).await?;
    message(&mut stream).await?;
    let seen = put(&mut client, "cut", "before").await?;
    let mut all = events(&mut stream, 1).await?;
    proxy.cut();
    ensure(stream.message().await.is_err(), "a cut is an error")?;
    put(&mut client, "cut", "while").await?;
    let options = WatchOptions::new().with_start_revision(seen + 1);
    let mut stream = proxied.watch(key.as_str(), Some(options)).await?;
    put(&mut client, "cut", "after").await?;
    all.extend(events(&mut stream, 2).await?);
    Ok(format!("{all:?}"))
}
