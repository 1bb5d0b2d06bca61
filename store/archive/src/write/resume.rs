//! Decides where a writer starts: it continues a folder whose end is in the member's own history,
//! or else begins a timeline, and records the timelines before it.

use std::time::Duration;

use proto::archive::{Position, Predecessor, TimelineHead};

use super::shared::{Session, Shared};
use crate::error::{ArchiveError, Result};
use crate::format::{FolderName, name_timeline};
use crate::keys::is_encrypted;
use crate::read::assemble::list_timelines;
use crate::read::folder::Folder;
use crate::read::timeline::Timeline;

/// How many of the newest folders are tried before the whole archive is listed.
const TRIED_FOLDERS_MAX: usize = 3;

/// The circumstances in which a session begins.
pub(super) struct Resumption<'a> {
    pub(super) shared: &'a Shared,
    /// The session of this process that has just lost its changes, if any.
    pub(super) previous: Option<&'a Session>,
    /// Whether the member only finishes its work, so that it may have no quorum anymore.
    pub(super) is_finishing: bool,
    pub(super) random: [u32; 2],
}

impl Resumption<'_> {
    /// Returns a session whose folder has no file yet, or `None` if a member that no longer writes
    /// has nothing to continue.
    pub(super) fn begin_session(&self) -> Result<Option<Session>> {
        let (Shared { buffer, source, .. }, storage) = (self.shared, self.shared.storage()?);
        let (names, cluster_id) = (Folder::list_names(storage)?, source.cluster_id()?);
        let number = names.last().map_or(0, |it| it.number).saturating_add(1);
        let open = |timeline: &str, head| {
            let folder = FolderName::new(timeline, number, self.random[0]);
            Ok(Some(Session { id: folder.clone(), folder, head, counted: self.shared.now() }))
        };
        // Order: a folder of this store that was read before is not ahead of the buffer after this.
        let catch_up = || if self.is_finishing { Ok(()) } else { source.catch_up() };
        // A store that has not passed a later gap of its timeline may have been set back.
        let is_set_back = |name: &FolderName, later: &TimelineHead| {
            let mut own = later.predecessors.iter().filter(|it| it.is_same_store);
            !self.is_finishing
                && own
                    .any(|it| it.timeline == name.timeline() && it.index_max >= buffer.end().index)
        };
        let mut later = Vec::new();
        for name in names.iter().rev().take(TRIED_FOLDERS_MAX).filter(|it| !it.is_format_1()) {
            let folder = Folder::read(storage, name)?;
            let is_usable =
                |it: &&TimelineHead| it.cluster_id == cluster_id && it.snapshot.is_some();
            let Some(head) = folder.head.as_ref().filter(is_usable) else { break };
            catch_up()?;
            later.push(head.clone());
            if !later.iter().any(|it| is_set_back(name, it)) && buffer.release(folder.end) {
                self.check_encryption(|| Ok(head.snapshot_keys != 0))?;
                return open(name.timeline(), continue_folder(&folder, head.clone()));
            }
        }
        let all = list_timelines(storage, None)?;
        catch_up()?;
        let mut own = Vec::from_iter(all.iter());
        own.retain(|it| [0, cluster_id].contains(&it.head.cluster_id));
        own.retain(|own| !all.iter().any(|it| is_set_back(&own.last_folder().name, &it.head)));
        own.sort_by_key(|it| it.end.index);
        if let Some(own) = own.into_iter().rfind(|it| buffer.release(it.end)) {
            self.check_encryption(|| self.is_encrypted(Some(own), &all))?;
            let head = TimelineHead { cluster_id, ..continue_timeline(own, &all) };
            return open(own.last_folder().name.timeline(), head);
        }
        // Catching up may have shown that another member leads.
        if self.is_finishing || !self.shared.is_writer() {
            return Ok(None);
        }
        let head = self.begin_timeline(&all, &names, cluster_id)?;
        let timeline = name_timeline(buffer.clock().now_ms(), self.random[1]);
        tracing::info!(archive = %self.shared.settings.url, timeline, "beginning a new timeline");
        open(&timeline, head)
    }

    fn begin_timeline(
        &self,
        all: &[Timeline],
        names: &[FolderName],
        cluster_id: u64,
    ) -> Result<TimelineHead> {
        let buffer = &self.shared.buffer;
        // A timeline that ends within the buffer, but with another digest, belongs to another
        // store.
        let (oldest, start) = (buffer.start(), buffer.end());
        let candidates = self.list_candidates(all, cluster_id, oldest);
        let own = candidates.iter().copied().max_by_key(|it| (it.start().is_some(), it.end.index));
        self.check_encryption(|| self.is_encrypted(own, all))?;
        let now_ms = buffer.clock().now_ms();
        let counted_ms = own.map_or(0, |it| count_uptime(it.last_folder(), &it.head));
        // A full volume stores no uptime, but must still see its files expire.
        let is_last_writer = |it: &&Session| {
            names.last().is_none_or(|last| *last == it.folder || last.number < it.folder.number)
        };
        let previous = self.previous.filter(is_last_writer);
        let uptime_ms = counted_ms.max(previous.map_or(0, |it| it.uptime_ms(self.shared.now())));
        // The earlier timeline has ended now, unless a session that stored nothing came in between.
        let name = own.map(|it| it.last_folder().name.timeline());
        let mut records = previous.iter().flat_map(|it| &it.head.predecessors);
        let record = records.find(|it| Some(&*it.timeline) == name);
        let ended_ms = record.map_or(uptime_ms, |it| it.seen_uptime_ms.max(counted_ms));
        buffer.release(start);
        Ok(TimelineHead {
            start: Some(start),
            end: Some(start),
            // This time shows a reader that the clock was behind.
            began_ms: own.map_or(now_ms, |it| it.complete_until_ms().max(now_ms)),
            first_revision: start.revision,
            cluster_id,
            origin_ms: own.map_or(now_ms, |it| it.head.origin_ms),
            predecessors: match own {
                Some(_) if candidates.iter().filter(|it| it.start().is_some()).count() > 1 => {
                    all.iter().map(|it| record_unknown_store(it, uptime_ms)).collect()
                }
                // A timeline without a snapshot has no point that a restore could prefer. It is a
                // former leader's late head, or the true past of a disk that was set back, and
                // nothing in the archive tells which.
                Some(own) if candidates.len() > 1 => {
                    self.warn_of_kept_timelines();
                    let records = list_predecessors(own, all, start, Some(ended_ms)).into_iter();
                    let kept = records.map(|it| Predecessor { is_kept: true, ..it });
                    let others = candidates.iter().filter(|it| it.name != own.name);
                    kept.chain(others.map(|it| record_unknown_store(it, uptime_ms))).collect()
                }
                Some(own) => list_predecessors(own, all, start, Some(ended_ms)),
                // Without records, every other timeline counts as running beside this one.
                None if may_be_passed(all, cluster_id, start) => {
                    self.warn_of_kept_timelines();
                    Vec::new()
                }
                None => all.iter().map(|it| record_other_store(it, uptime_ms)).collect(),
            },
            uptime_ms,
            began_uptime_ms: uptime_ms,
            rehearsed_uptime_ms: uptime_ms,
            ..TimelineHead::default()
        })
    }

    fn warn_of_kept_timelines(&self) {
        let archive = &self.shared.settings.url;
        tracing::warn!(%archive, "the earlier timelines stay until you delete them");
    }

    /// Returns the timelines that this store can have written last, before a gap up to `oldest`.
    /// There are several if timelines ran side by side, and this process has written none of them.
    fn list_candidates<'a>(
        &self,
        all: &'a [Timeline],
        cluster_id: u64,
        oldest: Position,
    ) -> Vec<&'a Timeline> {
        let earlier = || all.iter().filter(|it| it.leads_to(cluster_id, oldest));
        let is_followed = |it: &Timeline, later: &Timeline| {
            it.precedes(later)
                || later.lost_parent.as_ref().is_some_and(|(_, end)| *end == it.end)
                || later.list_records_of(it).any(|seen| seen.index_max == 0)
        };
        let newest = earlier().filter(|it| !earlier().any(|later| is_followed(it, later)));
        let is_previous = |Folder { name, .. }: &Folder| {
            self.previous.is_some_and(|it| *name == it.folder || name.path == it.head.parent)
        };
        let previous = newest.clone().find(|it| it.list_folders().any(is_previous));
        previous.map_or_else(|| newest.collect(), |own| vec![own])
    }

    /// Keeps a member without a public key from following an encrypted timeline with plain files.
    fn check_encryption(&self, is_encrypted: impl FnOnce() -> Result<bool>) -> Result<()> {
        let settings = &self.shared.settings;
        if !settings.is_local && settings.public_keys.is_empty() && is_encrypted()? {
            let text =
                "the archive is encrypted: give --backup-public-key, or another --backup-url";
            return Err(ArchiveError::Invalid(text.to_owned()));
        }
        Ok(())
    }

    /// Returns whether the newest snapshot of the store, or else of the archive, is encrypted.
    fn is_encrypted(&self, own: Option<&Timeline>, all: &[Timeline]) -> Result<bool> {
        let Some(timeline) = all.iter().chain(own).rfind(|it| it.start().is_some()) else {
            return Ok(false);
        };
        let listed = timeline.snapshots.iter().rfind(|it| it.bytes > Some(0));
        match listed.filter(|_| timeline.head.snapshot.is_none()) {
            Some(file) => Ok(is_encrypted(&self.shared.storage()?.get_start(&file.path, 1)?)),
            None => Ok(timeline.head.snapshot_keys != 0),
        }
    }
}

