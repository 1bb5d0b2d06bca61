//! Kills etcd with SIGKILL under load, and checks that Engram imports the same state from its data
//! directory that etcd recovers from a copy.
//!
//! Invariant: etcd is configured to commit its database so rarely that most acknowledged writes are
//! only in its WAL.
//!
//! Must not know: the format of WAL records.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use super::history::{create_users, probe_permissions, write_history};
use super::load::{WriteLoad, token};
use super::tools::{Tools, start_on, start_on_with_auth, start_on_with_flags};
use super::{Hash, SnapshotsOutcome, SnapshotsPlan, ensure_equal, start_single};
use crate::process::{Member, Programs, ServerKind, cluster};

/// The etcd flags that make its database lag behind its WAL.
const LAGGING: [&str; 2] = ["--backend-batch-interval=1h", "--backend-batch-limit=1000000"];
/// The number of acknowledged writes to wait for before the server is killed.
const WRITES: u64 = 400;
/// The number of additional writes that reach only the WAL and not the database.
const WRITES_BEHIND: u64 = 100;

const ROOT: &str = "root:secret";

/// Runs all checks that import the data directory of a killed etcd.
pub(super) async fn check_killed_etcd(
    tools: &Tools,
    programs: &Programs,
    folder: &Path,
    plan: SnapshotsPlan,
    outcome: &mut SnapshotsOutcome,
) -> Result<()> {
    let folder = folder.join("killed");
    let alone = check_single_member(tools, programs, &folder.join("one"), plan, outcome).await?;
    let third = check_one_of_three(tools, programs, &folder.join("three"), plan, outcome).await?;
    check_damaged_wals(tools, &folder, &alone, &third, outcome)
}

/// Checks the import from a killed single-member etcd with authentication, and returns its data
/// directory.
async fn check_single_member(
    tools: &Tools,
    programs: &Programs,
    folder: &Path,
    plan: SnapshotsPlan,
    outcome: &mut SnapshotsOutcome,
) -> Result<PathBuf> {
    let mut etcd = start_single(programs, ServerKind::Etcd, folder, &LAGGING).await?;
    let url = etcd.client_url().to_owned();
    write_history(&url, plan).await?;
    create_users(tools, &url)?;
    tools.etcdctl(&url, &["auth", "enable"])?;
    tools.etcdctl_as(&url, ROOT, &["user", "add", "bob:secret"])?;
    tools.etcdctl_as(&url, ROOT, &["user", "delete", "bob"])?;
    let load =
        WriteLoad::begin(&url, Some(&token(&url, "root", "secret").await?), plan.seed).await?;
    load.wait_for_writes(WRITES).await?;
    load.write_to_wal_only(WRITES_BEHIND).await?;
    etcd.kill()?;
    let acknowledged = load.end().await?;

    let data = folder.join("m0");
    let copy = tools.path("killed-copy");
    copy_folder(&data, Path::new(&copy))?;
    let mut etcd = start_on_with_auth(tools, ServerKind::Etcd, &copy, ROOT).await?;
    let etcd_state = fetch_authenticated_state(tools, etcd.client_url())?;
    etcd.terminate().await?;
    let hash = tools.etcdutl_hash(&format!("{copy}/member/snap/db"))?;

    let (into, output) =
        tools.import_with_output(&data.display().to_string(), "killed-imported")?;
    outcome.check(
        "etcd's database was behind its log",
        ensure_contains(&output, "was behind its log"),
    );
    outcome.check("a killed etcd's directory has the same hash as after etcd's own restart", {
        ensure_equal(tools.engram_hash(&into)?, hash)
    });
    outcome.check("no acknowledged write is lost", {
        let (_, revision, _): Hash = hash;
        ensure_that(revision >= acknowledged, || {
            format!("revision {acknowledged} was acknowledged, but the data ends at {revision}")
        })
    });
    let mut engram = start_on_with_auth(tools, ServerKind::Engram, &into, ROOT).await?;
    let engram_state = fetch_authenticated_state(tools, engram.client_url())?;
    outcome.check(
        "keys, leases, users and roles are as after etcd's restart",
        ensure_equal(&engram_state, &etcd_state),
    );
    let write = tools.etcdctl_as(engram.client_url(), ROOT, &["put", "later", "x"]);
    outcome.check("Engram accepts writes after the import", write.map(drop));
    engram.terminate().await?;
    outcome.check(
        "the directory imported from a killed etcd passes verification",
        tools.verify(&into),
    );
    Ok(data)
}

