//! Bad-input row 56 on a running member: flips bits in the state's table files while the member
//! concurrently reads, compacts, defragments and takes snapshots.
//!
//! Invariants: every response is correct or an error, and a snapshot is either intact or fails
//! before it completes. The member keeps running, or exits with one clear error line. After a
//! restart on the damaged data, it serves every key or nothing.
//!
//! Must not know: the format of a table file.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use proto::etcdserverpb as pb;
use rand::{Rng as _, SeedableRng as _};
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::transport::Channel;

use super::data_files::{copy, find_files};
use super::{BadInputOutcome, BadInputPlan, guard, start_fresh};
use crate::process::{Member, POLL, Programs, ServerKind, dial};

/// The number of members to corrupt, per unit of the plan's scale.
const MEMBERS: u64 = 2;
/// The number of bits to flip in each member.
const FLIPS: usize = 6;
const KEYS: u64 = 120;
/// The number of puts. Each key is written twice, so the older half of the history can be
/// compacted.
const PUTS: u64 = 240;
const VALUE_BYTES: usize = 3000;
/// How long reads continue while the other operations run.
const READ_DURATION: Duration = Duration::from_millis(400);
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The keys and values that every successful read must return.
type Pairs = BTreeMap<Bytes, Bytes>;

/// How often the corruption was detected, so that a run that never hit it does not pass by
/// accident.
#[derive(Debug, Default)]
struct DamageCounts {
    failed_requests: u64,
    ended: u64,
    failed_snapshots: u64,
}

pub(super) async fn run(
    programs: &Programs,
    folder: &Path,
    plan: &BadInputPlan,
    outcome: &mut BadInputOutcome,
) -> Result<()> {
    let mut member = start_fresh(programs, ServerKind::Engram, &folder.join("own"), &[]).await?;
    let pairs = write(&member).await?;
    member.terminate().await?;
    let (data, kept) = (folder.join("own/m0"), folder.join("kept"));
    copy(&data, &kept)?;
    let mut detected = DamageCounts::default();
    for number in 0..MEMBERS * u64::from(plan.scale) {
        drop(std::fs::remove_file(member.log()));
        let result = corrupt_and_check(&mut member, &data, &pairs, number, &mut detected).await;
        outcome.check(56, "flipped bits in the tables of a running member", result);
        drop(member.kill());
        std::fs::remove_dir_all(&data)?;
        copy(&kept, &data)?;
    }
    println!("  damage: {detected:?}");
    let reported = (detected.failed_requests > 0 && detected.failed_snapshots > 0).then_some(());
    outcome.check(
        56,
        "detected corruption is reported",
        reported.ok_or("the corruption was never detected"),
    );
    Ok(())
}

fn value(number: u64) -> Bytes {
    let mut value = vec![0; VALUE_BYTES];
    rand_chacha::ChaCha8Rng::seed_from_u64(number).fill_bytes(&mut value);
    value.into()
}

/// Writes every key several times, and returns the final values.
async fn write(member: &Member) -> Result<Pairs> {
    let mut kv = KvClient::new(dial(member.client_url()).await?);
    let mut pairs = Pairs::new();
    for number in 0..PUTS {
        let (key, value) = (Bytes::from(format!("k{:03}", number % KEYS)), value(number));
        pairs.insert(key.clone(), value.clone());
        kv.put(pb::PutRequest { key, value, ..Default::default() }).await?;
    }
    Ok(pairs)
}

