//! Reads the past versions of keys from the member's archive, for the console.

use std::collections::BTreeSet;
use std::time::Duration;

use archive::{Archive, ArchiveError, JournalQuery, PrivateKeys, Result, Target, parse_time};
use prost::Message as _;
use proto::admin::{KeyVersion, VersionsRequest, VersionsResponse};

use crate::member::Member;

const RESPONSE_BYTES_MAX: usize = 3 << 20;
const VERSIONS_MAX: usize = 1000;
const AUTHORS_MAX: usize = 10;
const TIMEOUT: Duration = Duration::from_secs(50);
const NO_ARCHIVE: &str = "this member has no archive that it can read: start it with \
    --local-backup-dir, or `engram dev` with --history";

impl Member {
    /// Returns the versions that a request selects. It blocks while it reads the archive.
    pub(crate) fn read_versions(&self, request: &VersionsRequest) -> Result<VersionsResponse> {
        let mut archives = self.archivers().iter().map(archive::Archiver::settings);
        let readable = archives.find(|it| it.is_local || it.public_keys.is_empty());
        let settings = readable.ok_or_else(|| ArchiveError::Invalid(NO_ARCHIVE.to_owned()))?;
        let archive =
            Archive::open(&settings.url, PrivateKeys::default(), settings.scratch.clone())?;
        let VersionsRequest { key, is_prefix, since, until } = request;
        let journal = archive.journal(&JournalQuery {
            since_ms: Some(parse_time(if since.is_empty() { "1 day" } else { since })?),
            until: if until.is_empty() { Target::Latest } else { Target::Time(parse_time(until)?) },
            timeline: None,
            live_revision: self.reader.revision().0,
            wants: &|it| if *is_prefix { it.starts_with(key) } else { it == key },
            timeout: TIMEOUT,
        })?;
        let (mut response, mut bytes) =
            (VersionsResponse { notes: journal.notes.clone(), ..Default::default() }, 0);
        let start = journal.late_start_ms.map(archive::format_time);
        response.notes.extend(start.map(|it| format!("The archive has no changes before {it}.")));
        for (key, versions) in &journal.keys {
            let selected = match &versions[..] {
                all if !is_prefix => Vec::from_iter(all),
                [only] if only.is_initial => continue,
                [first, .., last] if first.is_initial => vec![first, last],
                all => Vec::from_iter(all.last()),
            };
            let start = response.versions.len();
            // The newest versions of a key are kept if not all of them fit.
            for (at, version) in selected.into_iter().rev().enumerate() {
                let is_full = start + at >= VERSIONS_MAX || bytes > RESPONSE_BYTES_MAX;
                if is_full && (at == 0 || !is_prefix) {
                    return Ok(VersionsResponse { more: true, ..response });
                }
                let archive::KeyVersion { revision, time_ms, is_initial, .. } = *version;
                let (key, value) = (key.clone().into(), journal.value(version)?);
                let author = if *is_prefix && !is_initial {
                    join_authors(versions)
                } else {
                    version.author.to_string()
                };
                let version = KeyVersion {
                    key,
                    value,
                    revision,
                    time_ms,
                    author,
                    is_deleted: version.is_deletion(),
                    is_initial,
                };
                bytes += version.encoded_len();
                response.versions.insert(start, version);
            }
        }
        Ok(response)
    }
}

/// Names the authors within the period, beginning with the latest.
fn join_authors(versions: &[archive::KeyVersion]) -> String {
    let mut seen = BTreeSet::from([""]);
    let all = versions.iter().rev().filter(|it| !it.is_initial).map(|it| &*it.author);
    let mut authors = Vec::from_iter(all.filter(|it| seen.insert(it)).take(AUTHORS_MAX + 1));
    authors.iter_mut().skip(AUTHORS_MAX).for_each(|it| *it = "and others");
    authors.join(", ")
}
