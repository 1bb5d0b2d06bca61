//! Fuzzes the code that parses external input, with arbitrary bytes.
//!
//! ```text
//!   target      input                           what must hold besides "no panic"
//!   requests    a sequence of commands          two stores that apply them are equal
//!   bbolt       a database file of etcd         no byte is read as two rows
//!   wal         files of etcd's Raft log        no byte is read as two entries
//!   log         segments of the Raft log        recovery is repeatable, and entries
//!                                               appended after it are kept
//!   gateway     a JSON body                     -
//! ```
//!
//! Mutated bytes do not reach the code behind a checksum. So for bbolt, wal and log, the first byte
//! selects whether the rest is read as it is or with its checksums corrected.
//!
//! The same targets run in two ways: under [`drive`], which mutates valid inputs at random (in
//! `make test`), and under libFuzzer, which is guided by code coverage (`make fuzz`).
//!
//! Must not know: how the fuzzed components work, apart from their guarantees about input.

mod bbolt_file;
mod drive;
#[cfg(feature = "gateway")]
mod gateway;
#[cfg(feature = "log")]
mod log;
mod requests;
mod wal;

use std::path::Path;

pub use drive::{FailingInput, drive};

/// A parser to fuzz, with its seed inputs.
#[derive(Debug, Clone, Copy)]
pub struct FuzzTarget {
    /// The name of the target.
    pub name: &'static str,
    /// The function that feeds one input to the parser. A panic indicates a bug.
    pub read: fn(&[u8]),
    /// The function that returns valid inputs from which fuzzing starts.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// All fuzz targets.
pub const TARGETS: &[FuzzTarget] = &[
    FuzzTarget { name: "requests", read: requests::read, seeds: requests::seeds },
    FuzzTarget { name: "bbolt", read: bbolt::fuzz_read, seeds: bbolt_file::seeds },
    FuzzTarget { name: "wal", read: etcd_wal::fuzz_read, seeds: wal::seeds },
    #[cfg(feature = "log")]
    FuzzTarget { name: "log", read: raft::log::fuzz_read, seeds: log::seeds },
    #[cfg(feature = "gateway")]
    FuzzTarget { name: "gateway", read: gateway::read, seeds: gateway::seeds },
];

/// Returns the fuzz target with this name.
#[must_use]
pub fn target(name: &str) -> Option<&'static FuzzTarget> {
    TARGETS.iter().find(|target| target.name == name)
}

/// Writes each target's valid seed inputs to its own subfolder, as the initial corpus for a fuzzer.
pub fn write_seeds(folder: &Path) -> std::io::Result<()> {
    for target in TARGETS {
        let folder = folder.join(target.name);
        std::fs::create_dir_all(&folder)?;
        for (number, seed) in (target.seeds)().iter().enumerate() {
            std::fs::write(folder.join(format!("seed-{number}")), seed)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::TARGETS;

    #[test]
    fn every_target_accepts_its_seeds_and_an_empty_input() {
        for target in TARGETS {
            (target.read)(&[]);
            let seeds = (target.seeds)();
            assert!(!seeds.is_empty(), "{}", target.name);
            seeds.iter().for_each(|seed| (target.read)(seed));
        }
    }
}
