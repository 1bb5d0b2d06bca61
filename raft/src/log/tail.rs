//! Interprets the bytes after the last valid group: as unused space, a torn write, or damage.
//!
//! Those bytes can be any value that a client has stored, because a recycled segment is not erased
//! and a torn write can lose its header but keep its body. A group header counts only if it has the
//! log's salt, which clients do not know, and numbers that are possible at its position. A log that
//! was last written without a salt has only the second check.
//!
//! Must not know: files, records.

use super::format::{ALIGNMENT_BYTES, GroupHeader, LogEnd, NO_SALT, SegmentHeader};

/// The meaning of the bytes after the last valid group, in order of severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tail {
    /// No later group was found.
    Unused,
    /// Later groups were written, but none of them is known to have been synced.
    Torn,
    /// The first invalid group had been synced.
    Damaged,
}

/// A search for the headers of groups that were written after the log's end.
pub(super) struct TailScan {
    end: LogEnd,
    /// The highest possible number of groups between the end and the next bytes to be scanned.
    groups_max: u64,
    tail: Tail,
}

impl TailScan {
    /// Scans `rest`, the bytes of the last segment from `end` on.
    pub(super) fn start(end: LogEnd, mut rest: &[u8]) -> Self {
        let mut scan = Self { end, groups_max: 0, tail: Tail::Unused };
        let mut next = end;
        // The chain proves that these headers are real, so their bodies hold no other group. Their
        // salt changes where another release continued the log.
        while let Some(header) = GroupHeader::decode(rest).filter(|it| next.is_continued_by(it)) {
            scan.count_group(&header);
            scan.end.salt = header.salt;
            scan.groups_max += 1;
            next = next.after(&header);
            let stride_bytes = usize::try_from(header.stride_bytes()).unwrap_or(usize::MAX);
            rest = rest.get(stride_bytes..).unwrap_or_default();
        }
        scan.scan_sectors(end.segment, rest);
        scan
    }

    /// Scans the next of the files that do not continue the log.
    pub(super) fn scan_later_segment(&mut self, number: u64, bytes: &[u8]) {
        // A segment's header is written only after all earlier segments are synced.
        if SegmentHeader::decode(bytes).is_ok_and(|header| header.number == number) {
            self.tail = Tail::Damaged;
        }
        self.scan_sectors(number, bytes);
    }

    pub(super) fn tail(&self) -> Tail {
        self.tail
    }

    fn scan_sectors(&mut self, segment: u64, bytes: &[u8]) {
        for sector in bytes.chunks(ALIGNMENT_BYTES) {
            let header = GroupHeader::decode(sector);
            if let Some(header) = header.filter(|header| self.is_later_group(segment, header)) {
                self.count_group(&header);
            }
            self.groups_max += 1;
        }
    }

    fn count_group(&mut self, header: &GroupHeader) {
        let was_synced = header.synced_sequence >= self.end.sequence;
        self.tail = self.tail.max(if was_synced { Tail::Damaged } else { Tail::Torn });
    }

    fn is_later_group(&self, segment: u64, header: &GroupHeader) -> bool {
        let has_salt = self.end.salt == NO_SALT || header.salt == self.end.salt;
        // Every group occupies at least one sector.
        let possible = self.end.sequence..=self.end.sequence + self.groups_max;
        let is_possible =
            possible.contains(&header.sequence) && header.synced_sequence < header.sequence;
        header.segment == segment && has_salt && is_possible
    }
}
