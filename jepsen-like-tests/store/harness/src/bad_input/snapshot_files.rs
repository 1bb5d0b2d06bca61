//! Gives `engram util` snapshot files that are truncated, altered, lack their checksum, or have a
//! cycle in their pages.
//!
//! Invariants: every damaged file is rejected with a non-zero exit code and a message that names
//! the file, within bounded memory, and leaves no directory behind. The intact file is accepted.
//!
//! Must not know: anything about bbolt's pages except where a bucket's entry is.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use proto::etcdserverpb as pb;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;

use super::{BadInputOutcome, BadInputPlan, start_fresh};
use crate::process::{Member, Programs, ServerKind, dial};

const PAGE: usize = 4096;
/// The size of the SHA-256 checksum that follows the pages.
const TRAILER: usize = 32;
/// The limit on the tool's data segment, in KiB. No damaged page may make the tool use more.
const DATA_KIB_MAX: u64 = 600 * 1024;
/// The number of positions at which the file is truncated or altered, per unit of the plan's scale.
const PLACES: usize = 12;

/// Runs all cases on a snapshot from etcd and a snapshot from Engram.
pub(super) async fn run(
    programs: &Programs,
    folder: &Path,
    plan: &BadInputPlan,
    outcome: &mut BadInputOutcome,
) -> Result<()> {
    for kind in [ServerKind::Etcd, ServerKind::Engram] {
        let place = folder.join(format!("{kind:?}"));
        let mut member = start_fresh(programs, kind, &place, &[]).await?;
        let file = save_snapshot(&member).await?;
        member.kill()?;
        let tool = Tool { programs, folder: &place };
        let cut = (0..file.len()).step_by(PAGE).collect::<Vec<_>>();
        let most = PLACES * plan.scale as usize;
        let (step, seen) = (cut.len().div_ceil(most).max(1), cut.len());
        let result = cut.iter().step_by(step).try_for_each(|length| {
            tool.check_rejected(&file[..*length], &[]).with_context(|| format!("cut at {length}"))
        });
        outcome.check(52, "a snapshot cut at its pages", result);
        ensure!(seen > 4, "the snapshot has {seen} pages");
        let result = cut.iter().step_by(step).try_for_each(|at| {
            let mut file = file.clone();
            file[at + 20] ^= 0x10;
            tool.check_rejected(&file, &[]).with_context(|| format!("altered at {at}"))
        });
        outcome.check(52, "a snapshot with a flipped bit", result);
        let pages = &file[..file.len() - TRAILER];
        let result = tool.check_rejected(pages, &[]);
        outcome.check(52, "a snapshot without its checksum", result);
        let result = with_page_cycle(pages)
            .and_then(|file| tool.check_rejected(&file, &["--skip-hash-check"]));
        outcome.check(52, "a snapshot whose pages form a cycle", result);
        let result = tool.restore(&file, &[]).and_then(|(code, printed)| {
            ensure!(code == Some(0), "code {code:?}: {printed}");
            Ok(())
        });
        outcome.check(52, "a valid snapshot", result);
        let result = tool.restore_onto_files(&file);
        outcome.check(51, "a restore into a directory with files", result);
    }
    Ok(())
}

/// Writes some keys, and returns a snapshot of the member.
async fn save_snapshot(member: &Member) -> Result<Vec<u8>> {
    let channel = dial(member.client_url()).await?;
    let mut kv = KvClient::new(channel.clone());
    for number in 0..60 {
        let value = vec![b'v'; 1000].into();
        let put = pb::PutRequest { key: format!("k{number}").into(), value, ..Default::default() };
        kv.put(put).await?;
    }
    let mut client = MaintenanceClient::new(channel);
    let mut pieces = client.snapshot(pb::SnapshotRequest {}).await?.into_inner();
    let mut file = Vec::new();
    while let Some(piece) = pieces.message().await? {
        file.extend_from_slice(&piece.blob);
    }
    Ok(file)
}

