//! A member that starts on a stopped etcd's data directory, when it may.
//!
//! ```text
//! <data-dir>/member       etcd's, until ours is whole
//! <data-dir>/member.new   ours, while it is made
//! <data-dir>/member.etcd  etcd's, afterwards: the way back
//! ```
//!
//! Invariant: whenever the process ends, the next start finds etcd's files whole, or ours.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use cluster_tools::util::{TakeOver, take_over};
use server::config::ServerConfig;

use super::data_dir;
use super::wiring::STATES;

/// Makes the data directory a member's of ours, if it is etcd's and that is allowed; or ends what
/// an earlier start began.
///
/// *Errors*: etcd runs in it, its files are damaged, or its member is one of several.
pub(crate) fn begin(config: &ServerConfig) -> Result<()> {
    let top = config.data_dir.as_path();
    let (member, new, aside) =
        (top.join("member"), top.join("member.new"), top.join("member.etcd"));
    let is_wanted = config.import_etcd_data && data_dir::is_etcds(top);
    // Order: also without the flag. An empty store would begin beside the data otherwise.
    let is_half_done = !member.exists() && new.exists() && aside.exists();
    if !is_wanted && !is_half_done {
        return Ok(());
    }
    let _lock = data_dir::lock(top)?;
    if is_wanted {
        ensure!(!aside.exists(), "{} is left from an earlier take-over", aside.display());
        make(config, &new)?;
        fs::rename(&member, &aside)
            .with_context(|| format!("cannot put etcd's files aside, to {}", aside.display()))?;
        tracing::info!(path = %aside.display(), "etcd's own files are kept for a rollback");
    }
    fs::rename(&new, &member).with_context(|| format!("cannot make {}", member.display()))?;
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

/// A log directory outside may have got its owner before an earlier try ended.
fn forget_unfinished(log: &PathBuf) {
    let names = fs::read_dir(log).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let has_log = names.into_iter().any(|name| name.to_string_lossy().ends_with(".log"));
    if !has_log {
        // What is not there need not be removed.
        drop(fs::remove_file(log.join("identity")));
    }
}
