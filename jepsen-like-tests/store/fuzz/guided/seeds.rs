//! Writes each fuzz target's valid seed inputs to its own subfolder of the given folder.

use std::path::PathBuf;

fn main() -> std::io::Result<()> {
    let folder = std::env::args_os().nth(1).map(PathBuf::from).expect("a folder is given");
    engram_fuzz::write_seeds(&folder)
}