/// Returns the file with every bucket's root set to the page that holds the buckets, which forms a
/// cycle.
///
/// *Source*: bbolt's page format. In a meta page, the root follows the magic, version, page size
/// and flags. A leaf has entries of flags, position, key length and value length. A bucket's value
/// begins with its root.
fn with_page_cycle(pages: &[u8]) -> Result<Vec<u8>> {
    let mut file = pages.to_vec();
    let number = |file: &[u8], at: usize, bytes: usize| -> Result<usize> {
        let bytes = file.get(at..at + bytes).context("beyond the end")?;
        Ok(bytes.iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    };
    let transaction = |file: &[u8], page: usize| number(file, page * PAGE + 16 + 48, 8);
    let newest = usize::from(transaction(&file, 1)? > transaction(&file, 0)?);
    let root = number(&file, newest * PAGE + 16 + 16, 8)?;
    let rows = number(&file, root * PAGE + 10, 2)?;
    ensure!(rows > 0, "no bucket");
    for row in 0..rows {
        let at = root * PAGE + 16 + row * 16;
        let (position, key) = (number(&file, at + 4, 4)?, number(&file, at + 8, 4)?);
        let value = at + position + key;
        let bucket = file.get_mut(value..value + 8).context("a row beyond the end")?;
        bucket.copy_from_slice(&(root as u64).to_le_bytes());
    }
    Ok(file)
}

/// Runs `engram util` in a folder.
struct Tool<'a> {
    programs: &'a Programs,
    folder: &'a Path,
}

impl Tool<'_> {
    /// Restores a snapshot with this content, and returns the exit code and the standard error
    /// output.
    fn restore(&self, bytes: &[u8], flags: &[&str]) -> Result<(Option<i32>, String)> {
        let (file, data) = (self.folder.join("given.db"), self.folder.join("restored"));
        std::fs::write(&file, bytes)?;
        if data.exists() {
            std::fs::remove_dir_all(&data)?;
        }
        let limited = format!("ulimit -d {DATA_KIB_MAX}; exec \"$0\" \"$@\"");
        let output = Command::new("sh")
            .args(["-c", &limited])
            .arg(&self.programs.engram)
            .args(["util", "snapshot", "restore"])
            .arg(&file)
            .arg("--data-dir")
            .arg(&data)
            .args(flags)
            .output()?;
        let printed = String::from_utf8_lossy(&output.stderr).into_owned();
        if !output.status.success() {
            ensure!(!data.exists(), "a directory was left behind: {printed}");
        }
        Ok((output.status.code(), printed))
    }

    /// Checks that etcdutl and Engram both reject a non-empty data directory with the same message,
    /// and leave it untouched.
    fn restore_onto_files(&self, bytes: &[u8]) -> Result<()> {
        let (file, data) = (self.folder.join("sound.db"), self.folder.join("full"));
        std::fs::write(&file, bytes)?;
        std::fs::create_dir_all(&data)?;
        std::fs::write(data.join("kept"), b"kept")?;
        let etcdutl = self.programs.peer("etcdutl");
        for (program, first) in [(&etcdutl, &[][..]), (&self.programs.engram, &["util"][..])] {
            let mut command = Command::new(program);
            command.args(first).args(["snapshot", "restore"]).arg(&file);
            let output = command.arg("--data-dir").arg(&data).output()?;
            let printed = String::from_utf8_lossy(&output.stderr);
            let expected = format!("data-dir {:?} not empty or could not be read", data.display());
            ensure!(output.status.code() == Some(1) && printed.contains(&expected), "{printed}");
            ensure!(std::fs::read_dir(&data)?.count() == 1, "the tool left files in the directory");
        }
        Ok(())
    }

    fn check_rejected(&self, bytes: &[u8], flags: &[&str]) -> Result<()> {
        let (code, printed) = self.restore(bytes, flags)?;
        ensure!(!printed.contains("panicked"), "a panic: {printed}");
        ensure!(code.is_some_and(|code| code != 0), "code {code:?}: {printed}");
        ensure!(printed.contains("given.db"), "the file is not named: {printed}");
        Ok(())
    }
}
