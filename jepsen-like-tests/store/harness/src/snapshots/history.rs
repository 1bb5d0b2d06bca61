//! Generates the test data that is moved between servers: puts, overwrites, transactions,
//! deletions, leases, compactions, and values larger than a database page.

use anyhow::{Context as _, Result};
use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::Value;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use tonic::transport::Channel;

use super::SnapshotsPlan;
use super::tools::Tools;
use crate::process::dial;

/// The number of changes made while a live copy runs.
const LATER_CHANGES: u64 = 200;

/// Writes a random history to a fresh server.
pub(super) async fn write_history(url: &str, plan: SnapshotsPlan) -> Result<()> {
    let channel = dial(url).await?;
    let mut kv = KvClient::new(channel.clone());
    let mut leases = LeaseClient::new(channel);
    let mut rng = ChaCha8Rng::seed_from_u64(plan.seed);
    for id in 1..=5_i64 {
        leases.lease_grant(pb::LeaseGrantRequest { id, ttl: 3600 + id }).await?;
    }
    for number in 0..plan.keys {
        let lease = if rng.random_ratio(1, 10) { rng.random_range(1..=5) } else { 0 };
        kv.put(put(&mut rng, &format!("key/{number}"), lease)).await?;
        if number == plan.keys / 2 {
            let revision = i64::try_from(number)? - 10;
            kv.compact(pb::CompactionRequest { revision, physical: true }).await?;
        }
        if rng.random_ratio(1, 4) {
            let again = rng.random_range(0..=number);
            kv.put(put(&mut rng, &format!("key/{again}"), 0)).await?;
        }
        if rng.random_ratio(1, 8) {
            kv.delete_range(delete(&format!("key/{}", rng.random_range(0..=number)))).await?;
        }
    }
    let op = |request| pb::RequestOp { request: Some(request) };
    let mut success: Vec<_> =
        (0..20).map(|n| op(Request::RequestPut(put(&mut rng, &format!("txn/{n}"), 0)))).collect();
    success.push(op(Request::RequestDeleteRange(pb::DeleteRangeRequest {
        key: "key/1".into(),
        range_end: "key/2".into(),
        ..Default::default()
    })));
    kv.txn(pb::TxnRequest { success, ..Default::default() }).await?;
    let long = pb::PutRequest {
        key: vec![0xff; 3000].into(),
        value: vec![0; 1 << 20].into(),
        ..Default::default()
    };
    kv.put(long).await?;
    Ok(())
}

/// Writes more random changes. If `compacting` is set, also compacts halfway through.
pub(super) async fn write_more_changes(
    channel: Channel,
    seed: u64,
    compacting: bool,
) -> Result<()> {
    let mut kv = KvClient::new(channel);
    let mut rng = ChaCha8Rng::seed_from_u64(seed ^ 0x9e37);
    for number in 0..LATER_CHANGES {
        let key = format!("key/{}", rng.random_range(0..LATER_CHANGES));
        let header = match rng.random_ratio(1, 5) {
            true => kv.delete_range(delete(&key)).await?.into_inner().header,
            false => kv.put(put(&mut rng, &key, 0)).await?.into_inner().header,
        };
        if compacting && number == LATER_CHANGES / 2 {
            let revision = header.unwrap_or_default().revision - 5;
            kv.compact(pb::CompactionRequest { revision, physical: false }).await?;
        }
    }
    Ok(())
}

fn put(rng: &mut ChaCha8Rng, key: &str, lease: i64) -> pb::PutRequest {
    let value: Vec<u8> = (0..rng.random_range(0..1000)).map(|_| rng.random()).collect();
    pb::PutRequest { key: key.to_owned().into(), value: value.into(), lease, ..Default::default() }
}

fn delete(key: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: key.to_owned().into(), ..Default::default() }
}

/// The keys and leases of a server, as etcdctl prints them.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ServerContents {
    keys: Value,
    leases: Vec<String>,
}

/// Fetches all keys and leases from a server.
pub(super) fn fetch_contents(tools: &Tools, url: &str) -> Result<ServerContents> {
    let all = tools.etcdctl(url, &["get", "", "--prefix", "-w", "json"])?;
    let keys = serde_json::from_str::<Value>(&all)?["kvs"].take();
    let mut leases: Vec<String> =
        tools.etcdctl(url, &["lease", "list"])?.lines().map(str::to_owned).collect();
    leases.sort();
    Ok(ServerContents { keys, leases })
}

/// Creates test users and roles without enabling authentication.
pub(super) fn create_users(tools: &Tools, url: &str) -> Result<()> {
    tools.etcdctl(url, &["user", "add", "root:secret"])?;
    tools.etcdctl(url, &["user", "add", "ann:secret"])?;
    tools.etcdctl(url, &["role", "add", "reader"])?;
    tools.etcdctl(url, &["role", "grant-permission", "reader", "read", "key/", "key0"])?;
    tools.etcdctl(url, &["user", "grant-role", "ann", "reader"]).map(drop)
}

/// Returns the users and roles as etcdctl prints them.
pub(super) fn users(tools: &Tools, url: &str) -> Result<Vec<String>> {
    let commands = [
        &["user", "list"][..],
        &["role", "list"],
        &["user", "get", "ann"],
        &["role", "get", "reader"],
    ];
    commands.iter().map(|args| tools.etcdctl(url, args)).collect()
}

/// Returns etcdctl's output for a set of permission checks on a server with authentication enabled:
/// users, roles, and rejected requests.
pub(super) fn probe_permissions(tools: &Tools, url: &str) -> Result<Vec<String>> {
    let root = |args: &[&str]| tools.etcdctl_as(url, "root:secret", args);
    let rejected = |user: Option<&str>, args: &[&str]| -> Result<String> {
        let result = match user {
            Some(user) => tools.etcdctl_as(url, user, args),
            None => tools.etcdctl(url, args),
        };
        let error = result.err().context("the request was not rejected")?.to_string();
        // Keep only the last line, which is etcdctl's error. The earlier lines contain this run's
        // ports.
        Ok(error.lines().last().unwrap_or_default().to_owned())
    };
    Ok(vec![
        root(&["user", "list"])?,
        root(&["role", "list"])?,
        root(&["role", "get", "reader"])?,
        tools.etcdctl_as(url, "ann:secret", &["get", "key/", "key0", "--keys-only"])?,
        rejected(Some("ann:secret"), &["get", "txn/1"])?,
        rejected(Some("ann:secret"), &["put", "key/1", "x"])?,
        rejected(Some("ann:wrong"), &["get", "key/1"])?,
        rejected(None, &["get", "key/1"])?,
    ])
}
