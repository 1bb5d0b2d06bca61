//! Tests a running member whose disk fills up, has no space for the log, or fails a sync (row 50).
//!
//! The first three cases preload a small C library, so that the disk fails for one process only.
//! The last two cases use a private file system that is full to the last block. Where mounting is
//! not permitted, they are skipped and reported as skipped. With its reserve, the member survives
//! such a file system; the invariants describe the other cases.
//!
//! Invariants: a write that hit the failure is never acknowledged. The member exits with one line
//! that names the file and the cause. A failed sync is never retried. Once space is available
//! again, all acknowledged writes are there.
//!
//! Must not know: which file is written when.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use proto::etcdserverpb as pb;
use rand::{Rng as _, SeedableRng as _};
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;

use super::{BadInputOutcome, guard};
use crate::process::machine::build_library;
use crate::process::{Member, POLL, Programs, ServerKind, cluster, dial};

/// The number of puts before the disk starts to fail.
const PUTS_BEFORE: u64 = 5;
/// The limit on acknowledged puts. After the fault, a member may still accept a few into memory and
/// into its preallocated log.
const PUTS_MAX: u64 = 20;
const VALUE_BYTES: usize = 200_000;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The size of the private file system, which fits a member's log, its reserve and some state.
const DISK: &str = "200M";

const MOUNTED: &str = "a full file system";
const RESERVED: &str = "a full file system with a reserve";
const NO_SPACE: &str = "No space left on device";

/// The name of a check, the fault for the preloaded library, and the cause the member must report.
const CASES: &[(&str, &str, &str)] = &[
    ("a disk that fills up", "grow", NO_SPACE),
    ("a disk without space for the log", "log", NO_SPACE),
    ("a disk that fails a sync", "sync", "Input/output error"),
];

/// A member whose disk can be made to fail, and the same member with a healthy disk.
struct FaultyDisk {
    failing: Member,
    healed: Member,
    fails: DiskFault,
}

