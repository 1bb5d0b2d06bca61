//! Scenarios in which a watch misses events or gets a response too early.

use anyhow::Result;
use checkers::watch_record::WatchRecord;

use super::bench::{ScenarioBench, all_keys, read_to};
use crate::check::traffic::compact;
use crate::check::watch_stream::WatchStream;

/// Keys that are written before a watch catches up.
const PAST_WRITES: usize = 50;
/// How often progress is asked for.
const PROGRESS_TRIES: usize = 5;
/// Bytes of a stream that may wait for a reader who does not read.
const NARROW_BYTES: u32 = 65_535;
/// Writes, and bytes of each, that fill such a stream and etcd's queue behind it.
const FILLING: (usize, usize) = (300, 4_096);
/// Watches that are opened on the stream then.
const STARVED: usize = 5;

/// The newest revision is a delete, and history is compacted exactly there. A watch from that
/// revision must receive the delete.
pub(super) async fn watch_from_delete(bench: &mut ScenarioBench) -> Result<Vec<WatchRecord>> {
    bench.put("a", "1").await?;
    let deleted = bench.delete("a").await?;
    compact(&bench.cluster.sites()[0], deleted, true).await?;
    let stream = bench.watch(0, deleted, false).await?;
    let last = bench.put("b", "2").await?;
    Ok(read_to(stream, last).await)
}

/// Progress is asked for right after a watch on the past was opened. The answer must not say that
/// events were delivered that are still to come.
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

/// A client does not read its stream until all buffers are full. Watches that it opens there from a
/// past revision must receive every event, or a notice that the history was compacted meanwhile.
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
    // A server looks after all watches on the past in turns. Once these have caught up that were
    // opened later, one after the other, it has looked after the starved ones too.
    for _ in 0..2 {
        read_to(bench.watch(0, compacted, false).await?, compacted).await;
    }
    let last = bench.put("k", "last").await?;
    Ok(read_to(stream, last).await)
}
