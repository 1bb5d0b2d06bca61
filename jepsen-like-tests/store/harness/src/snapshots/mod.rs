//! Tests snapshot export and import with real binaries: etcdutl restores and etcd serves what
//! Engram saves, Engram imports what etcd saves, and the hashes are equal.
//!
//! Invariant: a history is generated once, on one server; everything else is read from files or
//! queried.
//!
//! Must not know: the internal format of a snapshot file.

mod history;
mod killed;
mod live;
mod load;
mod removed_member;
mod tools;

use std::path::Path;

use anyhow::{Result, ensure};

use self::history::{create_users, fetch_contents, users, write_history};
use self::tools::{Tools, start_on, start_on_with_auth};
use crate::process::{Member, Programs, ServerKind, cluster};

/// The size and the seed of the data that the snapshots suite generates.
#[derive(Debug, Clone, Copy)]
pub struct SnapshotsPlan {
    /// The number of regular keys in the history, in addition to a few special keys. Their values
    /// average half a kilobyte.
    pub keys: u64,
    /// The seed for the keys, the values and the order of changes.
    pub seed: u64,
}

/// The result of the snapshots suite.
#[derive(Debug, Default)]
pub struct SnapshotsOutcome {
    /// The number of checks that passed.
    pub passed: u64,
    /// The descriptions of the checks that failed.
    pub failed: Vec<String>,
}

impl SnapshotsOutcome {
    fn check(&mut self, what: &str, result: Result<()>) {
        match result {
            Ok(()) => self.passed += 1,
            Err(error) => self.failed.push(format!("{what}: {error:#}")),
        }
    }
}

/// Runs all checks of the snapshots suite.
///
/// *Errors*: a server could not be started or a file could not be created.
pub async fn run(
    programs: &Programs,
    folder: &Path,
    plan: SnapshotsPlan,
) -> Result<SnapshotsOutcome> {
    let tools = Tools::new(programs, folder);
    let mut outcome = SnapshotsOutcome::default();
    let saved = check_export(&tools, programs, folder, plan, &mut outcome).await?;
    check_import(&tools, programs, &saved, &mut outcome).await?;
    check_auth_round_trip(&tools, programs, &saved, &mut outcome).await?;
    check_three_member_restore(&tools, programs, &saved, &mut outcome).await?;
    check_bumped_revision(&tools, programs, &saved, &mut outcome).await?;
    check_damaged_files(&tools, &saved, &mut outcome)?;
    removed_member::check_removed_member(&tools, programs, folder, &mut outcome).await?;
    killed::check_killed_etcd(&tools, programs, folder, plan, &mut outcome).await?;
    live::check_live_copy(&tools, programs, folder, plan, &mut outcome).await?;
    live::check_stalled_copy(programs, folder, plan, &mut outcome).await?;
    Ok(outcome)
}

/// A saved snapshot file, with the hash and contents that the server reported for it.
struct SavedSnapshot {
    file: String,
    hash: Hash,
    contents: history::ServerContents,
}

/// A `HashKV` result: the hash, the revision and the compacted revision.
type Hash = (u32, i64, i64);

/// Saves a snapshot from Engram, and checks that etcd's tools restore it and that etcd serves it.
async fn check_export(
    tools: &Tools,
    programs: &Programs,
    folder: &Path,
    plan: SnapshotsPlan,
    outcome: &mut SnapshotsOutcome,
) -> Result<SavedSnapshot> {
    let mut engram = start_single(programs, ServerKind::Engram, &folder.join("first"), &[]).await?;
    write_history(engram.client_url(), plan).await?;
    let file = tools.save(engram.client_url(), "engram.db")?;
    let hash = tools.endpoint_hash(engram.client_url())?;
    let contents = fetch_contents(tools, engram.client_url())?;
    engram.terminate().await?;
    outcome.check("etcdutl accepts the file", tools.etcdutl_status(&file).map(drop));
    outcome
        .check("both tools report the same status for the file", tools.check_statuses_agree(&file));
    outcome.check(
        "etcdutl hashes the file as the server did",
        ensure_equal(tools.etcdutl_hash(&file)?, hash),
    );
    outcome.check("engram util hashes it so too", ensure_equal(tools.engram_hash(&file)?, hash));
    let data = tools.etcdutl_restore(&file, "restored", &[])?;
    let mut etcd = start_on(programs, ServerKind::Etcd, &data).await?;
    let url = etcd.client_url().to_owned();
    outcome.check("etcd returns the same HashKV", ensure_equal(tools.endpoint_hash(&url)?, hash));
    outcome
        .check("etcd holds the same data", ensure_equal(&fetch_contents(tools, &url)?, &contents));
    outcome.check("etcd accepts writes", tools.etcdctl(&url, &["put", "later", "x"]).map(drop));
    etcd.terminate().await?;
    Ok(SavedSnapshot { file, hash, contents })
}

