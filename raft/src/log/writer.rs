//! Writes groups of records to segment files, with one write and one sync for all queued records.
//!
//! Invariants: each segment starts by repeating the vote and the committed and purged positions, so
//! every suffix of the segments is self-contained; groups are written in order; a failed sync is
//! never retried; a segment is released only after the purge record that freed it is synced. After
//! a crash, data not known to be synced is rewritten, and a torn tail is erased, before anything is
//! appended. The writer decides only from the records that it has written, because the log's
//! in-memory state includes queued records, which a crash loses.
//!
//! Must not know: which callers wait for a write, or which thread or task drives the writer.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use bytes::Bytes;

use super::entry::LogEntry;
use super::files::{LogFile, LogFiles, ZEROS};
use super::format::{
    ALIGNMENT_BYTES, GroupBuilder, LogEnd, LogOwner, NO_SALT, POSITION_BYTES, RECORD_HEADER_BYTES,
    RecordKind, SegmentHeader, position_bytes, segment_name,
};
use super::newest_segment::NewestSegment;
use super::recover::RecoveredLog;
use super::state::{LogPosition, RecordLocation};

/// A record that waits to be written.
#[derive(Debug)]
pub(crate) enum PendingRecord<E> {
    Entry(E),
    Vote(Bytes),
    Committed(LogPosition),
    /// Truncates the log. The value is the last retained index plus one.
    Truncate(u64),
    Purge(LogPosition),
}

impl<E> PendingRecord<E> {
    /// Returns whether the record must be durable. The committed position is only a hint and needs
    /// no sync.
    pub(crate) fn needs_sync(&self) -> bool {
        !matches!(self, Self::Committed(_))
    }
}

impl<E: LogEntry> PendingRecord<E> {
    /// Returns the length of the record's payload: exact for an entry, an upper bound for other
    /// records.
    fn payload_bytes(&self) -> usize {
        match self {
            Self::Entry(entry) => POSITION_BYTES + entry.encoded_len(),
            _ => MARK_BYTES_MAX,
        }
    }

    /// Returns the number of bytes that the record's entry occupies in memory until it is synced.
    pub(crate) fn entry_bytes(&self) -> usize {
        match self {
            Self::Entry(entry) => entry.bytes(),
            _ => 0,
        }
    }
}

/// The on-disk locations of the entries of one write.
pub(crate) type EntryLocations = Vec<(LogPosition, RecordLocation)>;

/// The segment being written.
#[derive(Debug)]
struct Active {
    number: u64,
    file: Box<dyn LogFile>,
    offset: u64,
    length_bytes: u64,
}

/// The vote and positions that are repeated at the start of the next segment.
#[derive(Debug, Default)]
struct Head {
    vote: Option<Bytes>,
    committed: Option<LogPosition>,
    purged: Option<LogPosition>,
}

/// The only writer of a log directory.
#[derive(Debug)]
pub(crate) struct LogWriter {
    files: Arc<dyn LogFiles>,
    owner: LogOwner,
    segment_bytes: u64,
    active: Active,
    /// The file that names the newest segment, and the number that was last written to it.
    newest_file: Box<dyn LogFile>,
    newest_number: u64,
    head: Head,
    sequence: u64,
    chain: u32,
    salt: u32,
    synced_sequence: u64,
    /// The highest synced sequence recorded in a written group.
    recorded_sequence: u64,
    /// Segments before the active one, oldest first.
    older: VecDeque<u64>,
    /// The index of the last entry that was written to each segment that has entries.
    last_indexes: BTreeMap<u64, u64>,
    /// The names of spare files that can be reused as segments.
    spares: Vec<String>,
    next_spare: u64,
    /// The background thread that preallocates a spare segment, because that can outlast an
    /// election timeout.
    preallocation: Option<JoinHandle<io::Result<String>>>,
}

/// The maximum number of spare segments to keep. It matches the number that a purge frees under
/// load, because recreating a segment means writing the whole file.
const SPARES_MAX: usize = 4;

const SPARE_PREFIX: &str = "spare-";