/// The way in which a member's disk is made to fail.
enum DiskFault {
    /// The fault starts when its name is written to this control file.
    ByControlFile(PathBuf, &'static str),
    /// The fault starts when this file takes up all free space.
    Filled(PathBuf),
}

/// Runs all disk cases concurrently, because most of their time is spent waiting.
pub(super) async fn run(
    programs: &Programs,
    folder: &Path,
    outcome: &mut BadInputOutcome,
) -> Result<()> {
    std::fs::create_dir_all(folder)?;
    let folder = &folder.canonicalize()?;
    let shim = &build_library(folder, "room", include_str!("room.c"))?;
    let runs = CASES.iter().map(|(name, fault, cause)| async move {
        let disk = preloaded(programs, &folder.join(fault), shim, fault)?;
        anyhow::Ok((*name, check_failure(disk, cause).await))
    });
    let runs = futures::future::join_all(runs);
    let start = folder.join("start");
    let (runs, started) = tokio::join!(runs, check_start_on_full_disk(programs, &start, shim));
    for run in runs {
        let (name, result) = run?;
        outcome.check(50, name, result);
    }
    outcome.check(50, "a start on a full disk", started);
    match own_disk(programs, &folder.join("reserved"), 0)? {
        Ok(disk) => outcome.check(50, RESERVED, check_reserve(disk).await),
        Err(reason) => outcome.skip(50, RESERVED, &reason.to_string()),
    }
    // The write must reach the full disk, so the check of free space is off.
    match own_disk(programs, &folder.join("own"), -1)? {
        Ok(disk) => outcome.check(50, MOUNTED, check_failure(disk, NO_SPACE).await),
        Err(reason) => outcome.skip(50, MOUNTED, &reason.to_string()),
    }
    Ok(())
}

/// Builds a member whose disk calls go through the preloaded library.
fn preloaded(
    programs: &Programs,
    folder: &Path,
    shim: &Path,
    fault: &'static str,
) -> Result<FaultyDisk> {
    std::fs::create_dir_all(folder)?;
    let healed = cluster(programs, ServerKind::Engram, folder, 1, &[])?.remove(0);
    let control = folder.join("control");
    let before = vec![
        format!("LD_PRELOAD={}", shim.display()),
        format!("ROOM_TOLD={}", control.display()),
        format!("ROOM_UNDER={}", folder.join("m0/").display()),
    ];
    let failing = run_by("env", before, programs, &healed);
    Ok(FaultyDisk { failing, healed, fails: DiskFault::ByControlFile(control, fault) })
}

/// Returns the same member, launched through a wrapper program.
fn run_by(program: &str, mut before: Vec<String>, programs: &Programs, healthy: &Member) -> Member {
    before.push(programs.engram.display().to_string());
    before.extend(healthy.arguments().iter().cloned());
    let url = healthy.client_url().to_owned();
    Member::new(program.into(), before, healthy.log().to_owned(), url)
}

/// Builds a member on a private, file-backed file system that only its process sees. The inner
/// error explains why that is not possible here.
fn own_disk(programs: &Programs, folder: &Path, min_free_bytes: i64) -> Result<Result<FaultyDisk>> {
    std::fs::create_dir_all(folder.join("m0"))?;
    let (image, mounted) = (folder.join("image"), folder.join("m0"));
    let shell = |script: String| {
        let script = format!(
            "set -e; PATH=$PATH:/usr/sbin:/sbin; mount -o loop {} {}; {script}",
            image.display(),
            mounted.display()
        );
        vec!["--mount".to_owned(), "sh".to_owned(), "-c".to_owned(), script]
    };
    let created = format!(
        "PATH=$PATH:/usr/sbin:/sbin; truncate -s {DISK} {0} && mkfs.ext4 -q -F -m 0 {0}",
        image.display()
    );
    let created = Command::new("sh").args(["-c", &created]).output()?;
    let tried = Command::new("unshare").args(shell("true".to_owned())).output();
    match (created, tried) {
        (created, Ok(tried)) if created.status.success() && tried.status.success() => {}
        (created, tried) => {
            let tried = tried.map(|tried| tried.stderr).unwrap_or_default();
            let complaint = [created.stderr, tried].concat();
            return Ok(Err(anyhow::anyhow!("{}", String::from_utf8_lossy(&complaint).trim())));
        }
    }
    let mut healthy = cluster(programs, ServerKind::Engram, folder, 1, &[])?.remove(0);
    // Use a subfolder, because the root of the file system contains `lost+found`.
    healthy.add_argument(format!("--data-dir={}", mounted.join("data").display()));
    healthy.add_argument(format!("--min-free-disk-bytes={min_free_bytes}"));
    let ballast = mounted.join("ballast");
    let started = |script: &str| {
        run_by("unshare", shell(format!("{script} exec \"$0\" \"$@\"")), programs, &healthy)
    };
    let (failing, healed) = (started(""), started(&format!("rm {};", ballast.display())));
    Ok(Ok(FaultyDisk { failing, healed, fails: DiskFault::Filled(ballast) }))
}

impl DiskFault {
    /// Starts the disk fault.
    fn begin(&self, member: &Member) -> Result<()> {
        let ballast = match self {
            DiskFault::ByControlFile(control, fault) => return Ok(std::fs::write(control, fault)?),
            DiskFault::Filled(ballast) => format!("of={}", ballast.display()),
        };
        let pid = member.pid().context("it runs")?.to_string();
        let mut fill = Command::new("nsenter");
        fill.args(["--mount", "--target", &pid, "dd", "if=/dev/zero", &ballast, "bs=64k"]);
        let filled = fill.output()?;
        let complaint = String::from_utf8_lossy(&filled.stderr);
        ensure!(complaint.contains(NO_SPACE), "there is still space: {complaint}");
        Ok(())
    }

