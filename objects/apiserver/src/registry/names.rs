//! Generates uids, name suffixes and times.
//!
//! Invariant: all randomness and time comes from the seams.

use jiff::Timestamp;

pub(crate) use values::time::text as time_text;

use super::seams::{Entropy, Seams};

/// The letters of a generated suffix: no vowels and no digits that look like letters, so that no
/// words come about.
const SUFFIX_ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
const SUFFIX_LENGTH: usize = 5;
/// The longest prefix of a generated name: a DNS label without the suffix.
const PREFIX_BYTES_MAX: usize = 63 - SUFFIX_LENGTH;

impl Seams {
    /// Now, as objects carry it: in whole seconds.
    pub(crate) fn now_text(&self) -> String {
        time_text(self.clock.now())
    }

    /// A random (version 4) uid.
    pub(crate) fn uid(&self) -> String {
        let bits = u128::from(self.entropy.next()) << 64 | u128::from(self.entropy.next());
        uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid().to_string()
    }

    /// A name that begins with `prefix`, which is cut where it would be too long.
    pub(crate) fn name(&self, prefix: &str) -> String {
        let mut end = prefix.len().min(PREFIX_BYTES_MAX);
        while !prefix.is_char_boundary(end) {
            end -= 1;
        }
        format!("{}{}", &prefix[..end], suffix(self.entropy.as_ref()))
    }
}

fn suffix(entropy: &dyn Entropy) -> String {
    let mut bits = entropy.next();
    let letters = SUFFIX_ALPHABET.len() as u64;
    (0..SUFFIX_LENGTH)
        .map(|_| {
            let at = usize::try_from(bits % letters).expect("less than the alphabet");
            bits /= letters;
            char::from(SUFFIX_ALPHABET[at])
        })
        .collect()
}

/// Reads a time of an object.
pub(crate) fn parse_time(text: &str) -> Option<Timestamp> {
    values::time::parse_saturating(text)
}
