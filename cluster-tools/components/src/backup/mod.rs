//! `engram backup`: creates the key of an archive, lists its points, and restores a store from it.

pub mod point;
mod restore;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
use archive::{Archive, PrivateKeys, RestorableRange, format_time};
use clap::Parser;
use system::help;

/// List the archive that --backup-url writes, or restore a store from it.
#[derive(Parser)]
#[command(name = "engram backup", disable_version_flag = true)]
pub enum BackupCommand {
    /// Write a new private key to a file, and print its public key for --backup-public-key
    Keygen {
        /// The file to create
        file: PathBuf,
    },
    /// List the periods that can be restored, and the missing or damaged files
    List {
        /// A folder, or s3://BUCKET/PREFIX
        archive: String,
        /// Download and check the contents of all files
        #[arg(long)]
        verify: bool,
        /// The file with the private key, which --verify needs for an encrypted archive
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
    },
    /// Create a member's data directory, or a snapshot file, with the state of any time
    Restore(Box<restore::RestoreCommand>),
}

/// Runs a subcommand of `engram backup`.
pub fn run(args: impl Iterator<Item = OsString>) -> ExitCode {
    let command = BackupCommand::try_parse_from(["engram backup".into()].into_iter().chain(args));
    help::finish(match command.unwrap_or_else(|error| help::exit_with_usage(error)) {
        BackupCommand::Keygen { file } => generate_key(&file),
        BackupCommand::List { archive, verify, key_file } => {
            point::open_archive(&archive, key_file.as_deref(), &std::env::temp_dir())
                .and_then(|it| list(&it, verify))
        }
        BackupCommand::Restore(command) => command.run(),
    })
}

fn generate_key(file: &Path) -> Result<()> {
    let (key, name) = (PrivateKeys::generate(), file.display());
    ensure!(file.symlink_metadata().is_err(), "{name} exists: it may be the key of an archive");
    durable::create(&std::path::absolute(file)?, &key.to_file())
        .with_context(|| format!("cannot write {name}"))?;
    help::print_stdout(&format!("{}\n", key.public()));
    Ok(())
}

fn list(archive: &Archive, verifies: bool) -> Result<()> {
    let (mut rows, mut damage) = (Vec::new(), Vec::new());
    for timeline in archive.timelines()? {
        let (inspection, head) = (archive.inspect(&timeline, verifies)?, &timeline.head);
        let rehearsal = match (head.rehearsed_ms, head.rehearsal_failed) {
            (0, _) => "none yet".to_owned(),
            (time_ms, has_failed) => {
                format!("{} {}", if has_failed { "FAILED" } else { "passed" }, format_time(time_ms))
            }
        };
        rows.extend(inspection.ranges.iter().map(|RestorableRange { first, last }| {
            let (from, to) =
                (format_time(first.time_ms), format_time(last.time_ms.max(first.time_ms)));
            let size = format!("{:.1} MB", timeline.bytes() as f64 / 1e6);
            [
                timeline.name.clone(),
                from,
                to,
                format!("{} to {}", first.revision, last.revision),
                size,
                rehearsal.clone(),
            ]
        }));
        if inspection.ranges.is_empty() && inspection.damage.is_empty() {
            let name = &timeline.name;
            help::print_error(&format!(
                "the timeline {name} has no snapshot, so it cannot be restored yet"
            ));
        }
        damage.extend(inspection.damage);
    }
    ensure!(!rows.is_empty() || !damage.is_empty(), "the archive has no snapshot yet");
    help::print_stdout(
        &help::align_columns(["TIMELINE", "FROM", "TO", "REVISIONS", "SIZE", "REHEARSAL"], rows)
            .concat(),
    );
    damage.iter().for_each(|error| help::print_error(&error.to_string()));
    ensure!(damage.is_empty(), "the archive is damaged");
    Ok(())
}
