//! Replaces this process with a new run of its binary, which keeps the process ID.
//!
//! Invariant: the new process gets a join token only if the caller passes it, and never on its
//! command line, which every user of the machine can read.

use std::ffi::OsStr;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use crate::logging;

/// The environment variable that stands for `--token`.
pub const JOIN_TOKEN_VARIABLE: &str = "ENGRAM_JOIN_TOKEN";

/// Runs this binary with other arguments in place of this process. Returns only if that fails.
pub fn replace_process(
    args: impl IntoIterator<Item = impl AsRef<OsStr>>,
    join_token: Option<&str>,
) -> io::Error {
    // The binary's path is gone if a package upgrade has replaced the file.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    let mut command = Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()));
    // The name under which the binary is invoked may select its command.
    command.arg0(std::env::args_os().next().unwrap_or_default()).args(args);
    match join_token {
        Some(token) => command.env(JOIN_TOKEN_VARIABLE, token),
        None => command.env_remove(JOIN_TOKEN_VARIABLE),
    };
    logging::flush();
    if crate::signals::is_stop_requested() {
        return std::io::Error::other("a signal has stopped the process");
    }
    command.exec()
}
