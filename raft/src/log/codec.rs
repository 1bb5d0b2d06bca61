//! Encodes the Raft vote for the member's own log. This is the only use of bincode in this crate.
//!
//! Invariants: the encoding starts with a version byte; the enclosing record carries the checksum.
//! The format is never sent to other nodes.
//!
//! Must not know: where the bytes are stored.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::types::{Vote, vote};

/// The version of [`VoteRecord`].
const VOTE_VERSION: u8 = 1;

/// The maximum number of bytes that the vote decoder may read.
const DECODED_BYTES_MAX: usize = 64;

#[derive(Serialize, Deserialize)]
struct VoteRecord {
    term: u64,
    voted_for: u64,
    committed: bool,
}

fn configuration() -> impl bincode::config::Config {
    bincode::config::legacy().with_limit::<DECODED_BYTES_MAX>()
}

/// Encodes a vote for the log.
pub(crate) fn encode_vote(vote: &Vote) -> Bytes {
    let record = VoteRecord {
        term: vote.leader_id.term,
        voted_for: vote.leader_id.voted_for,
        committed: vote.committed,
    };
    let mut bytes = vec![VOTE_VERSION];
    let body = bincode::serde::encode_to_vec(record, configuration());
    bytes.extend(body.expect("three plain fields fit into the limit"));
    Bytes::from(bytes)
}

/// Decodes a vote. Returns `None` if the bytes have another version or the wrong length.
pub(crate) fn decode_vote(bytes: &[u8]) -> Option<Vote> {
    let (&version, body) = bytes.split_first()?;
    if version != VOTE_VERSION {
        return None;
    }
    let (record, length): (VoteRecord, usize) =
        bincode::serde::decode_from_slice(body, configuration()).ok()?;
    (length == body.len()).then(|| vote(record.term, record.voted_for, record.committed))
}

#[cfg(test)]
mod tests {
    use super::{decode_vote, encode_vote};
    use crate::types::vote;

    #[test]
    fn vote_encoding_is_stable() {
        let bytes = encode_vote(&vote(3, 0x0102, true));
        let expected = [1, 3, 0, 0, 0, 0, 0, 0, 0, 2, 1, 0, 0, 0, 0, 0, 0, 1];
        assert_eq!(&bytes[..], &expected);
        assert_eq!(decode_vote(&bytes), Some(vote(3, 0x0102, true)));
    }

    #[test]
    fn vote_with_another_version_or_length_is_rejected() {
        let bytes = encode_vote(&vote(3, 1, false));
        assert_eq!(decode_vote(&[]), None);
        assert_eq!(decode_vote(&bytes[..10]), None);
        let mut later = bytes.to_vec();
        later[0] = 2;
        assert_eq!(decode_vote(&later), None);
    }
}
