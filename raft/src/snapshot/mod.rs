//! The wire format of snapshots: splits a checkpoint's files into checksummed chunks and
//! reassembles them.
//!
//! Invariants: only a few chunks are in memory at a time; the announced metadata is read from the
//! finished checkpoint; a snapshot is installed only after every file matches its announcement and
//! every row has been verified.
//! Must not know: connections, openraft's core.

pub(crate) mod receiving;
pub(crate) mod state_copies;
mod verify;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use raft_proto::peer::{self, snapshot_chunk::Part};
use store::engine::{CheckpointFile, CheckpointSink, Engines};

use crate::errors::PeerError;
use crate::peer::convert;
use crate::runtime::blocking::{BackgroundDrop, BlockingRunner};
use crate::types::{SnapshotMeta, Vote};
use receiving::{SnapshotReceiver, Turn, abandoned_error};
use state_copies::StateCopy;
use verify::verify_received;

/// A snapshot that is about to be sent.
pub(crate) struct OutgoingSnapshot {
    copy: Arc<StateCopy>,
    begin: peer::SnapshotBegin,
}

impl OutgoingSnapshot {
    pub(crate) fn new(copy: Arc<StateCopy>, vote: Vote, header: peer::PeerHeader) -> Self {
        let begin = peer::SnapshotBegin {
            header: Some(header),
            vote: Some(convert::vote_to_message(&vote)),
            last_log_id: copy.meta.last_log_id.as_ref().map(convert::log_id_to_message),
            membership: Some(convert::snapshot_membership(&copy.meta)),
            files: copy.files().files().iter().map(file_to_message).collect(),
            is_offer: false,
        };
        Self { copy, begin }
    }

    /// Returns the offer message, which queries how much of the snapshot the peer already has.
    pub(crate) fn offer(&self) -> BoxStream<'static, peer::SnapshotChunk> {
        let offer = peer::SnapshotBegin { is_offer: true, ..self.begin.clone() };
        stream::iter([part(Part::Begin(offer))]).boxed()
    }

    /// Returns the chunks of the snapshot, skipping the bytes of each file that the peer already
    /// has.
    pub(crate) fn chunks(
        self,
        held_bytes: &[u64],
        chunk_bytes: usize,
    ) -> BoxStream<'static, peer::SnapshotChunk> {
        let Self { copy, begin } = self;
        let files = copy.files().files();
        let missing = resume_positions(files, held_bytes);
        let total_bytes: u64 = files.iter().map(|file| file.bytes).sum();
        let sent_bytes: u64 = missing.iter().map(|at| files[at.file].bytes - at.offset).sum();
        let index = begin.last_log_id.as_ref().map_or(0, |log_id| log_id.index);
        tracing::info!(
            "snapshot-index" = index,
            bytes = sent_bytes,
            "held-bytes" = total_bytes - sent_bytes,
            "sending database snapshot"
        );
        let data = stream::unfold(missing, move |missing| {
            next_piece(Arc::clone(&copy), missing, chunk_bytes)
        });
        let begin = stream::iter([part(Part::Begin(begin))]);
        let end = stream::iter([part(Part::End(peer::SnapshotEnd { total_bytes }))]);
        // A read error ends the data early, so the snapshot is incomplete and the peer does not
        // install it.
        let data = data.scan((), |(), piece| async move { piece.ok() });
        begin.chain(data).chain(end).boxed()
    }
}

/// Returns an offer that only queries whether the peer has space for a snapshot of this size.
pub(crate) fn offer_of_size(
    size_bytes: u64,
    vote: Vote,
    header: peer::PeerHeader,
) -> BoxStream<'static, peer::SnapshotChunk> {
    let offer = peer::SnapshotBegin {
        header: Some(header),
        vote: Some(convert::vote_to_message(&vote)),
        files: vec![peer::SnapshotFile { size_bytes, ..Default::default() }],
        is_offer: true,
        ..Default::default()
    };
    stream::iter([part(Part::Begin(offer))]).boxed()
}

/// Returns the offset at which to resume each incomplete file. An empty file counts as missing,
/// because a length of 0 does not show whether the peer has it.
fn resume_positions(files: &[CheckpointFile], held_bytes: &[u64]) -> VecDeque<TransferPosition> {
    let from = |(file, of): (usize, &CheckpointFile)| {
        let offset = held_bytes.get(file).copied().unwrap_or(0).min(of.bytes);
        (offset < of.bytes || of.bytes == 0).then_some(TransferPosition { file, offset })
    };
    files.iter().enumerate().filter_map(from).collect()
}

fn file_to_message(file: &CheckpointFile) -> peer::SnapshotFile {
    peer::SnapshotFile { name: file.name.clone(), size_bytes: file.bytes, crc32c: file.crc32c }
}