async fn corrupt_and_check(
    member: &mut Member,
    data: &Path,
    pairs: &Pairs,
    number: u64,
    detected: &mut DamageCounts,
) -> Result<()> {
    member.start()?;
    member.ready().await?;
    let channel = dial(member.client_url()).await?;
    // Defragment to get new files, of which nothing is cached in memory yet.
    ensure!(defragment(&channel).await, "defragmenting an intact member failed");
    flip_bits(data, number)?;
    let work = async {
        let snapshot = async { snapshot(&channel, pairs).await };
        let (read, compacted, defragmented, snapshot) = tokio::join!(
            reads(&channel, pairs),
            compact(&channel, number),
            defragment(&channel),
            snapshot
        );
        anyhow::Ok((read?, compacted, defragmented, snapshot?))
    };
    let (failed_reads, compacted, defragmented, snapshot) = work.await?;
    detected.failed_requests += failed_reads + u64::from(!compacted) + u64::from(!defragmented);
    detected.failed_snapshots += u64::from(!snapshot);
    guard::check_no_panic(member)?;
    // If the log announces that the member stops, the member must exit.
    if std::fs::read_to_string(member.log())?.contains("the member stops") {
        wait_for_exit(member).await?;
        detected.ended += 1;
    } else if let Some(status) = member.status()? {
        bail!("{status}, without a reason: {}", member.tail());
    } else {
        member.kill()?;
    }
    check_restart(member, pairs).await
}

/// Flips bits at random positions across the table files, which the member has open.
fn flip_bits(data: &Path, number: u64) -> Result<()> {
    // The member may still be deleting the tables that the defragmentation has replaced.
    let open = |path| std::fs::File::options().read(true).write(true).open(path).ok();
    let files = Vec::from_iter(
        find_files(&data.join("member/state"), ".sst")?.into_iter().filter_map(open),
    );
    let lengths =
        files.iter().map(|file| Ok(file.metadata()?.len())).collect::<Result<Vec<_>>>()?;
    let total: u64 = lengths.iter().sum();
    ensure!(total > PUTS * VALUE_BYTES as u64 / 2, "the tables have {total} bytes");
    let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(0x56 + number);
    for _ in 0..FLIPS {
        let mut at = random.next_u64() % total;
        let which = lengths.iter().position(|length| {
            let here = at < *length;
            at -= if here { 0 } else { *length };
            here
        });
        let file = &files[which.context("a place in a file")?];
        let mut byte = [0];
        file.read_exact_at(&mut byte, at)?;
        byte[0] ^= 1 << (random.next_u32() % 8);
        file.write_all_at(&byte, at)?;
    }
    Ok(())
}

/// Repeatedly reads keys, individually and as one range. Returns the number of reads that failed.
async fn reads(channel: &Channel, pairs: &Pairs) -> Result<u64> {
    let mut kv = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    let (began, mut failed_reads) = (Instant::now(), 0);
    while began.elapsed() < READ_DURATION {
        let all = pb::RangeRequest {
            key: "k".into(),
            range_end: "l".into(),
            serializable: true,
            ..Default::default()
        };
        let singly = pairs.keys().step_by(7).map(|key| pb::RangeRequest {
            key: key.clone(),
            range_end: Bytes::new(),
            ..all.clone()
        });
        for request in std::iter::once(all.clone()).chain(singly) {
            let whole = !request.range_end.is_empty();
            match tokio::time::timeout(RESPONSE_TIMEOUT, kv.range(request.clone())).await {
                Ok(Ok(response)) => {
                    check_pairs(&response.into_inner().kvs, &request.key, whole, pairs)?
                }
                Ok(Err(_)) => failed_reads += 1,
                Err(_) => bail!("a read hangs"),
            }
        }
    }
    Ok(failed_reads)
}

/// Checks the result of a read. *Errors*: a key or value differs from what was written, or the
/// number of keys is wrong.
fn check_pairs(
    found: &[proto::mvccpb::KeyValue],
    key: &Bytes,
    whole: bool,
    pairs: &Pairs,
) -> Result<()> {
    let wanted = if whole { pairs.len() } else { 1 };
    ensure!(found.len() == wanted, "{} pairs instead of {wanted}", found.len());
    for pair in found {
        ensure!(whole || pair.key == key, "got a key other than {key:?}");
        ensure!(pairs.get(&pair.key) == Some(&pair.value), "wrong value at {:?}", pair.key);
    }
    Ok(())
}