/// Checks imports from etcd into Engram: a snapshot, a data directory, a directory in use, and the
/// directory of a killed etcd.
async fn check_import(
    tools: &Tools,
    programs: &Programs,
    saved: &SavedSnapshot,
    outcome: &mut SnapshotsOutcome,
) -> Result<()> {
    let data = tools.etcdutl_restore(&saved.file, "source", &[])?;
    let mut etcd = start_on(programs, ServerKind::Etcd, &data).await?;
    let url = etcd.client_url().to_owned();
    tools.etcdctl(&url, &["put", "only/etcd", "wrote this"])?;
    create_users(tools, &url)?;
    let known = users(tools, &url)?;
    let file = tools.save(&url, "etcd.db")?;
    let (hash, contents) = (tools.endpoint_hash(&url)?, fetch_contents(tools, &url)?);
    outcome.check(
        "a running etcd's directory is rejected",
        tools.expect_import_failure(&data, &[], "in use"),
    );
    etcd.kill()?;
    let killed = tools.import(&data, "killed")?;
    outcome.check(
        "a killed etcd's directory has every acknowledged write",
        ensure_equal(tools.engram_hash(&killed)?, hash),
    );
    etcd.start()?;
    etcd.ready().await?;
    etcd.terminate().await?;
    for (what, from) in [("a snapshot", file.as_str()), ("a data directory", data.as_str())] {
        let into = tools.import(from, &format!("imported {what}"))?;
        outcome.check(
            &format!("the directory created from {what} has etcd's hash"),
            ensure_equal(tools.engram_hash(&into)?, hash),
        );
        let mut engram = start_on(programs, ServerKind::Engram, &into).await?;
        let url = engram.client_url().to_owned();
        outcome.check(
            &format!("Engram returns etcd's HashKV after {what}"),
            ensure_equal(tools.endpoint_hash(&url)?, hash),
        );
        outcome.check(
            &format!("Engram holds the same data after {what}"),
            ensure_equal(&fetch_contents(tools, &url)?, &contents),
        );
        outcome.check(
            "every subcommand rejects a directory in use",
            tools.expect_in_use_failures(&into),
        );
        let again = tools.save(&url, "again.db")?;
        engram.terminate().await?;
        outcome.check("the directory passes verification", tools.verify(&into));
        let data = tools.etcdutl_restore(&again, &format!("returned {what}"), &[])?;
        let mut etcd = start_on(programs, ServerKind::Etcd, &data).await?;
        let kept = users(tools, etcd.client_url())?;
        outcome.check(
            &format!("users and roles are preserved after {what}"),
            ensure_equal(&kept, &known),
        );
        etcd.terminate().await?;
    }
    Ok(())
}

/// Checks that enabled authentication and its permissions survive a move from etcd to Engram and
/// back.
async fn check_auth_round_trip(
    tools: &Tools,
    programs: &Programs,
    saved: &SavedSnapshot,
    outcome: &mut SnapshotsOutcome,
) -> Result<()> {
    let root = "root:secret";
    let data = tools.etcdutl_restore(&saved.file, "guarded", &[])?;
    let mut etcd = start_on(programs, ServerKind::Etcd, &data).await?;
    let url = etcd.client_url().to_owned();
    create_users(tools, &url)?;
    tools.etcdctl(&url, &["auth", "enable"])?;
    let rights = history::probe_permissions(tools, &url)?;
    let file = tools.save_as(&url, root, "guarded.db")?;
    etcd.terminate().await?;
    let into = tools.import(&file, "guarded-engram")?;
    let mut engram = start_on_with_auth(tools, ServerKind::Engram, &into, root).await?;
    let engram_rights = history::probe_permissions(tools, engram.client_url())?;
    outcome.check("Engram guards what etcd guarded", ensure_equal(&engram_rights, &rights));
    let back = tools.save_as(engram.client_url(), root, "guarded-back.db")?;
    engram.terminate().await?;
    let data = tools.etcdutl_restore(&back, "guarded-back", &[])?;
    let mut etcd = start_on_with_auth(tools, ServerKind::Etcd, &data, root).await?;
    let etcd_rights = history::probe_permissions(tools, etcd.client_url())?;
    outcome.check("etcd guards what Engram guarded", ensure_equal(&etcd_rights, &rights));
    etcd.terminate().await?;
    Ok(())
}

