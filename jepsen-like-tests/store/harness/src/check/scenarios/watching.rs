//! Scenarios in which a watch misses events or gets a response too early.

use anyhow::Result;
use checkers::watch_record::WatchRecord;

use super::bench::{ScenarioBench, all_keys, read_to};
use crate::check::traffic::compact;
use crate::check::watch_stream::WatchStream;

/// The number of keys written before opening a watch that must catch up.
const PAST_WRITES: usize = 50;
/// The number of times that the progress request is tried.
const PROGRESS_TRIES: usize = 5;
/// The flow-control window of a stream whose client does not read, in bytes.
const NARROW_BYTES: u32 = 65_535;
/// The number and size of the writes needed to fill an unread stream and etcd's queue behind it.
const FILLING: (usize, usize) = (300, 4_096);
/// The number of watches opened on the stream after it is full.
const STARVED: usize = 5;

/// Compacts exactly at the latest revision, which is a delete. A watch from that revision must
/// receive the delete.
pub(super) async fn watch_from_delete(bench: &mut ScenarioBench) -> Result<Vec<WatchRecord>> {
    bench.put("a", "1").await?;
    let deleted = bench.delete("a").await?;
    compact(&bench.cluster.sites()[0], deleted, true).await?;
    let stream = bench.watch(0, deleted, false).await?;
    let last = bench.put("b", "2").await?;
    Ok(read_to(stream, last).await)
}

/// Requests progress right after opening a watch at a past revision. The response must not report a
/// revision whose events have not been delivered yet.
pub(super) async fn early_progress(bench: &mut ScenarioBench) -> Result<Vec<WatchRecord>> {
    let first = bench.put("k0", "v0").await?;
    let mut last = first;
    for number in 1..PAST_WRITES {
        last = bench.put(&format!("k{number}"), &format!("v{number}")).await?;
    }
    let mut records = Vec::new();
    for _ in 0..PROGRESS_TRIES {
        let stream = bench.watch(0, first, true).await?;
        records.extend(read_to(stream, last).await);
    }
    Ok(records)
}

/// Leaves a stream unread until all buffers are full, then opens watches on it at a past revision.
/// They must receive every event, or a notice that the history has been compacted.
pub(super) async fn starved_watch(bench: &mut ScenarioBench) -> Result<Vec<WatchRecord>> {
    let first = bench.put("k", "first").await?;
    let site = bench.cluster.sites()[0].clone();
    let narrow = site.access.dial_narrow(NARROW_BYTES).await?;
    let mut stream =
        WatchStream::open(narrow, &site.name, bench.clock, (all_keys(), first), false).await?;
    stream.next().await?;
    let (writes, bytes) = FILLING;
    for number in 0..writes {
        bench.put("k", &format!("{number:<bytes$}")).await?;
    }
    for _ in 0..STARVED {
        stream.watch(all_keys(), first).await?;
    }
    let compacted = bench.put("k", "compacted").await?;
    compact(&site, compacted, false).await?;
    // A server processes its unsynced watches in rounds. Once two watches opened later, one after
    // the other, have caught up, the server has also processed the starved watches.
    for _ in 0..2 {
        read_to(bench.watch(0, compacted, false).await?, compacted).await;
    }
    let last = bench.put("k", "last").await?;
    Ok(read_to(stream, last).await)
}
