//! Downloads a snapshot and the changes after it, and presents them as the state at one point.
//!
//! Invariant: every file is checked before a caller sees the first row.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Seek as _};

use bbolt::etcd::{AddRow, Contents, EtcdLease, HistoryChange};
use bbolt::{BboltError, Database};
use bytes::Bytes;
use prost::Message as _;
use proto::archive::effect::Kind;
use proto::archive::{Change, Lease, Position};
use proto::mvccpb::KeyValue;

use super::Archive;
use super::chain::ChangeReader;
use super::scratch::ScratchFile;
use super::target::Target;
use super::timeline::Timeline;
use crate::error::{ArchiveError, Result};
use crate::format::{HEAD, SnapshotChecksum, SnapshotFile};
use crate::keys::classify_read_error;
use crate::time::format_time;

/// A callback that receives the bytes that are done, and their expected total.
pub type Progress<'a> = &'a dyn Fn(u64, u64);

/// The state of a store at one point, in temporary files.
pub struct PastState {
    /// The name of the timeline.
    pub timeline: String,
    /// The position of the last included change.
    pub position: Position,
    /// The facts that the user should know, such as a damaged file that was not needed.
    pub notes: Vec<String>,
    /// The size of the temporary files, which exceeds that of all rows.
    pub bytes: u64,
    database: Database<File>,
    /// The later changes, each after its length in eight bytes.
    changes: File,
}

impl Archive {
    /// Downloads and checks the state at a target.
    pub fn fetch(
        &self,
        timeline: &Timeline,
        target: Target,
        progress: Progress<'_>,
    ) -> Result<PastState> {
        let mut notes = Vec::new();
        let resolved = self.resolve(timeline, target, &mut notes)?;
        let (done, total) = (Cell::new(0), download_bytes(timeline, resolved.target));
        let report = |bytes| progress(done.replace(done.get() + bytes) + bytes, total);
        let (start, snapshot) = self.fetch_base(timeline, resolved.target, &report, &mut notes)?;
        let mut changes = ScratchFile::create(&self.scratch)?;
        let mut reader = ChangeReader::new(self, timeline, start, &report);
        reader.read_until(resolved.target, &mut |change| {
            changes.append(&(change.encoded_len() as u64).to_le_bytes())?;
            changes.append(&change.encode_to_vec()).map(drop)
        })?;
        resolved.confirm(reader.position)?;
        notes.extend(check_reached(timeline, target, reader.position)?);
        notes.extend(reader.damage_after_target.map(|it| {
            format!("{it}; later changes of leases, users and limits at {target} may be missing")
        }));
        let changes = changes.finish()?;
        let bytes = snapshot.metadata()?.len() + changes.metadata()?.len();
        let (timeline, database) = (timeline.name.clone(), Database::open(snapshot)?);
        let mut position = reader.position;
        // A snapshot can be taken long after its last change.
        if let Target::Time(time_ms) = target {
            position.time_ms = position.time_ms.min(time_ms);
        }
        Ok(PastState { timeline, position, notes, bytes, database, changes })
    }

    /// Downloads the newest intact snapshot that is not after the target.
    pub(super) fn fetch_base(
        &self,
        timeline: &Timeline,
        target: Target,
        report: &dyn Fn(u64),
        notes: &mut Vec<String>,
    ) -> Result<(Position, File)> {
        let mut damage = Vec::new();
        for file in timeline.snapshots.iter().rev().filter(|it| target.includes(it.position)) {
            match self.fetch_snapshot(file, report) {
                Err(error) if error.is_damage() => damage.push(error),
                fetched => {
                    notes.extend(
                        damage.iter().map(|it| format!("{it}; an older snapshot was used")),
                    );
                    return Ok((file.position, fetched?));
                }
            }
        }
        Err(match damage.into_iter().next() {
            Some(ArchiveError::Damaged { file, problem, .. }) => ArchiveError::damaged(
                &file,
                problem + "; its timeline has no earlier point that can be restored",
            ),
            _ => ArchiveError::Invalid(format!("the archive has no snapshot before {target}")),
        })
    }

    /// Returns whether a snapshot matches its checksum, or has none. It reads the whole file.
    pub(crate) fn is_intact(&self, file: &SnapshotFile) -> Result<bool> {
        let Some(expected) = file.checksum else { return Ok(true) };
        let found = SnapshotChecksum::measure(&mut std::io::sink(), |output| {
            Ok(std::io::copy(&mut self.storage.download(&file.path, &drop)?, output).map(drop)?)
        })?;
        Ok(found == expected)
    }

    pub(super) fn fetch_snapshot(&self, file: &SnapshotFile, report: &dyn Fn(u64)) -> Result<File> {
        let path = &file.path;
        let mut plain = match self.keys.unseal(path, self.storage.download(path, report)?) {
            // Only the checksum tells an altered header from one for another key.
            Err(ArchiveError::Invalid(_))
                if !self.keys.public().is_empty() && !self.is_intact(file)? =>
            {
                return Err(ArchiveError::damaged(path, "was altered"));
            }
            plain => plain?,
        };
        let (mut copy, mut buffer) = (ScratchFile::create(&self.scratch)?, vec![0; 1 << 20]);
        while let read @ 1.. =
            plain.read(&mut buffer).map_err(|it| classify_read_error(path, it))?
        {
            copy.append(&buffer[..read])?;
        }
        let copy = copy.finish()?;
        let read_index = || {
            bbolt::check_trailer(&copy)?;
            Ok(bbolt::etcd::contents(&Database::open(copy.try_clone()?)?)?.consistent_index)
        };
        match read_index() {
            Ok(index) if index == file.position.index => Ok(copy),
            Ok(_) => Err(ArchiveError::damaged(path, "has the content of another file")),
            Err(BboltError::Io(error)) => Err(error.into()),
            Err(_) => Err(ArchiveError::damaged(path, "is truncated or was altered")),
        }
    }
}

