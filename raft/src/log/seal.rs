//! Repairs the checksums of a segment, whatever its other bytes are. For fuzzers, which cannot
//! guess checksums.
//!
//! Invariant: only checksums and the chain are written, and only where a header's magic is;
//! lengths, numbers and payloads stay as they are.
//!
//! Must not know: whether anything but the checksums is sound.

use super::format::{
    ALIGNMENT_BYTES, GROUP_HEADER_BYTES, GROUP_MAGIC, RECORD_HEADER_BYTES, SEGMENT_HEADER_BYTES,
    SEGMENT_MAGIC, record_crc, u32_at,
};

/// Repairs a segment's checksums and returns the chain value for the next segment.
///
/// `before`: the chain value that the segment must continue; `None` keeps the one in its header.
pub(super) fn seal(segment: &mut [u8], before: Option<u32>) -> u32 {
    let mut chain = 0;
    let header = segment.get_mut(..SEGMENT_HEADER_BYTES);
    if let Some(header) = header.filter(|header| header.starts_with(&SEGMENT_MAGIC)) {
        chain = before.unwrap_or_else(|| u32_at(header, 48));
        header[48..52].copy_from_slice(&chain.to_le_bytes());
        let crc = crc32c::crc32c(&header[..60]);
        header[60..].copy_from_slice(&crc.to_le_bytes());
    }
    let mut at = ALIGNMENT_BYTES;
    while let Some(rest) = segment.get_mut(at..).filter(|rest| rest.len() >= GROUP_HEADER_BYTES) {
        let length = if rest.starts_with(&GROUP_MAGIC) { seal_group(rest, &mut chain) } else { 1 };
        at += length.next_multiple_of(ALIGNMENT_BYTES);
    }
    chain
}

/// Repairs the checksums of the group at the start of `rest`. Returns the group's length in bytes,
/// or only the header's length if the body does not fit.
fn seal_group(rest: &mut [u8], chain: &mut u32) -> usize {
    let (header, body) = rest.split_at_mut(GROUP_HEADER_BYTES);
    header[32..36].copy_from_slice(&chain.to_le_bytes());
    let body = body.get_mut(..u32_at(header, 4) as usize).unwrap_or_default();
    seal_records(body);
    header[36..40].copy_from_slice(&crc32c::crc32c(body).to_le_bytes());
    *chain = crc32c::crc32c(&header[..44]);
    header[44..].copy_from_slice(&chain.to_le_bytes());
    GROUP_HEADER_BYTES + body.len()
}

fn seal_records(mut body: &mut [u8]) {
    while let Some((header, rest)) = body.split_at_mut_checked(RECORD_HEADER_BYTES) {
        let Some((payload, next)) = rest.split_at_mut_checked(u32_at(header, 0) as usize) else {
            return;
        };
        let crc = record_crc(header[4], payload);
        header[5..].copy_from_slice(&crc.to_le_bytes());
        body = next;
    }
}

#[cfg(test)]
mod tests {
    use super::super::format::{
        ALIGNMENT_BYTES, GroupBuilder, LogOwner, RecordKind, SegmentHeader, position_bytes,
    };
    use super::seal;

    #[test]
    fn seal_keeps_a_valid_segment_and_repairs_corrupted_checksums() {
        let owner = LogOwner { cluster_id: 7, member_id: 9 };
        let header = SegmentHeader { owner, number: 1, first_sequence: 1, chain: 5, salt: 3 };
        let mut segment = header.encode();
        let mut chain = 5;
        for sequence in 1..=3 {
            let mut group = GroupBuilder::new();
            group.push(RecordKind::Committed, &position_bytes(1, sequence));
            group.push(RecordKind::Vote, &[7; 600]);
            let (bytes, crc) = group.finish(1, sequence, sequence - 1, chain, 3);
            segment.extend(bytes);
            chain = crc;
        }
        let sound = segment.clone();
        assert_eq!(seal(&mut segment, None), chain);
        assert!(segment == sound, "nothing was wrong");
        // Corrupt the checksums of the segment header, a group and a record, and the chain value of
        // the next group.
        let second = ALIGNMENT_BYTES + 1024;
        for at in [60, 512 + 44, 512 + 48 + 5, second + 32] {
            segment[at] ^= 0x55;
        }
        assert_eq!(seal(&mut segment, None), chain);
        assert!(segment == sound, "only checksums were wrong");
    }
}
