//! Splits encoded events into fragments below a size limit, at event boundaries.
//!
//! Invariant: the concatenated fragments equal the input, and each has at least one event.
//! Fragments share the input's memory. This module reads only the lengths of events, not their
//! contents.

use bytes::Buf;
use proto::spliced::EncodedEvents;

/// Splits `events` into fragments, each smaller than `bytes_max` unless it is a single event.
///
/// Source: as in etcd, a fragment ends before the event that would make it reach the limit.
pub(crate) fn fragments(events: &EncodedEvents, bytes_max: usize) -> Vec<EncodedEvents> {
    let whole = &events.bytes;
    if whole.len() < bytes_max {
        return vec![events.clone()];
    }
    let (mut pieces, mut start, mut at) = (Vec::new(), 0, 0);
    while at < whole.len() {
        let next = at + event_len(&whole[at..]);
        if at > start && next - start >= bytes_max {
            pieces.push(EncodedEvents { bytes: whole.slice(start..at) });
            start = at;
        }
        at = next;
    }
    pieces.push(EncodedEvents { bytes: whole.slice(start..) });
    pieces
}

/// Returns the length in bytes of the first event, including its tag.
fn event_len(encoded: &[u8]) -> usize {
    let mut rest = encoded;
    rest.advance(1); // The tag of field 11 is one byte.
    let len = varint(&mut rest);
    encoded.len() - rest.len() + len
}

fn varint(bytes: &mut &[u8]) -> usize {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let byte = bytes.get_u8();
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
    }
    usize::try_from(value).expect("an event that is in memory has a length that fits")
}

/// Concatenates fragments, for tests.
#[cfg(test)]
fn concatenate(pieces: &[EncodedEvents]) -> bytes::Bytes {
    pieces.iter().flat_map(|piece| piece.bytes.to_vec()).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proto::mvccpb::event::EventType;
    use proto::spliced::EncodedEventsBuilder;

    use super::*;

    proptest! {
        #[test]
        fn fragments_are_below_the_limit_and_concatenate_to_the_input(
            sizes in prop::collection::vec(0usize..400, 1..40),
            bytes_max in 1usize..1000,
        ) {
            let mut builder = EncodedEventsBuilder::default();
            for size in &sizes {
                builder.push(EventType::Put, &vec![b'x'; *size], None);
            }
            let whole = builder.finish();
            let pieces = fragments(&whole, bytes_max);
            prop_assert_eq!(concatenate(&pieces), whole.bytes);
            for piece in &pieces {
                let single = event_len(&piece.bytes) == piece.len();
                prop_assert!(single || piece.len() < bytes_max);
            }
        }
    }
}