/// The maximum payload size of any record other than an entry, including a vote.
const MARK_BYTES_MAX: usize = 64;

impl LogWriter {
    /// Opens the log for writing at the end found by [`super::recover::recover`], or creates the
    /// first segment of a new log. A log that has no salt yet gets `new_salt`.
    ///
    /// *Durability*: all recovered data is durable on return, whatever happened to the previous
    /// process. After a failed sync, the operating system may mark pages as clean that never
    /// reached the disk, so data that no later group confirms as synced is rewritten. A torn tail
    /// is erased, and files beyond the end are removed.
    pub(crate) fn open<E: LogEntry>(
        files: Arc<dyn LogFiles>,
        owner: LogOwner,
        segment_bytes: u64,
        new_salt: u32,
        recovered: &RecoveredLog<E>,
    ) -> io::Result<Self> {
        let mut spares = keep_one_spare(&*files, segment_bytes, recovered.end.is_some())?;
        for number in &recovered.beyond {
            files.remove(&segment_name(*number))?;
        }
        let state = &recovered.state;
        let head =
            Head { vote: state.vote.clone(), committed: state.committed, purged: state.purged };
        let (active, end) = match recovered.end {
            Some(end) => (Active::reopen(&*files, end, recovered)?, end),
            None => {
                let end = LogEnd { segment: 1, offset: 0, sequence: 1, chain: 0, salt: new_salt };
                (Active::begin(&*files, &mut spares, end, owner, segment_bytes)?, end)
            }
        };
        let newest_file = NewestSegment::open(&*files)?;
        files.sync_directory()?;
        let mut older: VecDeque<u64> = recovered.segments.iter().copied().collect();
        older.retain(|number| *number != active.number);
        let mut writer = Self {
            files,
            owner,
            segment_bytes,
            active,
            newest_file,
            newest_number: 0,
            head,
            sequence: end.sequence,
            chain: end.chain,
            salt: if end.salt == NO_SALT { new_salt } else { end.salt },
            synced_sequence: 0,
            recorded_sequence: 0,
            older,
            last_indexes: state.last_indexes(),
            spares,
            next_spare: 1,
            preallocation: None,
        };
        // A crash may have left a segment without its leading copy of the vote and positions. Write
        // the copy, or those values would be lost when older segments are removed.
        if recovered.end.is_some() && writer.active.offset == ALIGNMENT_BYTES as u64 {
            writer.put_head()?;
        } else if end.salt == NO_SALT {
            // Order: the salt is durable before any value is written, so that recovery can use it.
            writer.put_empty_group()?;
        }
        writer.sync()?;
        Ok(writer)
    }

    /// Writes all records in order and returns the locations of the entries. The records are
    /// durable after [`Self::sync`].
    pub(crate) fn write<E: LogEntry>(
        &mut self,
        records: &[PendingRecord<E>],
    ) -> io::Result<EntryLocations> {
        let mut locations = Vec::with_capacity(records.len());
        let record_sizes =
            records.iter().map(|record| RECORD_HEADER_BYTES + record.payload_bytes());
        let mut group = GroupBuilder::with_capacity(record_sizes.sum());
        for record in records {
            let payload_bytes = record.payload_bytes();
            if self.active.offset + group.stride_with(payload_bytes) > self.active.length_bytes {
                self.close_group(std::mem::replace(&mut group, GroupBuilder::new()))?;
                self.roll(payload_bytes)?;
            }
            match record {
                PendingRecord::Entry(entry) => locations.push(self.push_entry(&mut group, entry)),
                mark => self.push_mark(&mut group, mark),
            }
        }
        self.close_group(group)?;
        Ok(locations)
    }

