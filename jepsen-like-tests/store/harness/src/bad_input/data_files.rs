//! Starts a member whose files are damaged, lost, or restored from an older copy.
//!
//! Invariants: a member with damaged files either exits with one clear error line and leaves the
//! files unchanged, or serves exactly the keys that it served before. There is no other outcome,
//! and no panic.
//!
//! Must not know: what a file's bytes mean.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use proto::etcdserverpb as pb;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;

use super::{BadInputOutcome, BadInputPlan, start_fresh};
use crate::process::{Member, POLL, Programs, ServerKind, dial};

/// The number of bits flipped in each kind of file, per unit of the plan's scale.
const FLIPS: usize = 3;
/// A member that has served no client for this long is assumed never to serve.
const SILENT_FOR: Duration = Duration::from_secs(4);
const DECIDED_WITHIN: Duration = Duration::from_secs(30);

/// The hash and key-value pairs that a member returned while its files were intact.
#[derive(Debug, Clone, PartialEq, Eq)]
struct IntactData {
    hash: u32,
    pairs: Vec<(Vec<u8>, i64)>,
}

/// The acceptable outcomes of starting a member on damaged files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequiredOutcome {
    Exit,
    ExitOrServeAll,
    /// The member must not serve. It may exit, or wait for peers that never come.
    NotServe,
}

/// The outcome of starting a member on damaged files.
#[derive(Debug)]
enum DamageOutcome {
    /// The member exited with this message.
    Exited(String),
    /// The member serves all its data unchanged.
    Same,
    /// The member keeps running but serves no client.
    Waits,
}

/// A stopped member, with a backup of its intact files and the data that it served.
struct IntactMember<'a> {
    member: Member,
    data: PathBuf,
    kept: PathBuf,
    expected: IntactData,
    outcome: &'a mut BadInputOutcome,
}

/// Runs all cases with damaged files.
pub(super) async fn run(
    programs: &Programs,
    folder: &Path,
    plan: &BadInputPlan,
    outcome: &mut BadInputOutcome,
) -> Result<()> {
    let mut member = start_fresh(programs, ServerKind::Engram, &folder.join("own"), &[]).await?;
    write(&member, 0).await?;
    member.terminate().await?;
    let (data, kept) = (folder.join("own/m0"), folder.join("kept"));
    // Keep a copy of this earlier state, to restore parts of it later.
    let older = folder.join("older");
    copy(&data, &older)?;
    member.start()?;
    member.ready().await?;
    write(&member, 1000).await?;
    let held = read_data(&member).await?;
    member.terminate().await?;
    copy(&data, &kept)?;
    let mut stranger =
        start_fresh(programs, ServerKind::Engram, &folder.join("stranger"), &[]).await?;
    stranger.terminate().await?;
    let mut intact = IntactMember { member, data, kept, expected: held, outcome };
    let flips = FLIPS * plan.scale as usize;
    intact.check_bit_flips(53, "flipped bits in the log", "member/raft", ".log", flips).await?;
    intact.check_bit_flips(56, "flipped bits in the tables", "member/state", ".sst", flips).await?;
    intact
        .check_bit_flips(54, "flipped bits in the manifest", "member/state", "MANIFEST", flips)
        .await?;
    for (row, name, what) in [
        (53, "the log's file lost", "member/raft/0000000000000001.log"),
        (53, "the log's folder lost", "member/raft"),
        (55, "the member's identity lost", "member/raft/identity"),
        (54, "the pointer to the state lost", "member/state/CURRENT"),
        (54, "the state lost", "member/state/1"),
        (54, "the manifest's pointer lost", "member/state/1/CURRENT"),
    ] {
        let path = intact.data.join(what);
        let removed = match path.is_dir() {
            true => std::fs::remove_dir_all(&path),
            false => std::fs::remove_file(&path),
        };
        removed.with_context(|| what.to_owned())?;
        intact.check_start(row, name, RequiredOutcome::Exit).await?;
    }
    let others = folder.join("stranger/m0");
    for (row, name, from, what, must) in [
        (53, "another member's log", &others, "member/raft", RequiredOutcome::NotServe),
        (54, "an older state", &older, "member/state", RequiredOutcome::ExitOrServeAll),
        (
            55,
            "an older log, with its votes",
            &older,
            "member/raft",
            RequiredOutcome::ExitOrServeAll,
        ),
    ] {
        std::fs::remove_dir_all(intact.data.join(what))?;
        copy(&from.join(what), &intact.data.join(what))?;
        intact.check_start(row, name, must).await?;
    }
    Ok(())
}