/// Checks the import from one member of a killed three-member etcd cluster, and returns that
/// member's data directory.
async fn check_one_of_three(
    tools: &Tools,
    programs: &Programs,
    folder: &Path,
    plan: SnapshotsPlan,
    outcome: &mut SnapshotsOutcome,
) -> Result<PathBuf> {
    fs::create_dir_all(folder)?;
    let mut members = cluster(programs, ServerKind::Etcd, folder, 3, &LAGGING)?;
    members.iter_mut().try_for_each(Member::start)?;
    for member in &mut members {
        member.ready().await?;
    }
    let url = members[1].client_url().to_owned();
    write_history(&url, SnapshotsPlan { keys: plan.keys / 4 + 50, ..plan }).await?;
    let load = WriteLoad::begin(&url, None, plan.seed).await?;
    load.wait_for_writes(WRITES).await?;
    load.write_to_wal_only(WRITES_BEHIND).await?;
    members.iter_mut().try_for_each(Member::kill)?;
    load.end().await?;

    let data = folder.join("m0");
    let copy = tools.path("three-copy");
    copy_folder(&data, Path::new(&copy))?;
    let mut etcd =
        start_on_with_flags(programs, ServerKind::Etcd, &copy, &["--force-new-cluster"]).await?;
    etcd.terminate().await?;
    let hash = tools.etcdutl_hash(&format!("{copy}/member/snap/db"))?;

    let (into, output) = tools.import_with_output(&data.display().to_string(), "three-imported")?;
    outcome.check(
        "a member's database was behind its log",
        ensure_contains(&output, "was behind its log"),
    );
    outcome.check("one member of three has the same hash as an etcd that continues alone", {
        ensure_equal(tools.engram_hash(&into)?, hash)
    });
    let mut engram = start_on(programs, ServerKind::Engram, &into).await?;
    let url = engram.client_url();
    outcome.check("Engram returns that hash", ensure_equal(tools.endpoint_hash(url)?, hash));
    engram.terminate().await?;
    Ok(data)
}

/// Checks that WALs with damage that a crash cannot cause are rejected without writing anything,
/// and that a torn tail is accepted.
fn check_damaged_wals(
    tools: &Tools,
    folder: &Path,
    data: &Path,
    other: &Path,
    outcome: &mut SnapshotsOutcome,
) -> Result<()> {
    let files = |of: &Path| -> Result<Vec<(String, Vec<u8>)>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(of.join("member/wal"))? {
            let name = entry?.file_name().into_string().ok().context("a plain name")?;
            if name.ends_with(".wal") {
                let mut bytes = fs::read(of.join("member/wal").join(&name))?;
                let end = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
                bytes.truncate(end);
                files.push((name, bytes));
            }
        }
        files.sort();
        Ok(files)
    };
    let (own, foreign) = (files(data)?, files(other)?);
    let (name, whole) = own.first().context("a log has a file")?;
    let mut flipped = whole.clone();
    flipped[whole.len() / 2] ^= 0x55;
    let one = |bytes: &[u8]| vec![(name.clone(), bytes.to_vec())];
    let third = "0000000000000002-0000000000000000.wal".to_owned();
    let cases = [
        ("flipped", one(&flipped)),
        ("short", one(&whole[..400])),
        ("foreign", foreign),
        ("no-log", one(b"no log of any kind")),
        ("gap", vec![(name.clone(), whole.clone()), (third, whole.clone())]),
        ("empty", Vec::new()),
    ];
    let from = data.display().to_string();
    for (case, files) in cases {
        let wal = write_log(&folder.join(case), &files)?;
        let rejected =
            tools.expect_import_failure(&from, &["--from-wal-dir", &wal], "etcd's log in");
        outcome.check(&format!("a log that is {case} is rejected"), rejected);
    }
    let torn = write_log(&folder.join("torn"), &one(&whole[..whole.len() - 5]))?;
    let output = tools.import_flags(&from, "torn-imported", &["--from-wal-dir", &torn])?.1;
    outcome.check("a torn last write is accepted", ensure_contains(&output, "is torn"));
    Ok(())
}

fn write_log(folder: &Path, files: &[(String, Vec<u8>)]) -> Result<String> {
    fs::create_dir_all(folder)?;
    for (name, bytes) in files {
        fs::write(folder.join(name), bytes)?;
    }
    Ok(folder.display().to_string())
}

/// Returns the keys, leases and effective permissions of a server with authentication enabled.
fn fetch_authenticated_state(tools: &Tools, url: &str) -> Result<Vec<String>> {
    let mut known = probe_permissions(tools, url)?;
    let all = tools.etcdctl_as(url, ROOT, &["get", "", "--prefix", "-w", "json"])?;
    known.push(serde_json::from_str::<serde_json::Value>(&all)?["kvs"].to_string());
    let leases = tools.etcdctl_as(url, ROOT, &["lease", "list"])?;
    let mut leases: Vec<&str> = leases.lines().collect();
    leases.sort_unstable();
    known.push(leases.join(" "));
    Ok(known)
}

/// Copies a directory recursively, skipping etcd's preallocated `.tmp` files.
fn copy_folder(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let path = entry?.path();
        let target = to.join(path.file_name().context("a name")?);
        match path.is_dir() {
            true => copy_folder(&path, &target)?,
            false if path.extension().is_some_and(|extension| extension == "tmp") => {}
            false => drop(fs::copy(&path, &target)?),
        }
    }
    Ok(())
}

fn ensure_contains(output: &str, expected: &str) -> Result<()> {
    ensure_that(output.contains(expected), || {
        format!("{expected:?} is missing from the output: {output}")
    })
}

fn ensure_that(condition: bool, otherwise: impl FnOnce() -> String) -> Result<()> {
    ensure!(condition, "{}", otherwise());
    Ok(())
}
