//! Collects the versions of some keys over a period, which can span several timelines.
//!
//! Invariant: values stay in a temporary file, so memory grows only with the number of versions.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bbolt::Database;
use bbolt::etcd::HistoryChange;
use bytes::Bytes;
use prost::Message as _;
use proto::archive::effect::Kind;
use proto::archive::{Change, Position};
use proto::mvccpb::KeyValue;

use super::Archive;
use super::assemble::list_timelines;
use super::chain::ChangeReader;
use super::scratch::ScratchFile;
use super::state::check_reached;
use super::target::Target;
use super::timeline::Timeline;
use crate::error::{ArchiveError, Result};
use crate::time::{format_time, now_ms};

const VERSIONS_MAX: usize = 2_000_000;
/// How long a query waits for the archive to get the latest writes.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);

/// The keys and the period of a journal.
pub struct JournalQuery<'a> {
    /// The start of the period. Without it, the journal has only the state at `until`.
    pub since_ms: Option<i64>,
    /// The end of the period.
    pub until: Target,
    /// The timeline of `until`, if several have it.
    pub timeline: Option<&'a str>,
    /// The live store's revision, for which the query waits briefly, or 0.
    pub live_revision: i64,
    /// Selects the keys.
    pub wants: &'a dyn Fn(&[u8]) -> bool,
    /// The time after which the query gives up.
    pub timeout: Duration,
}

/// A value of a key, or its deletion.
#[derive(Clone, Debug, Default)]
pub struct KeyVersion {
    /// The revision of the change.
    pub revision: i64,
    /// The revision that created the key, or 0 for a deletion.
    pub create_revision: i64,
    /// The time of the change, or of the first snapshot that has its result.
    pub time_ms: i64,
    /// The author of the change. It is empty if that is unknown.
    pub author: Arc<str>,
    /// Whether the key had this value when the period began.
    pub is_initial: bool,
    /// The offset and the length of the value.
    value: Option<(u64, usize)>,
}

impl KeyVersion {
    /// Returns whether the key was deleted.
    pub fn is_deletion(&self) -> bool {
        self.value.is_none()
    }
}

/// The versions of keys over a period.
#[derive(Debug)]
pub struct Journal {
    /// The versions of each key, from old to new. No list is empty.
    pub keys: BTreeMap<Vec<u8>, Vec<KeyVersion>>,
    /// The position at the end of the period.
    pub end: Position,
    /// The time at which the archive begins, if that is within the period.
    pub late_start_ms: Option<i64>,
    /// The parts of the period that the archive lacks.
    pub notes: Vec<String>,
    values: File,
}

impl Journal {
    /// Reads the current values of a snapshot file, or of the database in etcd's data directory.
    pub fn from_snapshot(file: File, scratch: &Path) -> Result<Self> {
        if bbolt::has_trailer(file.metadata()?.len()) {
            bbolt::check_trailer(&file)?;
        }
        let mut builder = JournalBuilder::new(scratch, &|_| true, Duration::MAX)?;
        builder.add_snapshot(file, Position::default())?;
        let revision = builder.keys.values().flatten().map(|it| it.revision).max().unwrap_or(1);
        builder.finish(Position { revision, ..Position::default() }, Vec::new())
    }

    /// Returns a version's value, which is empty for a deletion.
    pub fn value(&self, version: &KeyVersion) -> Result<Bytes> {
        let (offset, length) = version.value.unwrap_or_default();
        let mut value = vec![0; length];
        self.values.read_exact_at(&mut value, offset)?;
        Ok(value.into())
    }
}

