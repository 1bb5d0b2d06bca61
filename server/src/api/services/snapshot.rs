//! Maintenance.Snapshot: streams the state at one revision as a bbolt file with etcd's buckets.
//!
//! The file is never stored on the member. Its first pages and its length depend on all the rest,
//! so it is generated twice from one view of the state: once to compute those, and once to send it.
//! A slow client blocks neither writers nor compactions, and costs a few chunks of memory.
//! Invariant: the view keeps deleted key versions on disk, so the stream of a client that stops
//! reading is cancelled. Compat: each chunk carries the number of remaining bytes, and a final
//! message has the SHA-256 of the file. Must not know: how the state is stored.

use std::io::{self, Seek, SeekFrom, Write};
use std::sync::Arc;
use std::time::Duration;

use bbolt::BboltError;
use bbolt::etcd::{Contents, EtcdLease, EtcdMember as StoredMember, write};
use bytes::Bytes;
use proto::etcdserverpb::SnapshotResponse;
use proto::status::EtcdError;
use sha2::{Digest as _, Sha256};
use store::{Export, ExportedHead, StorageError};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::status::status;
use crate::limits::{SNAPSHOT_CHUNK_BYTES, SNAPSHOT_CHUNKS_QUEUED_MAX};
use crate::member::Member;
use crate::version::{CLUSTER_VERSION, STORAGE_VERSION};

type ChunkSender = mpsc::Sender<Result<SnapshotResponse, Status>>;

/// The reason why a snapshot was not sent.
#[derive(Debug, thiserror::Error)]
enum SnapshotError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    File(#[from] BboltError),
    #[error(transparent)]
    Send(#[from] io::Error),
    #[error("the state changed while it was read")]
    Changed,
}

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
    tokio::spawn(forward(chunks, client, idle_max));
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
    let (began, members) = (member.clock().now(), members(member));
    let pass = |output: Option<Output<'_>>| {
        let is_sent = output.is_some();
        let file = StreamedFile { sender, position: 0, length: 0, head: Vec::new(), output };
        let (mut file, total_bytes) = write(file, |history| {
            let visit =
                &mut |name: &[u8], row: &[u8]| history.row(name, row).map_err(SnapshotError::from);
            let head = if is_sent { export.read(visit) } else { export.read_lengths(visit) }?;
            Ok::<_, SnapshotError>(contents(head, members.clone()))
        })?;
        match file.output.take() {
            Some(output) => {
                output.finish(&file.head, total_bytes).map(|()| (file.head, total_bytes))
            }
            None => Ok((file.head, total_bytes)),
        }
    };
    let (head, total_bytes) = pass(None)?;
    tracing::info!(total_bytes, "sending database snapshot to client");
    let (chunk, hash) = (Vec::new(), Sha256::new());
    pass(Some(Output { sender, head: &head, total_bytes, sent_bytes: 0, chunk, hash }))?;
    let took_ms = u64::try_from(began.until(member.clock().now()).as_millis()).unwrap_or(u64::MAX);
    tracing::info!(total_bytes, took_ms, "successfully sent database snapshot to client");
    Ok(())
}

/// A stand-in for the file of a bbolt writer, which appends all pages and then rewrites the first
/// ones.
struct StreamedFile<'a> {
    sender: &'a ChunkSender,
    position: u64,
    length: u64,
    /// The rewritten start of the file.
    head: Vec<u8>,
    /// The destination of the bytes. `None` in the first pass, which discards the appended bytes.
    output: Option<Output<'a>>,
}

impl Write for StreamedFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.sender.is_closed() {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        if self.position == self.length {
            if let Some(output) = &mut self.output {
                output.append(self.position, bytes)?;
            }
            self.length += bytes.len() as u64;
        } else {
            let start = usize::try_from(self.position).map_err(io::Error::other)?;
            self.head.resize(start, 0);
            self.head.extend_from_slice(bytes);
        }
        self.position += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for StreamedFile<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let SeekFrom::Start(position) = to else { return Err(io::ErrorKind::Unsupported.into()) };
        self.position = position;
        Ok(position)
    }
}

