//! Partial and one-way partitions of three members, made by proxies in front of their peer ports.
//!
//! Invariant checked: the two members that reach each other both serve writes and linearizable
//! reads while the partition lasts.
//! Must not know: how a history is checked.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;
use proto::etcdserverpb::PutRequest;
use rig::partitions::{Cut, PeerProxies};
use services::etcdserverpb::kv_client::KvClient;

use super::DrillRun;
use super::cluster::DrillCluster;
use crate::pause::pause;
use crate::process::{self, POLL, Programs};
use crate::rounds::Summary;
use crate::rounds::load::RoundLoad;

/// The time within which the majority must serve again. Five election timeouts are normal; the rest
/// is margin for split votes and a busy machine.
const SERVES_WITHIN: Duration = Duration::from_secs(15);

/// The minimum duration of a partition, long enough for all election timers to expire.
const LASTS_MIN: Duration = Duration::from_secs(3);

/// The timeout for a probe request, which may have been forwarded into the partition.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Injects `partitions` partitions into one cluster in `folder`, cycling through the kinds of
/// partition.
pub async fn run(
    programs: &Programs,
    folder: &Path,
    seed: u64,
    partitions: u64,
) -> Result<Summary> {
    let (cluster, proxies) = DrillCluster::start_with_proxies(&programs.engram, folder).await?;
    let mut run = DrillRun::new(cluster, seed);
    run.client_pause = Duration::from_millis(10);
    for number in 0..usize::try_from(partitions)? {
        let leader = run.cluster.leader().await?;
        let follower = (leader + 1) % 3;
        let kinds = [
            ("the leader's port drops packets", Cut::PortSilent(leader), leader),
            ("the leader's port rejects connections", Cut::PortRefused(leader), leader),
            ("the leader cannot connect", Cut::CannotConnect(leader), leader),
            ("the leader receives nothing", Cut::ReceivesNothing(leader), leader),
            ("a follower's port drops packets", Cut::PortSilent(follower), follower),
            ("a follower cannot connect", Cut::CannotConnect(follower), follower),
            ("a follower receives nothing", Cut::ReceivesNothing(follower), follower),
            ("the leader and a follower are apart", Cut::Apart(leader, follower), follower),
        ];
        let (name, cut, excluded) = kinds[number % kinds.len()];
        let action = async |cluster: &mut DrillCluster, _: &RoundLoad| {
            Ok(partition(cluster, &proxies, cut, excluded).await)
        };
        run.drill(&format!("({name})"), SERVES_WITHIN, action).await?;
    }
    Ok(run.summary)
}

/// Keeps `cut` until all members but `excluded` serve, and reports each member that does not.
async fn partition(
    cluster: &DrillCluster,
    proxies: &PeerProxies,
    cut: Cut,
    excluded: usize,
) -> Vec<String> {
    let began = Instant::now();
    proxies.cut_off(Some(cut));
    let mut findings = Vec::new();
    for not_before in [Duration::ZERO, LASTS_MIN] {
        pause(not_before.saturating_sub(began.elapsed())).await;
        for (at, url) in cluster.urls().iter().enumerate().filter(|(at, _)| *at != excluded) {
            while !serves(url).await {
                if began.elapsed() > SERVES_WITHIN {
                    findings.push(format!("m{at} does not serve after {SERVES_WITHIN:?}"));
                    break;
                }
                pause(POLL).await;
            }
        }
        if !findings.is_empty() {
            break;
        } else if not_before.is_zero() {
            println!("the majority serves after {} ms", began.elapsed().as_millis());
        }
    }
    proxies.cut_off(None);
    findings
}

/// Returns whether the member at `url` serves a linearizable read and a write.
async fn serves(url: &str) -> bool {
    let calls = async {
        let put = PutRequest { key: "partitioned".into(), ..PutRequest::default() };
        let Ok(channel) = process::dial(url).await else { return false };
        process::serves_reads(url).await && KvClient::new(channel).put(put).await.is_ok()
    };
    tokio::time::timeout(REQUEST_TIMEOUT, calls).await.unwrap_or(false)
}
