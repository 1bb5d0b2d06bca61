//! A simple fuzzer that mutates valid inputs at random for a given time.
//!
//! Invariant: the inputs are determined by the seed, and an input that crashes a target is
//! returned.

use std::panic::{self, AssertUnwindSafe};
use std::time::{Duration, Instant};

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::FuzzTarget;

/// The maximum length of an input. *Units*: bytes.
const BYTES_MAX: usize = 256 * 1024;
/// Boundary values that often trigger bugs.
const EDGES: &[u64] = &[0, 1, 0x7f, 0x80, 0xff, 0x7fff, 0xffff, 0x7fff_ffff, 0xffff_ffff, u64::MAX];

/// An input that made a fuzz target panic.
#[derive(Debug)]
pub struct FailingInput {
    /// The bytes of the input.
    pub input: Vec<u8>,
    /// The panic message.
    pub message: String,
}

/// Feeds mutated inputs to a target for the given time. Returns the number of inputs.
///
/// *Errors*: returns the first input that made the target panic.
pub fn drive(target: &FuzzTarget, seed: u64, time: Duration) -> Result<u64, FailingInput> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut corpus = (target.seeds)();
    let end = Instant::now() + time;
    let mut count = 0;
    while Instant::now() < end {
        let at = rng.random_range(0..corpus.len());
        let mut input = corpus[at].clone();
        for _ in 0..rng.random_range(1..6) {
            let other = rng.random_range(0..corpus.len());
            mutate(&mut input, &corpus[other].clone(), &mut rng);
        }
        input.truncate(BYTES_MAX);
        read(target, &input)?;
        count += 1;
        // Keep some mutated inputs in the corpus, so that mutations accumulate.
        if rng.random_range(0..50) == 0 {
            match corpus.len() < 500 {
                true => corpus.push(input),
                false => corpus[at] = input,
            }
        }
    }
    Ok(count)
}

fn read(target: &FuzzTarget, input: &[u8]) -> Result<(), FailingInput> {
    panic::catch_unwind(AssertUnwindSafe(|| (target.read)(input))).map_err(|payload| {
        let message = payload.downcast_ref::<String>().cloned();
        let message =
            message.or_else(|| payload.downcast_ref::<&str>().map(|&text| text.to_owned()));
        FailingInput { input: input.to_vec(), message: message.unwrap_or_default() }
    })
}

/// Applies one random mutation to the input.
fn mutate(input: &mut Vec<u8>, other: &[u8], rng: &mut ChaCha8Rng) {
    let at = rng.random_range(0..=input.len());
    let rest = input.len() - at;
    match rng.random_range(0..7) {
        0 if rest > 0 => input[at] ^= 1 << rng.random_range(0..8),
        1 if rest > 0 => input[at] = rng.random(),
        2 => input.truncate(at),
        3 => {
            let length = rng.random_range(0..=rest.min(64));
            input.drain(at..at + length);
        }
        4 => {
            let from = rng.random_range(0..=other.len());
            let to = rng.random_range(from..=other.len().min(from + 512));
            input.splice(at..at, other[from..to].iter().copied());
        }
        _ => {
            let edge = EDGES[rng.random_range(0..EDGES.len())].to_le_bytes();
            let width = [1, 2, 4, 8][rng.random_range(0..4)].min(rest);
            input[at..at + width].copy_from_slice(&edge[..width]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzzer_finds_a_panic_and_returns_the_failing_input() {
        fn fragile(data: &[u8]) {
            assert!(data.first() != Some(&0xff), "the first byte is {}", data[0]);
        }
        let target = FuzzTarget {
            name: "fragile",
            read: fragile,
            seeds: || vec![b"a sound input".to_vec()],
        };
        let broken = drive(&target, 1, Duration::from_secs(60)).expect_err("found");
        assert_eq!((broken.input[0], broken.message.as_str()), (0xff, "the first byte is 255"));
    }
}
