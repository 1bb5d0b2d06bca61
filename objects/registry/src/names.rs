//! Generates UIDs, name suffixes and timestamps.
//!
//! Invariant: all randomness and time come from the injected clock and random source.

use jiff::Timestamp;

pub use values::time::text as time_text;

use super::seams::{Entropy, Seams};

/// The characters of a generated name suffix. Vowels and digits that look like letters are
/// excluded, so that suffixes do not spell words.
const SUFFIX_ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
const SUFFIX_LENGTH: usize = 5;
/// The maximum length of the prefix of a generated name: the length of a DNS label minus the
/// suffix.
const PREFIX_BYTES_MAX: usize = 63 - SUFFIX_LENGTH;

impl Seams {
    /// Returns the current time as an object timestamp, in whole seconds.
    pub fn now_text(&self) -> String {
        time_text(self.clock.now())
    }

    /// Generates a random (version 4) UUID.
    pub fn uid(&self) -> String {
        let bits = u128::from(self.entropy.next()) << 64 | u128::from(self.entropy.next());
        uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid().to_string()
    }

    /// Generates a name from `prefix` and a random suffix. The prefix is truncated if the name
    /// would be too long.
    pub fn generate_name(&self, prefix: &str) -> String {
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

/// Parses a timestamp from an object.
pub fn parse_time(text: &str) -> Option<Timestamp> {
    values::time::parse_saturating(text)
}
