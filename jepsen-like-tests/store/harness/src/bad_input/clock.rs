//! Tests members whose wall clock is at the start of Unix time, or passes the limit of 32-bit
//! seconds or of 64-bit nanoseconds.
//!
//! Only that one process gets the shifted clock, through a small preloaded C library that is built
//! with the same compiler as the server's own C code.
//!
//! Invariants: the member serves requests, a lease expires on time and not earlier, and written
//! data is still there after a restart with the correct clock.
//!
//! Must not know: where a server reads the time.

use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use proto::etcdserverpb as pb;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;

use super::{BadInputOutcome, guard};
use crate::http_client::send_request;
use crate::process::{Member, POLL, Programs, ServerKind, cluster, dial};

/// The name of each case and the Unix time at which its member starts. In the last two cases, the
/// clock passes the limit while the member runs.
const CLOCKS: &[(&str, u64)] = &[
    ("a clock at 1970", 10),
    ("a clock at 2038", (1 << 31) - 4),
    ("a clock at 2262", 9_223_372_036 - 4),
];

const LEASE_SECONDS: i64 = 3;
/// The timeout for a lease to disappear. It allows for the expiry scan interval, an initial
/// election and a loaded machine.
const GONE_WITHIN: Duration = Duration::from_secs(20);

/// Runs all clock cases concurrently, because most of their time is spent waiting.
pub(super) async fn run(
    programs: &Programs,
    folder: &Path,
    outcome: &mut BadInputOutcome,
) -> Result<()> {
    std::fs::create_dir_all(folder)?;
    let runs = CLOCKS.iter().map(|(name, second)| {
        let folder = folder.join(second.to_string());
        async move { (*name, check_with_clock(programs, &folder, *second).await) }
    });
    for (name, result) in futures::future::join_all(runs).await {
        outcome.check(58, name, result);
    }
    Ok(())
}

async fn check_with_clock(programs: &Programs, folder: &Path, second: u64) -> Result<()> {
    std::fs::create_dir_all(folder)?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    let shift = i64::try_from(second)? - i64::try_from(now)?;
    let flags = ["--auto-compaction-retention=1h", "--log-level=debug"];
    let mut normal_member = cluster(programs, ServerKind::Engram, folder, 1, &flags)?.remove(0);
    let arguments = normal_member.arguments().to_vec();
    let url = normal_member.client_url().to_owned();
    let mut member = Member::new(programs.engram.clone(), arguments, folder.join("log"), url);
    member.attach_clock()?;
    member.shift_clock(shift)?;
    member.start()?;
    member.ready().await?;
    let log = std::fs::read_to_string(member.log())?;
    let year = ["1970-01-01T", "2038-01-19T", "2262-04-11T"];
    ensure!(year.iter().any(|year| log.contains(year)), "the clock was not shifted: {log}");
    let before = guard::before(&member).await?;
    exercise(&member).await?;
    guard::after(&member, before.with_pairs_of(&member).await?, 64 << 20).await?;
    let held = guard::before(&member).await?;
    member.terminate().await?;
    normal_member.start()?;
    normal_member.ready().await?;
    guard::after(&normal_member, held, 256 << 20).await?;
    normal_member.kill()
}

/// Exercises the member with puts, an expiring lease, a snapshot and the HTTP endpoints.
async fn exercise(member: &Member) -> Result<()> {
    let channel = dial(member.client_url()).await?;
    let (mut kv, mut lease) = (KvClient::new(channel.clone()), LeaseClient::new(channel.clone()));
    lease.lease_grant(pb::LeaseGrantRequest { id: 7, ttl: LEASE_SECONDS }).await?;
    let granted = Instant::now();
    let put = |key: &'static str, lease| pb::PutRequest {
        key: key.into(),
        value: "v".into(),
        lease,
        ..Default::default()
    };
    kv.put(put("leased", 7)).await?;
    kv.put(put("a", 0)).await?;
    let mut pieces =
        MaintenanceClient::new(channel).snapshot(pb::SnapshotRequest {}).await?.into_inner();
    while pieces.message().await?.is_some() {}
    for page in ["/metrics", "/health", "/version"] {
        let response = send_request(member.client_url(), "GET", page, "", b"").await?;
        ensure!(response.code == 200, "{page}: {response:?}");
    }
    loop {
        let range = pb::RangeRequest { key: "leased".into(), ..Default::default() };
        if kv.range(range).await?.into_inner().count == 0 {
            break;
        }
        ensure!(granted.elapsed() < GONE_WITHIN, "the lease does not expire");
        crate::pause::pause(POLL).await;
    }
    let time = Duration::from_secs(u64::try_from(LEASE_SECONDS)?);
    ensure!(granted.elapsed() >= time, "the lease expired after {:?}", granted.elapsed());
    Ok(())
}
