//! Starts the programs of a run, each in the run's directory with its own log.
//!
//! Invariant: a process is killed when its handle is dropped, and also when this program is killed.
//!
//! Must not know: what the programs are for.

use std::path::Path;

use anyhow::{Result, bail};

pub use rig::{Process, Programs, free_ports};

/// Locates the programs of a run.
///
/// *Errors*: an upstream program is missing; the message names the command that fetches it.
pub fn find() -> Result<Programs> {
    Programs::with_peers(&["etcd", "kube-apiserver"])
}

/// Starts a program with its output in `<folder>/<name>.log`; does not wait for it.
///
/// It must be called from a thread that lives as long as the run (the death signal goes with the
/// thread that started the process), so not from a blocking pool.
pub fn start(name: &str, program: &Path, arguments: &[String], folder: &Path) -> Result<Process> {
    if !program.is_file() {
        bail!("{} is missing", program.display());
    }
    let mut command = rig::with_this_thread(program);
    command.args(arguments).current_dir(folder);
    // Measure the upstream programs with their default garbage collector settings.
    command.env_remove("GOGC").env_remove("GOMEMLIMIT");
    Process::start(name, command, &folder.join(format!("{name}.log")))
}