/// Rejects a revision that a timeline does not reach, and returns a note for such a time. The
/// archive of a store that was idle or stopped ends early too, although it lacks nothing.
pub(super) fn check_reached(
    timeline: &Timeline,
    target: Target,
    reached: Position,
) -> Result<Option<String>> {
    let (name, until_ms) = (&timeline.name, timeline.complete_until_ms());
    let end = format!("revision {}, at {}", reached.revision, format_time(until_ms));
    match target {
        Target::Revision(revision) | Target::Exact(_, revision)
            if reached.revision != revision || !target.is_reached_at(timeline.end) =>
        {
            Err(ArchiveError::Invalid(format!(
                "the archive lacks {target}; the last point before it is {end}"
            )))
        }
        Target::Time(time_ms) if time_ms > until_ms => Ok(Some(format!(
            "the timeline {name} ends with {end}; any write between then and {target} is missing"
        ))),
        Target::Latest => {
            let last = timeline.last_folder();
            let folder = timeline.lost_child.as_ref().or(last.head.is_none().then_some(&last.name));
            let head = folder.map(|it| it.join(HEAD));
            Ok(head.map(|it| format!("{it} cannot be read, so writes may be missing after {end}")))
        }
        _ => Ok(None),
    }
}

/// Returns the size of the files that a target needs.
fn download_bytes(timeline: &Timeline, target: Target) -> u64 {
    timeline.snapshots.iter().rfind(|it| target.includes(it.position)).map_or(0, |snapshot| {
        let later = timeline.changes.follow(snapshot.position.index);
        let changes = later.take_while(|it| target.includes(it.start)).map(|it| it.bytes);
        snapshot.bytes.into_iter().chain(changes).sum()
    })
}

impl PastState {
    /// Visits the history in revision order, and returns the rest of the state. Alarms are left
    /// out, because they belong to the former members.
    pub fn read<E>(&self, visit: AddRow<'_, E>) -> Result<Contents, E>
    where
        E: From<BboltError> + From<std::io::Error>,
    {
        bbolt::etcd::each_change(&self.database, &mut |row: HistoryChange<'_>| {
            visit(row.name, row.value)
        })?;
        let mut contents = bbolt::etcd::contents(&self.database)?;
        let mut leases = BTreeMap::from_iter(contents.leases.drain(..).map(|it| (it.id, it)));
        let mut users =
            BTreeMap::from_iter(contents.users.drain(..).map(|it| (it.name.clone(), it)));
        let mut roles =
            BTreeMap::from_iter(contents.roles.drain(..).map(|it| (it.name.clone(), it)));
        let mut changes = BufReader::with_capacity(256 << 10, &self.changes);
        changes.rewind()?;
        while !changes.fill_buf()?.is_empty() {
            let Change { revision, effects, .. } = read_change(&mut changes)?;
            // The changes of keys come first, so their positions are their sub revisions.
            for (sub, effect) in (0_i64..).zip(effects.into_iter().filter_map(|it| it.kind)) {
                let name = |end: &[u8]| {
                    [&revision.to_be_bytes()[..], b"_", &sub.to_be_bytes(), end].concat()
                };
                match effect {
                    Kind::Put(row) => visit(&name(b""), &row)?,
                    Kind::DeletedKey(key) => {
                        visit(
                            &name(b"t"),
                            &KeyValue { key, ..KeyValue::default() }.encode_to_vec(),
                        )?;
                    }
                    Kind::Lease(Lease { id, ttl_s, remaining_ttl_s }) => {
                        leases.insert(id, EtcdLease { id, ttl_s, remaining_ttl_s });
                    }
                    Kind::RevokedLease(id) => drop(leases.remove(&id)),
                    Kind::User(user) => drop(users.insert(user.name.clone(), user)),
                    Kind::DeletedUser(name) => drop(users.remove(name.as_bytes())),
                    Kind::Role(role) => drop(roles.insert(role.name.clone(), role)),
                    Kind::DeletedRole(name) => drop(roles.remove(name.as_bytes())),
                    Kind::Auth(it) => {
                        (contents.auth_enabled, contents.auth_revision) = (it.enabled, it.revision)
                    }
                    Kind::CompactedRevision(revision) => {
                        contents.scheduled_compaction = Some(revision)
                    }
                    Kind::Record(it) => {
                        contents.records.insert(it.name.into(), it.value.into());
                    }
                    Kind::DeletedRecord(name) => drop(contents.records.remove(&name[..])),
                }
            }
        }
        Ok(Contents {
            consistent_index: self.position.index,
            leases: leases.into_values().collect(),
            users: users.into_values().collect(),
            roles: roles.into_values().collect(),
            alarms: Vec::new(),
            ..contents
        })
    }
}

fn read_change(changes: &mut BufReader<&File>) -> std::io::Result<Change> {
    let mut length = [0; 8];
    changes.read_exact(&mut length)?;
    let mut bytes = vec![0; u64::from_le_bytes(length) as usize];
    changes.read_exact(&mut bytes)?;
    Ok(Change::decode(Bytes::from(bytes))?)
}
