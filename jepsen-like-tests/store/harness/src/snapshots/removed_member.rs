//! Checks that the ID of a removed member is kept in Engram's snapshot files, as etcd keeps it
//! permanently.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};

use super::tools::{Tools, start_on};
use super::{SnapshotsOutcome, start_single};
use crate::process::{Programs, ServerKind};

/// Adds a learner, removes it, and checks that saved snapshots list its ID as removed.
pub(super) async fn check_removed_member(
    tools: &Tools,
    programs: &Programs,
    folder: &Path,
    outcome: &mut SnapshotsOutcome,
) -> Result<()> {
    let mut engram = start_single(programs, ServerKind::Engram, &folder.join("left"), &[]).await?;
    let url = engram.client_url().to_owned();
    let peer = "--peer-urls=http://127.0.0.1:1";
    let added = tools.etcdctl(&url, &["member", "add", "gone", "--learner", peer])?;
    let id = added.split_whitespace().nth(1).context("the output has no member ID")?;
    tools.etcdctl(&url, &["put", "key", "value"])?;
    let mark = format!("{}removed", id.trim_start_matches('0')).into_bytes();
    let names = |file: &str| -> Result<bool> {
        Ok(std::fs::read(file)?.windows(mark.len()).any(|window| window == mark))
    };
    let before = tools.save(&url, "before.db")?;
    tools.etcdctl(&url, &["member", "remove", id])?;
    let after = tools.save(&url, "after.db")?;
    let listed = (names(&before)?, names(&after)?);
    outcome.check(
        "a removed member is in members_removed",
        super::ensure_equal(listed, (false, true)),
    );
    engram.kill()?;
    engram.start()?;
    engram.ready().await?;
    let again = tools.save(&url, "again-after.db")?;
    outcome.check(
        "the removed member is still listed after a restart",
        super::ensure_equal(names(&again)?, true),
    );
    engram.terminate().await?;
    outcome.check(
        "both tools report the same status for that file",
        tools.check_statuses_agree(&after),
    );
    let data = tools.etcdutl_restore(&after, "left-restored", &[])?;
    let mut etcd = start_on(programs, ServerKind::Etcd, &data).await?;
    let value = tools.etcdctl(etcd.client_url(), &["get", "key", "--print-value-only"])?;
    etcd.terminate().await?;
    outcome.check("etcd serves that file", {
        ensure!(value.trim() == "value", "{value}");
        Ok(())
    });
    Ok(())
}
