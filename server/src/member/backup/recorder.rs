//! Turns applied entries into the changes of the backup archives. It runs on the apply task.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use archive::ChangeBuffer;
use bytes::Bytes;
use prost::Message as _;
use proto::archive::effect::Kind;
use proto::archive::{Change, Effect, Position};
use raft::StateStep;
use raft_proto::log::Batch;
use store::{AppliedBatch, EventKind};

use crate::config::BackupSettings;

/// Feeds the buffers of a member's archives.
pub struct ChangeRecorder {
    /// One buffer for each archive. They share the encoded changes.
    pub(super) buffers: Vec<Arc<ChangeBuffer>>,
    last_time_ms: AtomicI64,
}

impl ChangeRecorder {
    pub(crate) fn new(settings: &BackupSettings) -> Self {
        let buffers =
            settings.archives.iter().map(|_| ChangeBuffer::new(settings.buffer_bytes).into());
        Self::with_buffers(buffers.collect())
    }

    /// Creates a recorder that takes its time from the clock of the first buffer.
    pub fn with_buffers(buffers: Vec<Arc<ChangeBuffer>>) -> Self {
        Self { buffers, last_time_ms: AtomicI64::new(0) }
    }

    /// Adds the step by which the state has reached a position.
    pub fn record(&self, position: Position, step: StateStep<'_>) {
        let Some(clock) = self.buffers.first().map(|it| it.clock()) else { return };
        let position = Position { time_ms: self.choose_time(step, clock.now_ms()), ..position };
        let changes = match step {
            StateStep::Replaced => return self.buffers.iter().for_each(|it| it.reset(position)),
            StateStep::Empty => Bytes::new(),
            StateStep::Batch(batch, applied) => encode_changes(position, batch, applied),
        };
        self.buffers.iter().for_each(|buffer| buffer.push(position, changes.clone()));
    }

    /// Returns the time at which an entry was proposed, which a replay of the log does not change.
    /// A proposer's wrong clock can move it neither before the previous entry nor into the future.
    fn choose_time(&self, step: StateStep<'_>, now: i64) -> i64 {
        let last = self.last_time_ms.load(Ordering::Relaxed);
        let StateStep::Batch(batch, _) = step else { return if last == 0 { now } else { last } };
        let proposed =
            batch.commands.iter().filter_map(|it| Some(it.header.as_ref()?.time_ms)).max();
        let time = proposed.filter(|time| *time > 0).map_or(now, |time| time.max(last).min(now));
        self.last_time_ms.store(time, Ordering::Relaxed);
        time
    }
}

fn encode_changes(position: Position, batch: &Batch, applied: &AppliedBatch) -> Bytes {
    let (mut revisions, mut others) =
        (applied.events.iter().peekable(), applied.other_effects.iter().peekable());
    let mut change =
        Change { index: position.index, time_ms: position.time_ms, ..Change::default() };
    let rows = applied.events.iter().flat_map(|it| it.events.iter());
    let mut encoded = Vec::with_capacity(rows.map(|event| event.kv.len() + 128).sum());
    for (at, (command, outcome)) in batch.commands.iter().zip(&applied.outcomes).enumerate() {
        let (user, author) =
            command.header.as_ref().map_or(("", ""), |it| (&it.username, &it.author));
        user.clone_into(&mut change.user);
        author.clone_into(&mut change.author);
        // A command that copies from a source has many revisions. Their leases go with the first.
        loop {
            let events = revisions.next_if(|it| it.revision <= outcome.revision);
            let keys =
                events.into_iter().flat_map(|it| it.events.iter()).map(|event| match event.kind {
                    EventKind::Put => Kind::Put(event.kv.clone()),
                    EventKind::Delete => Kind::DeletedKey(event.key.clone()),
                });
            let rest =
                std::iter::from_fn(|| others.next_if(|it| it.0 == at).map(|it| it.1.clone()));
            change.effects.clear();
            change.effects.extend(keys.chain(rest).map(|kind| Effect { kind: Some(kind) }));
            if change.effects.is_empty() {
                break;
            }
            change.revision = events.map_or(outcome.revision, |it| it.revision).0;
            change.encode_length_delimited(&mut encoded).expect("a Vec grows");
        }
    }
    encoded.into_boxed_slice().into()
}