    /// Makes everything written so far durable.
    ///
    /// *Errors*: a failure is fatal, and the caller must not retry.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        self.active.file.sync()?;
        let Active { number, length_bytes, .. } = self.active;
        if std::mem::replace(&mut self.newest_number, number) != number {
            NewestSegment { number, length_bytes }.write(&*self.newest_file)?;
        }
        self.synced_sequence = self.sequence - 1;
        Ok(())
    }

    /// Returns whether the last sync still has to be recorded in a group.
    pub(crate) fn needs_sync_mark(&self) -> bool {
        self.recorded_sequence < self.synced_sequence
    }

    /// Writes an empty group that records the last sync; not synced itself.
    pub(crate) fn mark(&mut self) -> io::Result<()> {
        if !self.needs_sync_mark() {
            return Ok(());
        }
        self.put_empty_group()
    }

    fn put_empty_group(&mut self) -> io::Result<()> {
        let group = GroupBuilder::new();
        if self.active.offset + group.stride_with(0) > self.active.length_bytes {
            return self.roll(0);
        }
        self.put_group(group)
    }

    /// Recycles or removes the leading segments whose entries are all purged, and returns the
    /// number of the first segment that remains. All written groups must be synced.
    pub(crate) fn recycle(&mut self) -> io::Result<u64> {
        assert_eq!(self.synced_sequence + 1, self.sequence, "the purge is not synced");
        while let Some(number) = self.older.front().copied().filter(|it| self.is_purged(*it)) {
            let name = segment_name(number);
            let is_standard_size = self.files.open(&name)?.length_bytes()? == self.segment_bytes;
            if is_standard_size && self.spares.len() < SPARES_MAX {
                let spare = self.spare_name();
                self.files.rename(&name, &spare)?;
                self.spares.push(spare);
            } else {
                self.files.remove(&name)?;
            }
            // Order: sync before the next segment goes, or a crash could leave a gap between
            // segments.
            self.files.sync_directory()?;
            self.older.pop_front();
            self.last_indexes.remove(&number);
        }
        Ok(self.older.front().copied().unwrap_or(self.active.number))
    }

    /// Returns whether the written purges cover all entries of a segment.
    fn is_purged(&self, segment: u64) -> bool {
        let last = self.last_indexes.get(&segment);
        self.head.purged.is_some_and(|purged| last.is_none_or(|last| *last <= purged.index))
    }

    /// Preallocates a spare segment on the calling thread, if there is none.
    pub(crate) fn prepare_spare(&mut self) -> io::Result<()> {
        if self.spares.is_empty() && self.preallocation.is_none() {
            let spare = self.spare_name();
            create_spare(&*self.files, &spare, self.segment_bytes)?;
            self.spares.push(spare);
        }
        Ok(())
    }

    /// Preallocates a spare segment on a background thread if there is none, and collects the
    /// result of a finished preallocation.
    pub(crate) fn prepare_spare_in_background(&mut self) -> io::Result<()> {
        if self.preallocation.as_ref().is_some_and(JoinHandle::is_finished) {
            self.join_preallocation()?;
        }
        if self.spares.is_empty() && self.preallocation.is_none() {
            let (files, spare, length) =
                (Arc::clone(&self.files), self.spare_name(), self.segment_bytes);
            let work = move || create_spare(&*files, &spare, length).map(|()| spare);
            let thread = std::thread::Builder::new().name("engram-log-spare".to_owned());
            self.preallocation = Some(thread.spawn(work)?);
        }
        Ok(())
    }

    /// Removes the spare segments that give the log more than two files.
    pub(crate) fn remove_extra_spares(&mut self) -> io::Result<()> {
        if self.preallocation.as_ref().is_some_and(JoinHandle::is_finished) {
            self.join_preallocation()?;
        }
        let kept = usize::from(self.older.is_empty()).min(self.spares.len());
        self.spares.drain(kept..).try_for_each(|spare| self.files.remove(&spare))
    }

    /// Waits for a running background preallocation, if any, and adds its file to the spares.
    pub(crate) fn join_preallocation(&mut self) -> io::Result<()> {
        let Some(preallocation) = self.preallocation.take() else { return Ok(()) };
        let made =
            preallocation.join().map_err(|_| io::Error::other("segment preallocation panicked"))?;
        self.spares.push(made?);
        Ok(())
    }

    fn spare_name(&mut self) -> String {
        let name = format!("{SPARE_PREFIX}{}", self.next_spare);
        self.next_spare += 1;
        name
    }

    fn push_entry<E: LogEntry>(
        &mut self,
        group: &mut GroupBuilder,
        entry: &E,
    ) -> (LogPosition, RecordLocation) {
        let position = LogPosition { term: entry.term(), index: entry.index() };
        let (at, payload_bytes) = group.push_with(RecordKind::Entry, |payload| {
            payload.extend_from_slice(&position_bytes(position.term, position.index));
            entry.encode(payload);
        });
        self.last_indexes.insert(self.active.number, position.index);
        let offset = self.active.offset + at;
        (position, RecordLocation { segment: self.active.number, offset, payload_bytes })
    }

    fn push_mark<E>(&mut self, group: &mut GroupBuilder, record: &PendingRecord<E>) {
        match record {
            PendingRecord::Entry(_) => {}
            PendingRecord::Vote(vote) => {
                self.head.vote = Some(vote.clone());
                group.push(RecordKind::Vote, vote);
            }
            PendingRecord::Committed(at) => {
                self.head.committed = Some(*at);
                group.push(RecordKind::Committed, &position_bytes(at.term, at.index));
            }
            PendingRecord::Truncate(keep) => {
                group.push(RecordKind::Truncate, &keep.to_le_bytes());
            }
            PendingRecord::Purge(upto) => {
                if self.head.purged.is_none_or(|purged| purged.index < upto.index) {
                    self.head.purged = Some(*upto);
                }
                group.push(RecordKind::Purge, &position_bytes(upto.term, upto.index));
            }
        }
    }

    fn close_group(&mut self, group: GroupBuilder) -> io::Result<()> {
        if group.is_empty() { Ok(()) } else { self.put_group(group) }
    }

    fn put_group(&mut self, group: GroupBuilder) -> io::Result<()> {
        let Self { sequence, synced_sequence, chain, salt, .. } = *self;
        let (bytes, crc) = group.finish(self.active.number, sequence, synced_sequence, chain, salt);
        self.active.file.write_at(&bytes, self.active.offset)?;
        self.active.offset += bytes.len() as u64;
        self.sequence += 1;
        self.chain = crc;
        self.recorded_sequence = self.synced_sequence;
        Ok(())
    }

    /// Syncs the active segment and starts a new segment that is large enough for a payload of
    /// `payload_bytes`.
    fn roll(&mut self, payload_bytes: usize) -> io::Result<()> {
        self.sync()?;
        let head_bytes = 8 * ALIGNMENT_BYTES + self.head.vote.as_ref().map_or(0, Bytes::len);
        let needed = (payload_bytes + RECORD_HEADER_BYTES + head_bytes)
            .next_multiple_of(ALIGNMENT_BYTES) as u64;
        let end = LogEnd {
            segment: self.active.number + 1,
            offset: 0,
            sequence: self.sequence,
            chain: self.chain,
            salt: self.salt,
        };
        let length = self.segment_bytes.max(needed);
        if self.spares.is_empty() {
            self.join_preallocation()?;
        }
        let spares = &mut self.spares;
        let next = Active::begin(&*self.files, spares, end, self.owner, length)?;
        self.files.sync_directory()?;
        assert_eq!(
            self.synced_sequence + 1,
            self.sequence,
            "segment {} is closed with unsynced groups",
            self.active.number
        );
        self.older.push_back(self.active.number);
        self.active = next;
        self.put_head()
    }

    /// Writes the vote and the committed and purged positions at the start of the active segment,
    /// so that older segments can be removed.
    fn put_head(&mut self) -> io::Result<()> {
        let mut group = GroupBuilder::new();
        let head = std::mem::take(&mut self.head);
        let vote = head.vote.map(PendingRecord::<Nothing>::Vote);
        let purged = head.purged.map(PendingRecord::Purge);
        let committed = head.committed.map(PendingRecord::Committed);
        for mark in [vote, purged, committed].into_iter().flatten() {
            self.push_mark(&mut group, &mark);
        }
        // Write the group even if it is empty, because a segment's first group records the previous
        // sync.
        self.put_group(group)
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        // Wait for the preallocation thread, so that the directory is not released while the thread
        // still writes to it.
        drop(self.join_preallocation());
    }
}

