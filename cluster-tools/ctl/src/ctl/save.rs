//! `engram backup save`: saves this machine's cluster, or a snapshot of any store.
//!
//! Invariants: the file is complete or unchanged; only an earlier backup of the same kind is
//! replaced, so a snapshot never takes the place of a file that has a cluster's keys.

use std::fs::{File, Metadata};
use std::path::{Path, PathBuf};

use clap::Args;

use super::global::Global;
use super::local::LocalCluster;
use super::maintenance;
use super::show::{MapBuilder, Output, notice};
use crate::ToolError;

/// Compat: `engram cluster` exits with this code if there is no quorum.
const EXIT_NO_QUORUM: u8 = 4;

/// Save this machine's cluster with its keys and settings, or a snapshot of a store, in a file.
#[derive(Args)]
pub(super) struct SaveOptions {
    /// The file to write; an earlier backup of the same kind is replaced.
    file: PathBuf,
}

impl SaveOptions {
    pub(super) fn save_cluster(
        &self,
        output: &Output,
        local: LocalCluster,
        folder: Option<&Path>,
    ) -> Result<(), ToolError> {
        let saved = (local.save)(folder, &self.file).map_err(|cause| {
            notice(format!("engram: {cause}"));
            ToolError::Verdict(1)
        })?;
        let remark = "It holds the cluster's keys: keep it secret, on another machine.";
        self.report(output, "cluster-backup", saved.bytes, remark)?;
        if saved.has_quorum { Ok(()) } else { Err(ToolError::Verdict(EXIT_NO_QUORUM)) }
    }

    pub(super) async fn save_store(
        &self,
        global: &Global,
        local: Option<LocalCluster>,
    ) -> Result<(), ToolError> {
        self.check_replaceable(local)?;
        let part = std::path::absolute(&self.file)?.with_added_extension("engram-part");
        let check = |file: &File| Ok(bbolt::check_trailer(file)?);
        let (bytes, _) = maintenance::save(global, &self.file, &part, check).await?;
        let remark = "It is a snapshot of the store, without certificates or encryption keys.";
        self.report(&global.output, "snapshot", bytes, remark)
    }

    fn check_replaceable(&self, local: Option<LocalCluster>) -> Result<(), ToolError> {
        let is_snapshot = |file: File| bbolt::Database::open(file).is_ok();
        let is_replaceable = |found: &Metadata| {
            found.len() == 0
                || bbolt::has_trailer(found.len()) && File::open(&self.file).is_ok_and(is_snapshot)
        };
        let problem = match self.file.symlink_metadata() {
            Ok(found) if !found.is_file() || !is_replaceable(&found) => "is not a snapshot",
            Ok(_) if local.is_some_and(|it| (it.is_backup)(&self.file)) => {
                "holds a cluster's keys, which a snapshot of the store would lack"
            }
            _ => return Ok(()),
        };
        Err(ToolError::Usage(format!("{} exists, and {problem}", self.file.display())))
    }

    fn report(
        &self,
        output: &Output,
        kind: &str,
        bytes: u64,
        remark: &str,
    ) -> Result<(), ToolError> {
        let name = self.file.display().to_string();
        output.show_line(
            || {
                let saved = MapBuilder::new().with("file", &name).with("kind", kind);
                saved.with("size_bytes", bytes).into()
            },
            || format!("Saved {name} ({} KiB).\n{remark}", bytes >> 10),
        )
    }
}
