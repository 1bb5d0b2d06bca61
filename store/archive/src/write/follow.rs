//! Lets a follower drop the entries that the leader has archived, and notice if it archives none.
//!
//! A follower sends no request while its buffer is empty, and lists the archive only after the
//! leader's folder has changed.

use std::time::Duration;

use proto::archive::TimelineHead;

use super::shared::Shared;
use crate::error::{ArchiveError, Result, ignore_damage};
use crate::format::FolderName;
use crate::read::folder::Folder;

/// How often in a row a follower may find the heads unchanged.
const STALE_READS_MAX: u32 = 2;
/// How many of the newest folders of each format are searched for that of the leader.
const SEARCHED_FOLDERS_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Follower {
    /// The folder that last had a position of this member.
    folder: Option<FolderName>,
    heads: Vec<TimelineHead>,
    read: Option<Duration>,
    stale_reads: u32,
    has_other_keys: bool,
}

impl Follower {
    pub(super) fn step(&mut self, shared: &Shared) -> Result<()> {
        let (now, interval, (age, bytes)) =
            (shared.now(), shared.head_interval(), shared.buffer.backlog());
        // A younger entry need not be in the leader's head yet.
        let is_overdue = bytes > 0 && age > interval + shared.settings.upload_interval;
        let is_needed = is_overdue || self.folder.is_none() || self.has_other_keys;
        if self.read.is_none_or(|at| is_needed && now.saturating_sub(at) >= interval) {
            self.read_heads(shared)?;
            self.read = Some(now);
        }
        if self.stale_reads > STALE_READS_MAX {
            let text = "the leader's uploads do not arrive here: check its log, and that \
                --backup-url names the same bucket or shared folder on all members";
            return Err(ArchiveError::Unavailable(text.to_owned()));
        }
        if self.has_other_keys {
            let text = "the leader has another --backup-public-key than this member";
            return Err(ArchiveError::Invalid(text.to_owned()));
        }
        Ok(())
    }

    fn read_heads(&mut self, shared: &Shared) -> Result<()> {
        let (storage, mut heads) = (shared.storage()?, Vec::new());
        self.has_other_keys = false;
        let known = self.folder.clone();
        if !known.as_ref().map_or(Ok(false), |name| self.read_head(shared, name, &mut heads))? {
            let (old, new): (Vec<_>, _) =
                Folder::list_names(storage)?.into_iter().rev().partition(FolderName::is_format_1);
            let newest =
                [new, old].into_iter().flat_map(|it| it.into_iter().take(SEARCHED_FOLDERS_MAX));
            for name in newest.filter(|it| Some(it) != known.as_ref()) {
                if self.read_head(shared, &name, &mut heads)? {
                    break;
                }
            }
        }
        let stale_reads = self.stale_reads + 1;
        // No member writes while there is no leader.
        let is_stale = heads == self.heads
            && (stale_reads <= STALE_READS_MAX || shared.source.catch_up().is_ok());
        (self.heads, self.stale_reads) = (heads, if is_stale { stale_reads } else { 0 });
        Ok(())
    }

    /// Adds a folder's head to `heads`. Returns whether the head has let the buffer advance, or
    /// has all its entries.
    fn read_head(
        &mut self,
        shared: &Shared,
        name: &FolderName,
        heads: &mut Vec<TimelineHead>,
    ) -> Result<bool> {
        let head = ignore_damage(Folder::read_head(shared.storage()?, name))?.unwrap_or_default();
        let (buffer, start) = (&shared.buffer, shared.buffer.start());
        let own_end = head.end.filter(|end| buffer.release(*end));
        if own_end.is_some() {
            let own_keys = shared.settings.public_keys.checksum();
            self.has_other_keys = head.snapshot.is_some() && head.snapshot_keys != own_keys;
            self.folder = Some(name.clone());
        }
        heads.push(head);
        Ok(own_end.is_some_and(|end| end.index > start.index || end.index == buffer.end().index))
    }
}
