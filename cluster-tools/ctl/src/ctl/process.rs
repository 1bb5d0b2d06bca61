//! Runs a user-supplied command, for `watch` and `lock`.
//!
//! Invariant: the command inherits this process's standard streams, and its exit code is passed on.

use crate::ToolError;
use crate::catalogue::Id;

/// Runs a command with additional environment variables.
///
/// *Errors*: `Exec` if the command cannot be started or is killed; `Verdict` with its exit code if
/// that is not 0.
pub(crate) async fn run(
    argv: &[String],
    variables: &[(&'static str, String)],
) -> Result<(), ToolError> {
    let Some((program, arguments)) = argv.split_first() else { return Ok(()) };
    let status = tokio::process::Command::new(program)
        .args(arguments)
        .envs(variables.iter().map(|(name, value)| (name, value)))
        .kill_on_drop(true)
        .status()
        .await
        .map_err(|error| ToolError::new(Id::Exec, format!("{program}: {error}")))?;
    match status.code() {
        Some(0) => Ok(()),
        Some(code) => Err(ToolError::Verdict(u8::try_from(code).unwrap_or(1))),
        None => Err(ToolError::new(Id::Exec, format!("{program}: {status}"))),
    }
}
