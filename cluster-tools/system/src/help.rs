//! Prints the output, the errors and the tables of commands.

use std::io::Write as _;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::error::ContextValue;
use clap::{Args, ValueEnum};
use server::config::{mask_url_value, mask_urls};
use server::version::{ENGRAM_VERSION, ETCD_VERSION};

use crate::logging;

/// The format of a report.
#[expect(missing_docs, reason = "clap would print a doc comment")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    Table,
    Json,
}

#[expect(missing_docs, reason = "clap would print a doc comment")]
#[derive(Debug, Clone, Copy, Args)]
pub struct OutputFlag {
    /// The output format
    #[arg(long, short, value_name = "FORMAT", default_value = "table", ignore_case = true)]
    pub output: OutputFormat,
}

impl OutputFlag {
    /// Returns whether the report is printed as JSON.
    pub fn is_json(self) -> bool {
        self.output == OutputFormat::Json
    }
}

/// Returns Go's name for this machine's architecture.
pub fn go_arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Prints the version as etcd does. Compat: the four lines have etcd's format, because programs
/// that launch etcd binaries parse the first line.
pub fn print_etcd_version() -> ExitCode {
    let machine = go_arch();
    print_result(&format!(
        "etcd Version: {ETCD_VERSION}\nGit SHA: none (Engram {ENGRAM_VERSION})\n\
         Go Version: none (Rust)\nGo OS/Arch: {}/{machine}\n",
        std::env::consts::OS
    ))
}

/// Whether a write to standard output has failed.
static OUTPUT_IS_LOST: AtomicBool = AtomicBool::new(false);

/// Writes text to standard output. A failure does not interrupt the command, which may be in the
/// middle of a change, but it fails the [`exit_code`]. A closed pipe is not an error.
pub fn print_stdout(text: &str) {
    if logging::queue_output(text) {
        return;
    }
    let mut out = std::io::stdout().lock();
    if let Err(error) = out.write_all(text.as_bytes()).and_then(|()| out.flush())
        && error.kind() != std::io::ErrorKind::BrokenPipe
        && !OUTPUT_IS_LOST.swap(true, Ordering::Relaxed)
    {
        print_error(&format!("cannot write to standard output: {error}"));
    }
}

/// Prints the whole output of a command that has succeeded.
pub fn print_result(text: &str) -> ExitCode {
    print_stdout(text);
    ExitCode::SUCCESS
}

/// Returns the exit code of the process, given that of its command.
pub fn exit_code(code: ExitCode) -> ExitCode {
    let is_lost = OUTPUT_IS_LOST.load(Ordering::Relaxed);
    if is_lost && code == ExitCode::SUCCESS { ExitCode::FAILURE } else { code }
}

/// Writes an error message for the user to standard error.
pub fn print_error(text: &str) {
    let line = format!("engram: {}\n", mask_urls(text));
    if !logging::queue_error(&line) {
        // A failed write to standard error cannot be reported.
        drop(std::io::stderr().write_all(line.as_bytes()));
    }
}

/// Prints the help or the error of a command line, without the credentials of a URL that the error
/// quotes, and exits.
pub fn exit_with_usage(mut error: clap::Error) -> ! {
    let quoted = error.context().filter_map(|(kind, value)| match value {
        ContextValue::String(text) => Some((kind, mask_url_value(text))),
        _ => None,
    });
    for (kind, text) in quoted.collect::<Vec<_>>() {
        error.insert(kind, ContextValue::String(text));
    }
    error.exit()
}

/// Prints a command's error, if any, and returns its exit code.
pub fn finish(result: anyhow::Result<()>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    print_error(&format!("{error:#}"));
    ExitCode::FAILURE
}

/// Aligns the cells of a table, and returns its lines. Control characters are escaped.
pub fn align_columns<const N: usize>(headers: [&str; N], rows: Vec<[String; N]>) -> Vec<String> {
    let rows = [headers.map(str::to_owned)].into_iter().chain(rows);
    let rows = Vec::from_iter(rows.map(|row| row.map(|cell| escape_controls(&cell))));
    let widths: [usize; N] =
        std::array::from_fn(|at| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0));
    let align = |row: &[String; N]| {
        let cells =
            row.iter().zip(widths).map(|(cell, width)| format!("{cell:0$}  ", width.min(200)));
        format!("{}\n", String::from_iter(cells).trim_end())
    };
    rows.iter().map(align).collect()
}

/// Keeps stored text from controlling the terminal.
pub fn escape_controls(text: &str) -> String {
    text.chars()
        .map(|it| if it.is_control() { it.escape_default().to_string() } else { it.to_string() })
        .collect()
}