/// Sends the bytes of the second pass in chunks.
struct Output<'a> {
    sender: &'a ChunkSender,
    /// The start of the file and its length, from the first pass.
    head: &'a [u8],
    total_bytes: u64,
    sent_bytes: u64,
    chunk: Vec<u8>,
    hash: Sha256,
}

impl Output<'_> {
    /// Sends the bytes at `position`, with the final head in place of its placeholder.
    fn append(&mut self, position: u64, bytes: &[u8]) -> io::Result<()> {
        let head = usize::try_from(position).ok().and_then(|start| self.head.get(start..));
        let head = head.map_or(&[][..], |head| &head[..head.len().min(bytes.len())]);
        let chunk_bytes = usize::try_from(SNAPSHOT_CHUNK_BYTES).expect("a chunk is small");
        for mut part in [head, &bytes[head.len()..]] {
            while !part.is_empty() {
                let free = chunk_bytes - self.chunk.len();
                let (fitting, rest) = part.split_at(free.min(part.len()));
                self.chunk.reserve(free);
                self.chunk.extend_from_slice(fitting);
                part = rest;
                if self.chunk.len() == chunk_bytes {
                    self.send_chunk()?;
                }
            }
        }
        Ok(())
    }

    fn send_chunk(&mut self) -> io::Result<()> {
        let chunk = std::mem::take(&mut self.chunk);
        self.hash.update(&chunk);
        self.sent_bytes += chunk.len() as u64;
        self.send(chunk.into())
    }

    fn send(&self, blob: Bytes) -> io::Result<()> {
        let remaining_bytes = self.total_bytes.saturating_sub(self.sent_bytes);
        let version = STORAGE_VERSION.to_owned();
        let message = SnapshotResponse { header: None, remaining_bytes, blob, version };
        self.sender.blocking_send(Ok(message)).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    /// Sends the remaining bytes and the checksum, if the second pass produced the same head and
    /// length as the first.
    fn finish(mut self, head: &[u8], total_bytes: u64) -> Result<(), SnapshotError> {
        if (head, total_bytes) != (self.head, self.total_bytes) {
            return Err(SnapshotError::Changed);
        }
        if !self.chunk.is_empty() {
            self.send_chunk()?;
        }
        Ok(self.send(Bytes::copy_from_slice(&self.hash.clone().finalize()))?)
    }
}

/// Converts everything except the key history to the form in which etcd stores it.
fn contents(head: ExportedHead, members: Vec<StoredMember>) -> Contents {
    let revision = |revision: store::Revision| Some(revision.0).filter(|number| *number >= 0);
    let leases = head.leases.iter().map(|lease| EtcdLease {
        id: lease.id.0,
        ttl_s: lease.granted_ttl_s,
        remaining_ttl_s: lease.remaining_ttl_s,
    });
    Contents {
        consistent_index: head.applied.index,
        term: head.applied.term,
        scheduled_compaction: revision(head.compacted),
        finished_compaction: revision(head.finished),
        storage_version: STORAGE_VERSION.to_owned(),
        cluster_version: CLUSTER_VERSION.to_owned(),
        leases: leases.collect(),
        alarms: head.alarms,
        auth_enabled: head.auth.enabled(),
        auth_revision: head.auth.revision(),
        users: head.auth.users().cloned().collect(),
        roles: head.auth.roles().cloned().collect(),
        members,
        removed_members: head.removed_members.iter().map(|id| id.0).collect(),
    }
}

fn members(member: &Member) -> Vec<StoredMember> {
    let attributes = member.reader().members();
    let stored = member.consensus().members().into_iter().map(|known| {
        let attributes = attributes.iter().find(|attributes| attributes.member_id == known.id.0);
        StoredMember {
            id: known.id.0,
            name: attributes.map_or_else(String::new, |attributes| attributes.name.clone()),
            client_urls: attributes
                .map_or_else(Vec::new, |attributes| attributes.client_urls.clone()),
            peer_urls: known.peer_urls,
            is_learner: known.is_learner,
        }
    });
    stored.collect()
}