/// A placeholder entry type for records that carry no entry.
enum Nothing {}

/// Preallocates a spare segment. Another program can fill the disk meanwhile, which must not stop
/// the member. The spare then stays short, and [`Active::begin`] creates it again from the reserve.
fn create_spare(files: &dyn LogFiles, name: &str, length_bytes: u64) -> io::Result<()> {
    let Err(error) = files.create(name, length_bytes) else { return Ok(()) };
    // A file of full length would be used as it is, although its sync has failed.
    let is_short =
        || files.open(name).and_then(|it| it.length_bytes()).is_ok_and(|it| it < length_bytes);
    if error.kind() == io::ErrorKind::StorageFull && is_short() { Ok(()) } else { Err(error) }
}

/// Removes the spare segments of the previous process, except for one, which a full disk could not
/// replace. Returns its new name, `spare-0`. A new log keeps no spare of another log.
fn keep_one_spare(
    files: &dyn LogFiles,
    segment_bytes: u64,
    log_exists: bool,
) -> io::Result<Vec<String>> {
    let mut kept = None;
    for name in files.list()?.into_iter().filter(|name| name.starts_with(SPARE_PREFIX)) {
        // A crash can have interrupted the preallocation.
        if log_exists && kept.is_none() && files.open(&name)?.length_bytes()? == segment_bytes {
            kept = Some(name);
        } else {
            files.remove(&name)?;
        }
    }
    let Some(kept) = kept else { return Ok(Vec::new()) };
    files.open(&kept)?.sync()?;
    let name = format!("{SPARE_PREFIX}0");
    if kept != name {
        files.rename(&kept, &name)?;
    }
    Ok(vec![name])
}

