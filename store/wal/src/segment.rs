//! The segment files of a log, and their names.
//!
//! ```text
//! <sequence number, 16 hex digits>-<index of the first entry, 16 hex digits>.wal
//! ```

use crate::error::WalError;

/// A parsed file name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentName {
    /// The sequence number of the file, which increases by one with each file.
    pub sequence: u64,
    /// The index of the file's first entry. Entries with lower indexes are in earlier files.
    pub first_index: u64,
}

impl SegmentName {
    /// Parses a file name. `None` if it is not a log file; etcd skips those too.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let (sequence, first_index) = name.strip_suffix(".wal")?.split_once('-')?;
        let number = |text: &str| match text.len() {
            16 => u64::from_str_radix(text, 16).ok(),
            _ => None,
        };
        Some(Self { sequence: number(sequence)?, first_index: number(first_index)? })
    }
}

/// One file of a log.
#[derive(Debug)]
pub struct Segment<S> {
    /// The file name to use in error messages.
    pub display_name: String,
    /// The parsed file name.
    pub name: SegmentName,
    /// The length of the file. *Units*: bytes.
    pub bytes: u64,
    /// A reader of the file's contents.
    pub content: S,
}

/// Sorts the files. *Errors*: there are no files, or one in the middle is missing.
pub(crate) fn sort_segments<S>(segments: &mut [Segment<S>]) -> Result<(), WalError> {
    segments.sort_by_key(|segment| segment.name);
    if segments.is_empty() {
        return Err(WalError::Files("no log file was found".to_owned()));
    }
    for pair in segments.windows(2) {
        if pair[0].name.sequence.checked_add(1) != Some(pair[1].name.sequence) {
            return Err(WalError::Files(format!(
                "a file between {} and {} is missing",
                pair[0].display_name, pair[1].display_name
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_names_are_parsed_in_the_etcd_format() {
        let name = SegmentName::parse("000000000000000a-0000000000001f40.wal");
        assert_eq!(name, Some(SegmentName { sequence: 10, first_index: 8000 }));
        for other in ["0.tmp", "a-b.wal", "000000000000000a.wal", "", ".wal", "-.wal"] {
            assert_eq!(SegmentName::parse(other), None, "{other}");
        }
    }
}