impl Archive {
    /// Builds a journal. It reads one snapshot of each timeline, and all changes after it.
    pub fn journal(&self, query: &JournalQuery<'_>) -> Result<Journal> {
        let mut builder = JournalBuilder::new(&self.scratch, query.wants, query.timeout)?;
        let all = self.wait_for_latest(query)?;
        let last = Timeline::choose(&all, query.timeline, query.until)?;
        let (mut notes, mut end) = (Vec::new(), Position::default());
        let ancestry = list_ancestry(&all, last, query.since_ms);
        let first_ms = ancestry[0].start().map(|start| start.time_ms);
        let late_start_ms = first_ms.filter(|it| query.since_ms.is_some_and(|since| since < *it));
        for timeline in ancestry {
            let until = if timeline.name == last.name { query.until } else { Target::Latest };
            let resolved = self.resolve(timeline, until, &mut notes)?;
            let first = timeline.start().unwrap_or_default();
            let base = query.since_ms.map_or(resolved.target, |since| {
                let before = timeline.find_snapshot_before(since);
                let base = before.filter(|it| resolved.target.includes(*it)).unwrap_or(first);
                Target::Exact(base.index, base.revision)
            });
            let (start, snapshot) = self.fetch_base(timeline, base, &drop, &mut notes)?;
            if !builder.is_initial {
                let (from, to) = (format_time(end.time_ms), format_time(first.time_ms));
                notes.push(format!(
                    "the store was restored or not archived between {from} and {to}, so that \
                     period shows as one change without an author"
                ));
            }
            builder.add_snapshot(snapshot, start)?;
            let mut reader = ChangeReader::new(self, timeline, start, &drop);
            reader.read_until(resolved.target, &mut |change| {
                builder.is_initial &= query.since_ms.is_none_or(|since| change.time_ms <= since);
                builder.add_change(change)
            })?;
            resolved.confirm(reader.position)?;
            (end, builder.is_initial) = (reader.position, false);
        }
        let until = match query.until {
            Target::Latest if query.live_revision > 0 => Target::Time(now_ms()),
            until => until,
        };
        let is_current = (1..=end.revision).contains(&query.live_revision);
        notes.extend(check_reached(last, until, end)?.filter(|_| !is_current));
        Ok(Journal { late_start_ms, ..builder.finish(end, notes)? })
    }

    /// Lists the timelines. If the live revision shows which of them the live store writes, those
    /// of stores that ran beside it are left out.
    fn wait_for_latest(&self, query: &JournalQuery<'_>) -> Result<Vec<Timeline>> {
        if query.since_ms.is_some_and(|time_ms| {
            !query.until.includes(Position { time_ms, ..Position::default() })
        }) {
            return Err(ArchiveError::Invalid("the period ends before it starts".to_owned()));
        }
        let is_live = |it: &&Timeline| {
            it.start().is_some()
                && (it.head.first_revision..=it.end.revision).contains(&query.live_revision)
        };
        let began = Instant::now();
        loop {
            let all = list_timelines(&self.storage, None)?;
            let is_newest =
                |it: &&Timeline| !all.iter().filter(is_live).any(|other| it.precedes(other));
            let live = Vec::from_iter(all.iter().filter(is_live).filter(is_newest));
            if let [live] = live[..] {
                let is_related = |it: &&Timeline| it.name == live.name || !it.ran_beside(live);
                return Ok(all.iter().filter(is_related).cloned().collect());
            }
            let has_passed =
                all.len() == 1 && all[0].start().is_some() && !query.until.includes(all[0].end);
            if query.live_revision == 0
                || !live.is_empty()
                || has_passed
                || began.elapsed() > CATCH_UP_TIMEOUT
            {
                return if all.is_empty() { self.timelines() } else { Ok(all) };
            }
            std::thread::sleep(CATCH_UP_TIMEOUT / 15);
        }
    }
}

/// Returns the timelines that lead from a time to `last` without overlapping, from old to new.
fn list_ancestry<'a>(
    all: &'a [Timeline],
    last: &'a Timeline,
    since_ms: Option<i64>,
) -> Vec<&'a Timeline> {
    let mut ancestry = vec![last];
    for timeline in all.iter().rev().filter(|it| it.start().is_some()) {
        let later = ancestry[ancestry.len() - 1];
        let is_needed = since_ms.zip(later.start()).is_some_and(|(since, it)| since < it.time_ms);
        if is_needed && timeline.head.owner == later.head.owner && timeline.precedes(later) {
            ancestry.push(timeline);
        }
    }
    ancestry.reverse();
    ancestry
}

struct JournalBuilder<'a> {
    keys: BTreeMap<Vec<u8>, Vec<KeyVersion>>,
    values: ScratchFile,
    wants: &'a dyn Fn(&[u8]) -> bool,
    deadline: Option<Instant>,
    /// Whether the period has not begun yet, so that a version replaces the one before it.
    is_initial: bool,
    version_count: usize,
}

