//! Takes over a stopped etcd's data directory when a member starts on it with `--import-etcd-data`.
//!
//! ```text
//! <data-dir>/member       etcd's files, until Engram's are complete
//! <data-dir>/member.new   Engram's files, while they are written
//! <data-dir>/member.etcd  etcd's files afterwards, kept for a rollback
//! ```
//!
//! Invariant: wherever the process is interrupted, the next start finds a complete set of either
//! etcd's or Engram's files.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use cluster_tools::util::{TakeOver, take_over};
use server::config::ServerConfig;

use super::data_dir;
use super::wiring::STATES;

/// Converts an etcd data directory to Engram's format if the flag allows it, or completes a
/// conversion that an earlier start began.
///
/// *Errors*: etcd is running in the directory, its files are corrupt, or its member is one of
/// several.
pub(crate) fn begin(config: &ServerConfig) -> Result<()> {
    let top = config.data_dir.as_path();
    let (member, new, aside) =
        (top.join("member"), top.join("member.new"), top.join("member.etcd"));
    let is_wanted = config.import_etcd_data && data_dir::is_etcds(top);
    // Order: an interrupted conversion is completed even without the flag. Otherwise an empty store
    // would start next to the data.
    let is_half_done = !member.exists() && new.exists() && aside.exists();
    if !is_wanted && !is_half_done {
        return Ok(());
    }
    let _lock = data_dir::lock(top)?;
    if is_wanted {
        ensure!(!aside.exists(), "{} is left from an earlier take-over", aside.display());
        make(config, &new)?;
        fs::rename(&member, &aside)
            .with_context(|| format!("cannot move etcd's files to {}", aside.display()))?;
        tracing::info!(path = %aside.display(), "etcd's own files are kept for a rollback");
    }
    fs::rename(&new, &member).with_context(|| format!("cannot create {}", member.display()))?;
    File::open(top)?.sync_all()?;
    Ok(())
}

fn make(config: &ServerConfig, new: &Path) -> Result<()> {
    let top = config.data_dir.as_path();
    tracing::info!(path = %top.display(), "taking over the data directory of etcd");
    if new.exists() {
        fs::remove_dir_all(new).with_context(|| format!("cannot clear {}", new.display()))?;
    }
    let log = config.wal_dir.clone().unwrap_or_else(|| new.join("raft"));
    forget_unfinished(&log);
    let plan = TakeOver {
        from: top,
        from_wal_dir: config.wal_dir.as_deref(),
        state: new.join("state"),
        log,
        alone: config.force_new_cluster,
    };
    let taken =
        take_over(STATES, &plan).with_context(|| format!("cannot take over {}", top.display()))?;
    for remark in taken.remarks {
        tracing::warn!("{remark}");
    }
    tracing::info!(
        revision = taken.revision,
        keys = taken.keys,
        "took over the data directory of etcd"
    );
    Ok(())
}

/// Removes the identity file that an interrupted earlier attempt may have left in an external log
/// directory.
fn forget_unfinished(log: &PathBuf) {
    let names = fs::read_dir(log).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let has_log = names.into_iter().any(|name| name.to_string_lossy().ends_with(".log"));
    if !has_log {
        // The error is ignored, because the file may not exist.
        drop(fs::remove_file(log.join("identity")));
    }
}
