//! Runs the test steps and prints the result of each.
//!
//! Invariants: a step ends within [`STEP_TIMEOUT`], and its output is a single line.
//!
//! Must not know: what a step does.

use std::fmt::Display;
use std::process::ExitCode;
use std::time::Duration;

use etcd_client::Error;

/// The timeout of one step.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// The prefix of all keys that this program uses.
pub(crate) const PREFIX: &str = "clients/rust/";

/// The error message of a failed step.
#[derive(Debug)]
pub(crate) struct Failure(String);

impl<E: Display> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(error.to_string())
    }
}

/// The result of a step: the text that is compared between servers.
pub(crate) type StepText = Result<String, Failure>;

/// A runner that prints each step's result and remembers whether any step failed.
#[derive(Debug, Default)]
pub(crate) struct StepLog {
    failed: bool,
}

impl StepLog {
    /// Runs a step and prints its result line.
    pub(crate) async fn step(&mut self, name: &str, step: impl Future<Output = StepText>) {
        let seen = match tokio::time::timeout(STEP_TIMEOUT, step).await {
            Ok(seen) => seen,
            Err(_) => Err(Failure("the step timed out".into())),
        };
        match seen {
            Ok(seen) => println!("ok {name} {}", seen.replace('\n', " ")),
            Err(Failure(reason)) => {
                self.failed = true;
                println!("FAIL {name} {}", reason.replace('\n', " "));
            }
        }
    }

    /// Returns the program's exit code, which is a failure if any step failed.
    pub(crate) fn end(&self) -> ExitCode {
        if self.failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
    }
}

/// Expects a call to fail, and returns its gRPC code and message, or the client crate's own error
/// text.
pub(crate) fn expect_error<T>(result: Result<T, Error>) -> StepText {
    match result {
        Ok(_) => Err("the call was not rejected".into()),
        Err(Error::GRpcStatus(status)) => Ok(format!("{:?}: {}", status.code(), status.message())),
        Err(error) => Ok(error.to_string()),
    }
}

/// Fails the step unless the condition is true.
pub(crate) fn ensure(condition: bool, what: &str) -> Result<(), Failure> {
    if condition { Ok(()) } else { Err(format!("check failed: {what}").into()) }
}

/// Converts bytes to a string, replacing invalid UTF-8.
pub(crate) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