/// Returns whether a store at `position` may have written a kept timeline, which a copy has passed.
fn may_be_passed(all: &[Timeline], cluster_id: u64, position: Position) -> bool {
    let next = Position { index: position.index + 1, ..position };
    all.iter().filter(|it| it.leads_to(cluster_id, next)).any(|own| {
        let mut records = all.iter().flat_map(|it| it.list_records_of(own));
        records.any(|it| it.is_kept && it.index_max >= position.index)
    })
}

/// Returns the first head of a folder that continues another at its end.
fn continue_folder(parent: &Folder, head: TimelineHead) -> TimelineHead {
    let uptime_ms = count_uptime(parent, &head);
    // The head may have confirmed an earlier end.
    let head = TimelineHead { end: Some(parent.end), confirmed_ms: 0, uptime_ms, ..head };
    start_after(&parent.name, head)
}

/// Turns the last head of a folder into the first head of the next.
pub(super) fn start_after(parent: &FolderName, head: TimelineHead) -> TimelineHead {
    let (start, parent, began_uptime_ms) = (head.end, parent.path.clone(), head.uptime_ms);
    TimelineHead { start, parent, began_uptime_ms, merged_index: 0, ..head }
}

/// Continues a timeline whose head can be lost, or have format 1.
fn continue_timeline(own: &Timeline, all: &[Timeline]) -> TimelineHead {
    let newest = own.snapshots.last();
    let head = TimelineHead {
        snapshot: newest.map(|it| it.position),
        snapshot_path: newest.map(|it| it.path.clone()).unwrap_or_default(),
        predecessors: list_predecessors(own, all, own.end, None),
        ..own.head.clone()
    };
    continue_folder(own.last_folder(), head)
}