    /// Ends a fault that a control file triggered, and checks that a failed sync was not retried.
    fn end(&self) -> Result<()> {
        let DiskFault::ByControlFile(control, fault) = self else { return Ok(()) };
        std::fs::remove_file(control)?;
        if *fault == "sync" {
            let tries = std::fs::read_to_string(control.with_extension("syncs"))?.lines().count();
            ensure!(tries == 1, "the sync that failed was tried {tries} times");
        }
        Ok(())
    }
}

/// Returns an incompressible value for a put.
fn value(number: u64) -> Vec<u8> {
    let mut value = vec![0; VALUE_BYTES];
    rand_chacha::ChaCha8Rng::seed_from_u64(number).fill_bytes(&mut value);
    value
}

fn key(number: u64) -> String {
    format!("k{number:03}")
}

async fn check_failure(mut disk: FaultyDisk, cause: &str) -> Result<()> {
    let member = &mut disk.failing;
    member.start()?;
    member.ready().await?;
    let channel = dial(member.client_url()).await?;
    let (mut kv, mut maintenance) =
        (KvClient::new(channel.clone()), MaintenanceClient::new(channel));
    let mut acknowledged = 0;
    loop {
        if acknowledged == PUTS_BEFORE {
            disk.fails.begin(member)?;
        }
        let (key, value) = (key(acknowledged).into(), value(acknowledged).into());
        let put = kv.put(pb::PutRequest { key, value, ..Default::default() });
        match tokio::time::timeout(RESPONSE_TIMEOUT, put).await.context("a put hangs")? {
            Ok(_) => acknowledged += 1,
            Err(_) => break,
        }
        ensure!(acknowledged < PUTS_MAX, "{acknowledged} puts are acknowledged");
        // Force the data that still fitted into memory and the log to be written to the state
        // files.
        if acknowledged > PUTS_BEFORE {
            let written = maintenance.defragment(pb::DefragmentRequest {}).await;
            ensure!(written.is_err(), "defragmented on a full disk");
        }
    }
    ensure!(acknowledged >= PUTS_BEFORE, "put {acknowledged}: {}", member.tail());
    expect_error_exit(member, cause).await?;
    disk.fails.end()?;
    let member = &mut disk.healed;
    member.start()?;
    member.ready().await.context("restarting with free space")?;
    let mut kv =
        KvClient::new(dial(member.client_url()).await?).max_decoding_message_size(2 * VALUE_BYTES);
    for number in 0..acknowledged {
        let range = pb::RangeRequest { key: key(number).into(), ..Default::default() };
        let found = kv.range(range).await?.into_inner().kvs.pop().map(|pair| pair.value);
        let same = found.is_some_and(|found| *found == value(number)[..]);
        ensure!(same, "put {number} of {acknowledged} was acknowledged, and is not there");
    }
    kv.put(pb::PutRequest { key: "a".into(), value: "b".into(), ..Default::default() }).await?;
    guard::check_no_panic(member)?;
    member.kill()
}

/// Checks that a member whose disk another program has filled rejects new data, frees space, starts
/// again, and accepts writes without a command once the other program's file is gone.
async fn check_reserve(mut disk: FaultyDisk) -> Result<()> {
    let put = |number| pb::PutRequest {
        key: key(number).into(),
        value: value(number).into(),
        ..Default::default()
    };
    let member = &mut disk.failing;
    member.start()?;
    member.ready().await?;
    let channel = dial(member.client_url()).await?;
    let mut kv = KvClient::new(channel.clone());
    kv.put(put(0)).await?;
    disk.fails.begin(member)?;
    crate::pause::until("the rejection of a put", RESPONSE_TIMEOUT, async || {
        match kv.clone().put(put(1)).await {
            Err(status) if status.code() == tonic::Code::ResourceExhausted => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await?;
    let delete = pb::DeleteRangeRequest { key: key(0).into(), ..Default::default() };
    let revision = kv.delete_range(delete).await?.into_inner().header.context("a header")?.revision;
    kv.compact(pb::CompactionRequest { revision, physical: true }).await?;
    MaintenanceClient::new(channel).defragment(pb::DefragmentRequest {}).await?;
    disk.fails.begin(member)?;
    member.kill()?;
    member.start()?;
    member.ready().await.context("restarting on the full disk")?;
    member.kill()?;
    let member = &mut disk.healed;
    member.start()?;
    member.ready().await.context("restarting with free space")?;
    KvClient::new(dial(member.client_url()).await?).put(put(2)).await?;
    guard::check_no_panic(member)?;
    member.kill()
}

/// Checks that a fresh member fails to start on a full disk, and starts once there is space.
async fn check_start_on_full_disk(programs: &Programs, folder: &Path, shim: &Path) -> Result<()> {
    let mut disk = preloaded(programs, folder, shim, "grow")?;
    disk.fails.begin(&disk.failing)?;
    disk.failing.start()?;
    expect_error_exit(&mut disk.failing, NO_SPACE).await?;
    disk.fails.end()?;
    disk.healed.start()?;
    disk.healed.ready().await.context("restarting with free space")?;
    disk.healed.kill()
}

/// Checks that the member exits by itself with code 1 and prints one line that names the file and
/// the cause.
async fn expect_error_exit(member: &mut Member, cause: &str) -> Result<()> {
    let deadline = Instant::now() + EXIT_TIMEOUT;
    let status = loop {
        if let Some(status) = member.status()? {
            break status;
        }
        ensure!(Instant::now() < deadline, "the member does not exit: {}", member.tail());
        crate::pause::pause(POLL).await;
    };
    guard::check_no_panic(member)?;
    let output = String::from_utf8_lossy(&std::fs::read(member.log())?).into_owned();
    let lines: Vec<_> = output.lines().filter(|line| line.starts_with("engram: ")).collect();
    let [line] = lines.as_slice() else { bail!("{} lines instead of one: {output}", lines.len()) };
    let named = line.contains("/m0/") && line.contains(cause);
    ensure!(status.code() == Some(1) && named, "{status}, {line}");
    Ok(())
}
