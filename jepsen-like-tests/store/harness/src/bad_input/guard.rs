//! Checks a member after a bad input: it is running and responsive, its keys are unchanged, its
//! memory grew by no more than the limit, and its log contains no panic.
//!
//! Must not know: what the input was.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use proto::etcdserverpb::{HashKvRequest, RangeRequest};
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;

use crate::process::{Member, dial};

/// The time within which a read must complete, whatever other clients send.
const READ_WITHIN: Duration = Duration::from_secs(3);

/// A member's key hash and memory use before a bad input.
#[derive(Debug, Clone, Copy)]
pub(super) struct Before {
    hash: (u32, i64),
    resident_bytes: u64,
}

/// Records a member's key hash and memory use.
pub(super) async fn before(member: &Member) -> Result<Before> {
    Ok(Before { hash: hash(member).await?, resident_bytes: member.resident_bytes() })
}

impl Before {
    /// Returns the member's revision at the time of the recording.
    pub(super) fn revision(&self) -> i64 {
        self.hash.1
    }

    /// Keeps the earlier memory figure but takes the current key hash, after an intended write.
    pub(super) async fn with_pairs_of(self, member: &Member) -> Result<Self> {
        Ok(Before { hash: hash(member).await?, ..self })
    }
}

/// Checks the member against its earlier state. *Errors*: the first check that fails.
pub(super) async fn after(member: &Member, before: Before, growth_bytes_max: u64) -> Result<()> {
    let resident = member.resident_bytes();
    check_no_panic(member)?;
    ensure!(resident > 0, "the member has exited; its output: {}", member.tail());
    let grown = resident.saturating_sub(before.resident_bytes);
    ensure!(
        grown <= growth_bytes_max,
        "its memory grew by {} MiB, {} MiB are allowed",
        grown >> 20,
        growth_bytes_max >> 20
    );
    let hash = hash(member).await?;
    ensure!(hash == before.hash, "its pairs were {:?} and are {hash:?}", before.hash);
    ensure!(read(member).await? <= READ_WITHIN, "a read is slow afterwards");
    Ok(())
}

/// Checks the member's log. *Errors*: the log contains a panic.
pub(super) fn check_no_panic(member: &Member) -> Result<()> {
    let log = std::fs::read(member.log()).unwrap_or_default();
    let log = String::from_utf8_lossy(&log);
    let panic = log.lines().find(|line| line.contains("panicked"));
    ensure!(panic.is_none(), "a panic: {}", panic.unwrap_or_default());
    Ok(())
}

/// Returns how long a linearizable read on a new connection takes.
pub(super) async fn read(member: &Member) -> Result<Duration> {
    let began = Instant::now();
    let mut kv = KvClient::new(dial(member.client_url()).await?);
    let range = RangeRequest { key: "a".into(), ..RangeRequest::default() };
    tokio::time::timeout(4 * READ_WITHIN, kv.range(range)).await??;
    Ok(began.elapsed())
}

/// Returns the hash of all keys and the revision at which it was computed.
async fn hash(member: &Member) -> Result<(u32, i64)> {
    let mut client = MaintenanceClient::new(dial(member.client_url()).await?);
    let response = client.hash_kv(HashKvRequest { revision: 0 }).await?.into_inner();
    Ok((response.hash, response.hash_revision))
}