/// Returns the highest uptime that a folder shows. Its head can be older than its snapshots.
fn count_uptime(folder: &Folder, head: &TimelineHead) -> u64 {
    folder.snapshots.iter().filter_map(|it| it.uptime_ms).fold(head.uptime_ms, u64::max)
}

/// Returns the predecessors of a writer that follows `own` at `start`, with or without a gap.
fn list_predecessors(
    own: &Timeline,
    all: &[Timeline],
    start: Position,
    gap_uptime_ms: Option<u64>,
) -> Vec<Predecessor> {
    let uptime_ms = gap_uptime_ms.unwrap_or_else(|| count_uptime(own.last_folder(), &own.head));
    // A former leader can still upload entries from before the start.
    let extend =
        |seen: Predecessor| Predecessor { is_same_store: true, index_max: start.index, ..seen };
    let mut records = Vec::new();
    for other in all {
        let seen = record_other_store(other, uptime_ms);
        match own.find_predecessor(other) {
            Some(known) if known.is_same_store => records.push(extend(known.clone())),
            _ if other.name == own.name => {
                records.extend(gap_uptime_ms.map(|_| extend(Predecessor { uptime_ms, ..seen })));
            }
            None if other.precedes(own) && other.leads_to(own.head.cluster_id, start) => {
                records.push(extend(seen));
            }
            None if other.precedes(own) => records.push(seen),
            _ => records.extend(own.list_records_of(other).cloned()),
        }
    }
    // The branches of a timeline share its name, so each of them has copied its records.
    let is_first = |(at, record): &(usize, &Predecessor)| !records[..*at].contains(record);
    records.iter().enumerate().filter(is_first).map(|(_, record)| record.clone()).collect()
}

fn record_other_store(other: &Timeline, seen_uptime_ms: u64) -> Predecessor {
    Predecessor {
        timeline: other.last_folder().name.timeline().to_owned(),
        is_same_store: false,
        index_max: other.end.index,
        uptime_ms: other.head.uptime_ms,
        seen_uptime_ms,
        is_kept: false,
    }
}

/// Records a timeline that may be this store's or a copy's. Every timeline has passed the index 0,
/// so it counts as having run beside the writer's, and is not pruned.
fn record_unknown_store(other: &Timeline, seen_uptime_ms: u64) -> Predecessor {
    Predecessor { is_same_store: true, index_max: 0, ..record_other_store(other, seen_uptime_ms) }
}

/// How long the former servers of an `engram cluster` may write after a restore. They look for the
/// restored server every five seconds.
pub(super) const HANDOVER: Duration = Duration::from_secs(15);

/// Records the timelines of the same `engram cluster` again, after its former servers have stopped.
/// A timeline whose uptime has grown by more than `overlap_max` keeps its record.
pub(super) fn record_handover(
    head: &mut TimelineHead,
    all: &[Timeline],
    uptime_ms: u64,
    overlap_max: Duration,
) {
    let related = all.iter().filter(|it| it.head.owner == head.owner);
    for seen in related.map(|it| record_other_store(it, uptime_ms)) {
        let mut others = head.predecessors.iter_mut().filter(|it| !it.is_same_store);
        if let Some(known) = others.find(|it| it.timeline == seen.timeline)
            && Duration::from_millis(seen.uptime_ms.saturating_sub(known.uptime_ms)) <= overlap_max
        {
            let (index_max, is_kept) = (known.index_max.max(seen.index_max), known.is_kept);
            *known = Predecessor { index_max, is_kept, ..seen };
        }
    }
}