fn part(part: Part) -> peer::SnapshotChunk {
    peer::SnapshotChunk { part: Some(part) }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TransferPosition {
    file: usize,
    offset: u64,
}

type Piece = Result<peer::SnapshotChunk, ()>;

async fn next_piece(
    copy: Arc<StateCopy>,
    mut missing: VecDeque<TransferPosition>,
    chunk_bytes: usize,
) -> Option<(Piece, VecDeque<TransferPosition>)> {
    let at = missing.pop_front()?;
    let file = copy.files().files().get(at.file)?.clone();
    copy.touch();
    let source = Arc::clone(&copy);
    let name = file.name.clone();
    let read = copy
        .blocking
        .run(move || source.files().read(&name, at.offset, chunk_bytes))
        .await
        .and_then(|read| read.map_err(io::Error::other));
    let data = match read {
        Ok(data) if !data.is_empty() || file.bytes == 0 => data,
        Ok(_) => return Some((Err(()), VecDeque::new())),
        Err(error) => {
            tracing::error!(%error, file = file.name, "reading a checkpoint failed");
            copy.request_verification();
            return Some((Err(()), VecDeque::new()));
        }
    };
    let end = at.offset + data.len() as u64;
    if end < file.bytes {
        missing.push_front(TransferPosition { offset: end, ..at });
    }
    let piece = peer::SnapshotData {
        file: u32::try_from(at.file).unwrap_or(u32::MAX),
        offset_bytes: at.offset,
        crc32c: crc32c::crc32c(&data),
        data,
    };
    Some((Ok(part(Part::Data(piece))), missing))
}

/// The metadata and files of a received snapshot that is verified, but not yet installed.
pub(crate) struct ReceivedSnapshot {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    pub(crate) files: Vec<CheckpointFile>,
    pub(crate) sink: BackgroundDrop<Box<dyn CheckpointSink>>,
}

/// Receives a snapshot's chunk stream and writes it to local storage.
pub(crate) struct Receiver {
    pub(crate) receiving: Arc<SnapshotReceiver>,
    pub(crate) engines: Arc<dyn Engines>,
    pub(crate) blocking: BlockingRunner,
}

impl Receiver {
    /// Receives the missing parts of the files that `begin` announces, and verifies them.
    ///
    /// *Errors* and *Cancellation*: the transfer must be retried, and the data received so far is
    /// kept for the retry, unless its verification has begun.
    pub(crate) async fn receive(
        &self,
        turn: &Turn<'_>,
        begin: peer::SnapshotBegin,
        mut chunks: BoxStream<'static, peer::SnapshotChunk>,
    ) -> Result<ReceivedSnapshot, PeerError> {
        let vote = convert::vote_from_message(begin.vote.as_ref())?;
        let meta = convert::snapshot_meta(&begin)?;
        self.receiving.check_last(meta.last_log_id)?;
        let index = begin.last_log_id.as_ref().map_or(0, |log_id| log_id.index);
        let (receiving, engines) = (Arc::clone(&self.receiving), Arc::clone(&self.engines));
        let files = announced_files(begin.files);
        let total_bytes: u64 = files.iter().map(|file| file.bytes).sum();
        let attempt = self.run(move || receiving.begin(files, index, &*engines)).await?;
        loop {
            let chunk = tokio::select! {
                biased;
                () = turn.superseded() => return Err(abandoned_error()),
                chunk = chunks.next() => chunk.and_then(|chunk| chunk.part),
            };
            match chunk
                .ok_or_else(|| PeerError::Rejected("the snapshot stream ended early".to_owned()))?
            {
                Part::Begin(_) => return Err(convert::malformed("a duplicate snapshot header")),
                Part::Data(piece) => {
                    let receiving = Arc::clone(&self.receiving);
                    self.run(move || receiving.write(attempt, &piece)).await?;
                }
                Part::End(end) if end.total_bytes == total_bytes => break,
                Part::End(_) => return Err(convert::malformed("a snapshot with the wrong length")),
            }
        }
        let (mut sink, files) = self.receiving.finish(attempt)?;
        let blocking = self.blocking;
        self.run(move || {
            verify_received(&mut *sink, &files, &meta)?;
            Ok(ReceivedSnapshot { vote, meta, files, sink: BackgroundDrop::new(sink, blocking) })
        })
        .await
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, PeerError> + Send + 'static,
    ) -> Result<T, PeerError> {
        let done = self.blocking.run(work).await;
        done.map_err(|error| PeerError::Rejected(error.to_string()))?
    }
}

/// Converts the files announced in a snapshot message to checkpoint file descriptions.
pub(crate) fn announced_files(files: Vec<peer::SnapshotFile>) -> Vec<CheckpointFile> {
    let file = |file: peer::SnapshotFile| CheckpointFile {
        name: file.name,
        bytes: file.size_bytes,
        crc32c: file.crc32c,
    };
    files.into_iter().map(file).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bytes_that_the_peer_lacks_are_sent() {
        let file = |bytes| CheckpointFile { name: String::new(), bytes, crc32c: 0 };
        let files = [file(10), file(0), file(5), file(7)];
        let at = |file, offset| TransferPosition { file, offset };
        let all = [at(0, 0), at(1, 0), at(2, 0), at(3, 0)];
        assert_eq!(resume_positions(&files, &[]), all);
        assert_eq!(resume_positions(&files, &[0, 0, 0, 0]), all);
        assert_eq!(resume_positions(&files, &[10, 0, 3]), [at(1, 0), at(2, 3), at(3, 0)]);
        // If the peer claims more bytes than a file has, the file counts as complete.
        assert_eq!(resume_positions(&files, &[99, 99, 99, 99]), [at(1, 0)]);
    }
}