impl<'a> JournalBuilder<'a> {
    fn new(scratch: &Path, wants: &'a dyn Fn(&[u8]) -> bool, timeout: Duration) -> Result<Self> {
        let (values, deadline) =
            (ScratchFile::create(scratch)?, Instant::now().checked_add(timeout));
        Ok(Self {
            keys: BTreeMap::new(),
            values,
            wants,
            deadline,
            is_initial: true,
            version_count: 0,
        })
    }

    /// Adds the differences between a snapshot and the versions so far.
    fn add_snapshot(&mut self, file: File, at: Position) -> Result<()> {
        let database = Database::open(file)?;
        let unknown =
            KeyVersion { revision: at.revision, time_ms: at.time_ms, ..KeyVersion::default() };
        let mut current = BTreeMap::new();
        bbolt::etcd::each_change(&database, &mut |row: HistoryChange<'_>| {
            let kv = decode_row(row.value)?;
            if row.tombstone {
                current.remove(&kv.key[..]);
            } else if !kv.key.is_empty() && (self.wants)(&kv.key) {
                current.insert(kv.key.to_vec(), self.store_value(&kv, &unknown)?);
            }
            self.check_limits()
        })?;
        for (key, versions) in &mut self.keys {
            match (versions.last().filter(|last| !last.is_deletion()), current.get(key)) {
                (Some(last), Some(now)) if last.revision == now.revision => {
                    drop(current.remove(key))
                }
                (Some(_), None) => versions.push(unknown.clone()),
                _ => {}
            }
        }
        current.into_iter().for_each(|(key, version)| self.add_version(&key, version));
        Ok(())
    }

    fn add_change(&mut self, change: Change) -> Result<()> {
        let Change { revision, time_ms, user, author, effects, .. } = change;
        let author = match (&*author, &*user) {
            (name, "" | "root") if !name.is_empty() => name.into(),
            ("", name) => name.into(),
            _ => format!("{author} (through {user})").into(),
        };
        let deletion = KeyVersion { revision, time_ms, author, ..KeyVersion::default() };
        for effect in effects {
            match effect.kind {
                Some(Kind::DeletedKey(key)) if (self.wants)(&key) => {
                    self.add_version(&key, deletion.clone())
                }
                Some(Kind::Put(row)) => {
                    let kv = decode_row(row)?;
                    if (self.wants)(&kv.key) {
                        let version = self.store_value(&kv, &deletion)?;
                        self.add_version(&kv.key, version);
                    }
                }
                _ => {}
            }
        }
        self.check_limits()
    }

    fn store_value(&mut self, kv: &KeyValue, origin: &KeyVersion) -> Result<KeyVersion> {
        let value = Some((self.values.append(&kv.value)?, kv.value.len()));
        Ok(KeyVersion {
            revision: kv.mod_revision,
            create_revision: kv.create_revision,
            value,
            ..origin.clone()
        })
    }

    fn add_version(&mut self, key: &[u8], version: KeyVersion) {
        if !self.is_initial {
            self.version_count += 1;
            self.keys.entry(key.to_vec()).or_default().push(version);
        } else if version.is_deletion() {
            self.keys.remove(key);
        } else {
            self.keys.insert(key.to_vec(), vec![KeyVersion { is_initial: true, ..version }]);
        }
    }

    fn check_limits(&self) -> Result<()> {
        if self.version_count > VERSIONS_MAX || self.deadline.is_some_and(|it| it < Instant::now())
        {
            return Err(ArchiveError::Invalid(
                "the period has too many changes: choose a shorter one".to_owned(),
            ));
        }
        Ok(())
    }

    fn finish(self, end: Position, notes: Vec<String>) -> Result<Journal> {
        Ok(Journal {
            keys: self.keys,
            end,
            late_start_ms: None,
            notes,
            values: self.values.finish()?,
        })
    }
}

fn decode_row(row: impl bytes::Buf) -> Result<KeyValue> {
    KeyValue::decode(row)
        .map_err(|error| ArchiveError::Invalid(format!("a row is invalid: {error}")))
}
