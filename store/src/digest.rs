//! The state digest: a rolling 64-bit hash of everything that has been applied.
//!
//! Invariant: members at the same applied index have equal digests unless their states differ. The
//! digest covers each entry's index and term and its logical effects (the rows of keys, leases,
//! alarms and members, and the revisions). It excludes responses, which depend on whether a client
//! is waiting, and physical compaction, which each member runs on its own schedule.
//!
//! Each effect is hashed with CRC-32C, which runs at memory speed on values of any size. The
//! results are chained with the SplitMix64 finaliser, a bijection in which every output bit depends
//! on every input bit. Two different effects of equal length collide with probability 2^-32, and
//! chains that have diverged collide with probability 2^-64. This detects faults but does not
//! protect against deliberate forgery.

use crate::engine::Space;
use crate::types::{Digest, LogId};

/// Tags for effects other than row writes. They are greater than any space number.
const REMOVED: u64 = 0x100;
const MEMBERSHIP: u64 = 0x200;
const REVISIONS: u64 = 0x300;

/// The running digest while one entry is being applied.
pub(crate) struct DigestChain(u64);

impl DigestChain {
    /// Starts the digest of entry `log_id` from the digest of all earlier entries.
    pub(crate) fn new(before: Digest, log_id: LogId) -> Self {
        let mut chain = Self(before.0);
        chain.absorb(log_id.index);
        chain.absorb(log_id.term);
        chain
    }

    /// Adds a row write to the digest.
    pub(crate) fn put(&mut self, space: Space, key: &[u8], value: &[u8]) {
        self.absorb(space.number() as u64 | (key.len() as u64) << 16 | (value.len() as u64) << 32);
        self.absorb(u64::from(crc32c::crc32c_append(crc32c::crc32c(key), value)));
    }

    /// Adds a row deletion to the digest.
    pub(crate) fn delete(&mut self, space: Space, key: &[u8]) {
        self.absorb(space.number() as u64 | REMOVED | (key.len() as u64) << 16);
        self.absorb(u64::from(crc32c::crc32c(key)));
    }

    /// Adds a membership change to the digest.
    pub(crate) fn membership(&mut self, bytes: &[u8]) {
        self.absorb(MEMBERSHIP | (bytes.len() as u64) << 16);
        self.absorb(u64::from(crc32c::crc32c(bytes)));
    }

    /// Adds the entry's final revisions and versions, and returns the digest.
    pub(crate) fn finish(mut self, numbers: &[u64]) -> Digest {
        self.absorb(REVISIONS | (numbers.len() as u64) << 16);
        for number in numbers {
            self.absorb(*number);
        }
        Digest(self.0)
    }

    fn absorb(&mut self, number: u64) {
        // Adding the odd constant ensures that a run of zeros still changes the digest.
        self.0 = finalise((self.0 ^ number).wrapping_add(0x9e37_79b9_7f4a_7c15));
    }
}

/// Applies the SplitMix64 finaliser (Steele, Lea, Flood 2014).
fn finalise(mut number: u64) -> u64 {
    number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: LogId = LogId { term: 1, index: 1 };

    fn of(effects: impl FnOnce(&mut DigestChain)) -> Digest {
        let mut chain = DigestChain::new(Digest::default(), FIRST);
        effects(&mut chain);
        chain.finish(&[1])
    }

    #[test]
    fn digest_depends_on_every_part_of_an_effect() {
        let base = of(|chain| chain.put(Space::KeyValues, b"key", b"value"));
        for other in [
            of(|_| ()),
            of(|chain| chain.put(Space::Leases, b"key", b"value")),
            of(|chain| chain.put(Space::KeyValues, b"kez", b"value")),
            of(|chain| chain.put(Space::KeyValues, b"key", b"valuf")),
            of(|chain| chain.put(Space::KeyValues, b"keyv", b"alue")),
            of(|chain| chain.delete(Space::KeyValues, b"key")),
            of(|chain| chain.membership(b"keyvalue")),
        ] {
            assert_ne!(base, other);
        }
    }

    #[test]
    fn digest_depends_on_write_order_index_term_and_revisions() {
        let put = |chain: &mut DigestChain, key: &[u8]| chain.put(Space::Leases, key, b"");
        let there = of(|chain| [b"a", b"b"].iter().for_each(|key| put(chain, *key)));
        let back = of(|chain| [b"b", b"a"].iter().for_each(|key| put(chain, *key)));
        assert_ne!(there, back);
        let at =
            |term, index| DigestChain::new(Digest::default(), LogId { term, index }).finish(&[]);
        assert_ne!(at(1, 2), at(2, 1));
        assert_ne!(of(|_| ()), DigestChain::new(Digest::default(), FIRST).finish(&[2]));
    }

    #[test]
    fn digest_matches_golden_value() {
        let digest = of(|chain| chain.put(Space::KeyValues, b"key", b"value"));
        assert_eq!(digest.to_string(), "f05eebe77f97ecab");
    }
}