impl IntactMember<'_> {
    /// Flips one bit at a time, at positions spread over the files, and starts the member after
    /// each flip.
    async fn check_bit_flips(
        &mut self,
        row: u8,
        name: &str,
        folder: &str,
        files: &str,
        flips: usize,
    ) -> Result<()> {
        let found = find_files(&self.data.join(folder), files)?;
        let lengths = found.iter().map(|file| used_length(file));
        let lengths = lengths.collect::<Result<Vec<_>>>()?;
        let total: usize = lengths.iter().sum();
        ensure!(total > flips, "{name}: {total} bytes in {} files", found.len());
        for flip in 0..flips {
            let mut at = total / flips * flip + total / flips / 2;
            let which = lengths.iter().position(|length| {
                let here = at < *length;
                at -= if here { 0 } else { *length };
                here
            });
            let file = &found[which.context("a place in a file")?];
            let mut bytes = std::fs::read(file)?;
            bytes[at] ^= 1 << (flip % 8);
            std::fs::write(file, bytes)?;
            self.check_start(row, name, RequiredOutcome::ExitOrServeAll).await?;
        }
        Ok(())
    }

    /// Starts the member on its current files and checks the outcome, then restores the intact
    /// files.
    async fn check_start(&mut self, row: u8, name: &str, must: RequiredOutcome) -> Result<()> {
        let log = self.member.log().to_owned();
        drop(std::fs::remove_file(&log));
        let end = self.await_outcome(must).await;
        let output = std::fs::read(&log).unwrap_or_default();
        let output = String::from_utf8_lossy(&output);
        let result = match end {
            _ if output.contains("panicked") => Err(format!("a panic: {output}")),
            Ok(DamageOutcome::Same) if must != RequiredOutcome::ExitOrServeAll => {
                Err("it serves as if nothing were lost".to_owned())
            }
            Ok(DamageOutcome::Exited(message)) if !message.starts_with("engram: ") => {
                Err(format!("the member exited without a clear error: {message}"))
            }
            Ok(_) => Ok(()),
            Err(error) => Err(format!("{error:#}")),
        };
        self.outcome.check(row, name, result);
        drop(self.member.kill());
        std::fs::remove_dir_all(&self.data)?;
        copy(&self.kept, &self.data)
    }

    async fn await_outcome(&mut self, must: RequiredOutcome) -> Result<DamageOutcome> {
        self.member.start()?;
        let began = Instant::now();
        let deadline = began + DECIDED_WITHIN;
        loop {
            if must == RequiredOutcome::NotServe && began.elapsed() > SILENT_FOR {
                return Ok(DamageOutcome::Waits);
            }
            if let Some(end) = self.exit_outcome()? {
                return Ok(end);
            }
            let served = self.served().await;
            match served {
                Ok(Some(held)) if held == self.expected => return Ok(DamageOutcome::Same),
                Ok(Some(held)) => bail!(
                    "it serves something else: {}",
                    describe_difference(&held, &self.expected)
                ),
                // A read that hits the damage either stops the member or is rejected.
                Ok(None) => {}
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => {}
            }
            ensure!(Instant::now() < deadline, "neither ends nor serves: {}", self.member.tail());
            crate::pause::pause(POLL).await;
        }
    }

    /// Returns the member's last line on standard error if it has exited.
    fn exit_outcome(&mut self) -> Result<Option<DamageOutcome>> {
        let Some(status) = self.member.status()? else { return Ok(None) };
        let tail = self.member.tail();
        ensure!(status.code().is_some_and(|code| code != 0), "{status}: {tail}");
        Ok(Some(DamageOutcome::Exited(tail.lines().last().unwrap_or_default().to_owned())))
    }

    /// Returns all of the member's data, or `None` if it does not accept connections.
    async fn served(&self) -> Result<Option<IntactData>> {
        if dial(self.member.client_url()).await.is_err() {
            return Ok(None);
        }
        read_data(&self.member).await.map(Some)
    }
}

fn describe_difference(found: &IntactData, wanted: &IntactData) -> String {
    let (found, wanted) = (found.pairs.len(), wanted.pairs.len());
    format!("wrong data: found {found} pairs, expected {wanted}")
}

/// Writes test keys, deletes one, and compacts some of the history.
async fn write(member: &Member, from: u32) -> Result<()> {
    let mut kv = KvClient::new(dial(member.client_url()).await?);
    let mut revision = 0;
    for number in from..from + 60 {
        let value = vec![u8::try_from(number % 251)?; 2000].into();
        let key = format!("k{}", number % 40).into();
        let put = pb::PutRequest { key, value, ..Default::default() };
        let response = kv.put(put).await?.into_inner();
        revision = response.header.map_or(0, |header| header.revision);
    }
    kv.delete_range(pb::DeleteRangeRequest { key: "k7".into(), ..Default::default() }).await?;
    let compact = pb::CompactionRequest { revision: revision - 5, physical: true };
    kv.compact(compact).await?;
    Ok(())
}

/// Reads all key-value pairs and the hash of their history.
async fn read_data(member: &Member) -> Result<IntactData> {
    let channel = dial(member.client_url()).await?;
    let range = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    let mut kv = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    let pairs = kv.range(range).await?.into_inner().kvs;
    let pairs = pairs
        .into_iter()
        .map(|pair| ([pair.key.as_ref(), b"=", pair.value.as_ref()].concat(), pair.mod_revision));
    let pairs = pairs.collect();
    let mut maintenance = MaintenanceClient::new(channel);
    let response = maintenance.hash_kv(pb::HashKvRequest { revision: 0 }).await?.into_inner();
    Ok(IntactData { hash: response.hash, pairs })
}

/// Returns the sorted paths of the non-empty files under a folder whose names contain `name`.
pub(super) fn find_files(folder: &Path, name: &str) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder)? {
            let path = entry?.path();
            let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if path.is_dir() {
                folders.push(path);
            } else if file.contains(name) && used_length(&path)? > 0 {
                found.push(path);
            }
        }
    }
    found.sort();
    Ok(found)
}

/// Returns the length of a file without its trailing zeros.
fn used_length(file: &Path) -> Result<usize> {
    let bytes = std::fs::read(file)?;
    Ok(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1))
}

/// Copies a folder, writing the trailing zeros of each file as a sparse region.
pub(super) fn copy(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let path = entry?.path();
        let target = to.join(path.file_name().context("a name")?);
        if path.is_dir() {
            copy(&path, &target)?;
            continue;
        }
        let bytes = std::fs::read(&path)?;
        let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let mut file = File::create(&target)?;
        file.write_all(&bytes[..used])?;
        file.set_len(bytes.len() as u64)?;
    }
    Ok(())
}
