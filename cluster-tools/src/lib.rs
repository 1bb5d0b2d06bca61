//! Tools for operators: `ctl` talks to a running cluster over its public API, `bench` puts load on
//! one, and `util` reads a stopped member's files.
//!
//! Invariants: `ctl` and `bench` use only the published etcd API, so they work against the real
//! etcd as well; `util` opens files for reading only. Results go to standard output, everything
//! else to standard error, and the exit code distinguishes the outcomes (see
//! [`ToolError::exit_code`]).
//!
//! Must not know: how the server is built inside.

pub mod bench;
pub mod catalogue;
pub mod ctl;
mod durable;
mod endpoints;
mod error;
pub mod manual;
pub mod util;
mod wire;

pub use endpoints::connect;
pub use error::ToolError;

use std::io::Write as _;
use std::process::ExitCode;

/// By which name the program was called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CalledAs {
    /// `engram`
    Engram,
    /// `etcdctl`, in the place of one of this version.
    Etcdctl(&'static str),
    /// `etcdutl`, in the place of one of this version.
    Etcdutl(&'static str),
}

/// Prints the error a verb ended with and turns it into the exit code.
fn finish(result: Result<(), ToolError>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(ToolError::Verdict(code)) => ExitCode::from(code),
        // The reader closed the pipe, as `head` does: print nothing.
        Err(ToolError::Io(error)) if error.kind() == std::io::ErrorKind::BrokenPipe => {
            ExitCode::SUCCESS
        }
        Err(error) => {
            let entry = error.entry();
            let text = format!(
                "Error: {error}\n  {}  {}\n  cause  {}\n  next   {}\n",
                entry.id, entry.title, entry.cause, entry.next
            );
            // If standard error is closed, the error cannot be reported.
            drop(std::io::stderr().lock().write_all(text.as_bytes()));
            ExitCode::from(entry.exit_code)
        }
    }
}

/// Runs one verb to its end on a small runtime of its own.
fn block_on<F>(worker_threads: usize, verb: F) -> ExitCode
where
    F: Future<Output = Result<(), ToolError>>,
{
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(worker_threads)
        .enable_all()
        .build();
    match runtime {
        Ok(runtime) => finish(runtime.block_on(verb)),
        Err(error) => finish(Err(ToolError::Io(error))),
    }
}