/// Checks that three members restored from one snapshot file form a cluster with the full history.
async fn check_three_member_restore(
    tools: &Tools,
    programs: &Programs,
    saved: &SavedSnapshot,
    outcome: &mut SnapshotsOutcome,
) -> Result<()> {
    let founders = tools::founders(3)?;
    let cluster: Vec<String> =
        founders.iter().map(|member| format!("{}={}", member.name, member.peer)).collect();
    let mut members = Vec::new();
    for founder in &founders {
        let data = tools.import_as(&saved.file, founder, &cluster.join(","))?;
        members.push(tools::member_on(programs, ServerKind::Engram, &data, founder));
    }
    members.iter_mut().try_for_each(Member::start)?;
    for member in &mut members {
        member.ready().await?;
    }
    for member in &members {
        let url = member.client_url();
        outcome.check(
            "an initial member has the file's hash",
            ensure_equal(tools.endpoint_hash(url)?, saved.hash),
        );
        outcome.check(
            "an initial member holds the file's data",
            ensure_equal(&fetch_contents(tools, url)?, &saved.contents),
        );
    }
    for member in &mut members {
        member.kill()?;
    }
    Ok(())
}

/// Checks that etcdutl and Engram produce the same result when restoring with `--bump-revision`.
async fn check_bumped_revision(
    tools: &Tools,
    programs: &Programs,
    saved: &SavedSnapshot,
    outcome: &mut SnapshotsOutcome,
) -> Result<()> {
    let flags = ["--bump-revision", "1000000", "--mark-compacted"];
    let etcd_data = tools.etcdutl_restore(&saved.file, "raised-etcd", &flags)?;
    let mut etcd = start_on(programs, ServerKind::Etcd, &etcd_data).await?;
    let hash = tools.endpoint_hash(etcd.client_url())?;
    etcd.terminate().await?;
    let engram_data = tools.engram_restore(&saved.file, "raised-engram", &flags)?;
    outcome.check(
        "both tools produce the same hash with a bumped revision",
        ensure_equal(tools.engram_hash(&engram_data)?, hash),
    );
    outcome.check(
        "the revision is bumped by the requested amount",
        ensure_equal(hash.1, saved.hash.1 + 1_000_000),
    );
    Ok(())
}

/// Checks that truncated and corrupted snapshot files are rejected.
fn check_damaged_files(
    tools: &Tools,
    saved: &SavedSnapshot,
    outcome: &mut SnapshotsOutcome,
) -> Result<()> {
    let whole = std::fs::read(&saved.file)?;
    let mut altered = 0;
    for at in (0..whole.len()).step_by((whole.len() / 24).max(4096)) {
        let cut = tools.file("cut.db", &whole[..at])?;
        outcome.check(&format!("cut at {at}"), tools.expect_restore_failure(&cut));
        let mut bytes = whole.clone();
        bytes[at] ^= 0x55;
        altered += 1;
        let file = tools.file("altered.db", &bytes)?;
        outcome.check(&format!("altered at {at}"), tools.expect_restore_failure(&file));
    }
    ensure!(altered > 2, "the file is too short to be cut");
    Ok(())
}

/// Starts a fresh single-member cluster and waits until it is ready.
async fn start_single(
    programs: &Programs,
    kind: ServerKind,
    folder: &Path,
    extra: &[&str],
) -> Result<Member> {
    std::fs::create_dir_all(folder)?;
    let mut member = cluster(programs, kind, folder, 1, extra)?.remove(0);
    member.start()?;
    member.ready().await?;
    Ok(member)
}

fn ensure_equal<T: PartialEq + std::fmt::Debug>(one: T, other: T) -> Result<()> {
    ensure!(one == other, "{one:?} instead of {other:?}");
    Ok(())
}