/// Compacts half of the history, and returns whether the request succeeded.
async fn compact(channel: &Channel, number: u64) -> bool {
    let revision = i64::try_from(PUTS / 2 - number % 7).unwrap_or(2);
    let compact = pb::CompactionRequest { revision, physical: false };
    KvClient::new(channel.clone()).compact(compact).await.is_ok()
}

async fn defragment(channel: &Channel) -> bool {
    let mut maintenance = MaintenanceClient::new(channel.clone());
    maintenance.defragment(pb::DefragmentRequest {}).await.is_ok()
}

/// Downloads a snapshot, and returns whether the download completed. *Errors*: it completed, but a
/// value is missing.
async fn snapshot(channel: &Channel, pairs: &Pairs) -> Result<bool> {
    let mut maintenance = MaintenanceClient::new(channel.clone());
    let Ok(pieces) = maintenance.snapshot(pb::SnapshotRequest {}).await else { return Ok(false) };
    let (mut pieces, mut file) = (pieces.into_inner(), Vec::new());
    loop {
        match pieces.message().await {
            Ok(Some(piece)) => file.extend_from_slice(&piece.blob),
            Ok(None) => break,
            Err(_) => return Ok(false),
        }
    }
    // Each value appears verbatim in the file, and its first eight bytes are unique.
    let start = |value: &[u8]| value.first_chunk::<8>().copied();
    let mut missing: BTreeMap<_, _> = pairs.values().map(|value| (start(value), value)).collect();
    let starts: std::collections::HashSet<_> = missing.keys().copied().collect();
    for at in 0..file.len().saturating_sub(VALUE_BYTES) {
        let here = start(&file[at..]);
        if starts.contains(&here)
            && missing.get(&here).is_some_and(|value| file[at..].starts_with(value))
        {
            missing.remove(&here);
        }
    }
    ensure!(missing.is_empty(), "a completed snapshot lacks {} values", missing.len());
    Ok(true)
}

/// Waits for the announced exit, which must have one clear error line and exit code 1.
async fn wait_for_exit(member: &mut Member) -> Result<()> {
    let deadline = Instant::now() + EXIT_TIMEOUT;
    let status = loop {
        if let Some(status) = member.status()? {
            break status;
        }
        ensure!(
            Instant::now() < deadline,
            "the member announced a stop but keeps running: {}",
            member.tail()
        );
        crate::pause::pause(POLL).await;
    };
    let output = std::fs::read_to_string(member.log())?;
    let lines = output.lines().filter(|line| line.starts_with("engram: ")).count();
    ensure!(status.code() == Some(1) && lines == 1, "{status}, {lines} lines: {}", member.tail());
    Ok(())
}

/// Restarts the member on the damaged data. It must return every key, fail the read, or exit with a
/// clear error.
async fn check_restart(member: &mut Member, pairs: &Pairs) -> Result<()> {
    member.start()?;
    let deadline = Instant::now() + EXIT_TIMEOUT;
    loop {
        if member.status()?.is_some() {
            guard::check_no_panic(member)?;
            let tail = member.tail();
            let is_clear = tail.lines().last().is_some_and(|line| line.starts_with("engram: "));
            ensure!(is_clear, "the member exited without a clear error: {tail}");
            return Ok(());
        }
        let all = pb::RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
        if let Ok(channel) = dial(member.client_url()).await {
            let mut kv = KvClient::new(channel).max_decoding_message_size(usize::MAX);
            match kv.range(all).await {
                Ok(response) => {
                    return check_pairs(&response.into_inner().kvs, &Bytes::new(), true, pairs);
                }
                // The member has no leader yet, or is about to exit.
                Err(status) if status.code() == tonic::Code::Unavailable => {}
                Err(_) => return Ok(()),
            }
        }
        ensure!(Instant::now() < deadline, "neither exits nor responds: {}", member.tail());
        crate::pause::pause(POLL).await;
    }
}
