//! Maintenance.Snapshot: streams the state at one revision as a bbolt file with etcd's buckets.
//!
//! The file is never stored on the member.
//! A slow client blocks neither writers nor compactions, and costs a few chunks of memory.
//! Invariant: the view keeps deleted key versions on disk, so the stream of a client that stops
//! reading is cancelled. Compat: each chunk carries the number of remaining bytes, and a final
//! message has the SHA-256 of the file. Must not know: how the state is stored.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::etcdserverpb::SnapshotResponse;
use proto::status::EtcdError;
use store::Export;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::status::status;
use crate::limits::{SNAPSHOT_CHUNK_BYTES, SNAPSHOT_CHUNKS_QUEUED_MAX};
use crate::member::Member;
use crate::member::snapshot::SnapshotError;
use crate::version::STORAGE_VERSION;

type ChunkSender = mpsc::Sender<Result<SnapshotResponse, Status>>;

/// Waits for a free slot and starts to send a snapshot. A failure ends the stream with an error.
///
/// *Cancellation*: if the client disconnects, the work ends at the next page.
pub(crate) async fn stream(
    member: &Arc<Member>,
) -> Result<ReceiverStream<Result<SnapshotResponse, Status>>, Status> {
    let slot = Arc::clone(&member.snapshot_slots).acquire_owned().await;
    let slot = slot.map_err(|_| status(EtcdError::Stopped))?;
    let (sender, chunks) = mpsc::channel(SNAPSHOT_CHUNKS_QUEUED_MAX);
    let (client, receiver) = mpsc::channel(SNAPSHOT_CHUNKS_QUEUED_MAX);
    let idle_max = Duration::from_secs(member.config().limits.snapshot_idle_seconds as u64);
    raft::tasks::spawn(forward(chunks, client, idle_max));
    let member = Arc::clone(member);
    tokio::task::spawn_blocking(move || {
        let sent = member.reader().with_export(|export| send(&member, export, &sender));
        drop(slot);
        if let Err(error) = sent
            && !sender.is_closed()
        {
            tracing::warn!(%error, "failed to create a snapshot");
            let error = Status::internal(format!("cannot create a snapshot: {error}"));
            drop(sender.blocking_send(Err(error)));
        }
    });
    Ok(ReceiverStream::new(receiver))
}

/// Forwards the chunks until the client disconnects or reads nothing for `idle_max`.
async fn forward(
    mut chunks: mpsc::Receiver<Result<SnapshotResponse, Status>>,
    client: ChunkSender,
    idle_max: Duration,
) {
    loop {
        let chunk = tokio::select! {
            biased;
            () = client.closed() => return,
            chunk = chunks.recv() => chunk,
        };
        let Some(chunk) = chunk else { return };
        if tokio::time::timeout(idle_max, client.send(chunk)).await.is_err() {
            break;
        }
    }
    // Order: release the view and the slot first, because sending the error may block forever.
    drop(chunks);
    let seconds = idle_max.as_secs();
    tracing::warn!(seconds, "cancelled a snapshot that its client does not read");
    let text = format!("the client did not read the snapshot for {seconds} s");
    drop(client.send(Err(Status::deadline_exceeded(text))).await);
}

fn send(member: &Member, export: &Export<'_>, sender: &ChunkSender) -> Result<(), SnapshotError> {
    let began = member.clock().now();
    let (mut output, checksum) =
        member.write_snapshot(export, &|| sender.is_closed(), |total_bytes| {
            tracing::info!(total_bytes, "sending database snapshot to client");
            ChunkWriter { sender, total_bytes, sent_bytes: 0, chunk: Vec::new() }
        })?;
    output.flush()?;
    output.send(Bytes::copy_from_slice(&checksum))?;
    let took_ms = u64::try_from(began.until(member.clock().now()).as_millis()).unwrap_or(u64::MAX);
    tracing::info!(
        total_bytes = output.total_bytes,
        took_ms,
        "successfully sent database snapshot to client"
    );
    Ok(())
}

/// Sends a database in chunks.
struct ChunkWriter<'a> {
    sender: &'a ChunkSender,
    total_bytes: u64,
    sent_bytes: u64,
    chunk: Vec<u8>,
}

impl ChunkWriter<'_> {
    fn send(&self, blob: Bytes) -> io::Result<()> {
        let remaining_bytes = self.total_bytes.saturating_sub(self.sent_bytes);
        let version = STORAGE_VERSION.to_owned();
        let message = SnapshotResponse { header: None, remaining_bytes, blob, version };
        self.sender.blocking_send(Ok(message)).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for ChunkWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let free =
            usize::try_from(SNAPSHOT_CHUNK_BYTES).expect("a chunk is small") - self.chunk.len();
        self.chunk.reserve(free);
        let written = self.chunk.write(&bytes[..free.min(bytes.len())])?;
        if written == free {
            self.flush()?;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        let chunk = std::mem::take(&mut self.chunk);
        self.sent_bytes += chunk.len() as u64;
        if chunk.is_empty() { Ok(()) } else { self.send(chunk.into()) }
    }
}