impl Active {
    /// Reopens the last segment. Rewrites the data that is not known to be synced and erases a torn
    /// tail.
    fn reopen<E>(
        files: &dyn LogFiles,
        end: LogEnd,
        recovered: &RecoveredLog<E>,
    ) -> io::Result<Self> {
        let file = files.open(&segment_name(end.segment))?;
        let length_bytes = file.length_bytes()?;
        let unproven = end.offset.saturating_sub(recovered.unproven_from);
        let mut bytes = vec![0; usize::try_from(unproven).map_err(io::Error::other)?];
        file.read_at(&mut bytes, recovered.unproven_from)?;
        file.write_at(&bytes, recovered.unproven_from)?;
        let mut erased = if recovered.torn.is_some() { end.offset } else { length_bytes };
        while erased < length_bytes {
            let part = (length_bytes - erased).min(ZEROS.len() as u64);
            file.write_at(&ZEROS[..usize::try_from(part).map_err(io::Error::other)?], erased)?;
            erased += part;
        }
        Ok(Self { number: end.segment, file, offset: end.offset, length_bytes })
    }

    /// Starts a segment, reusing a spare file if it is long enough and creating a new file
    /// otherwise.
    fn begin(
        files: &dyn LogFiles,
        spares: &mut Vec<String>,
        end: LogEnd,
        owner: LogOwner,
        length_bytes: u64,
    ) -> io::Result<Self> {
        let name = segment_name(end.segment);
        let mut file = None;
        if let Some(spare) = spares.pop() {
            files.rename(&spare, &name)?;
            let reused = files.open(&name)?;
            file = (reused.length_bytes()? >= length_bytes).then_some(reused);
        }
        let file = match file {
            Some(file) => file,
            None => files.create(&name, length_bytes)?,
        };
        let header = SegmentHeader {
            owner,
            number: end.segment,
            first_sequence: end.sequence,
            chain: end.chain,
            salt: end.salt,
        };
        file.write_at(&header.encode(), 0)?;
        let length_bytes = file.length_bytes()?;
        Ok(Self { number: end.segment, file, offset: ALIGNMENT_BYTES as u64, length_bytes })
    }
}
