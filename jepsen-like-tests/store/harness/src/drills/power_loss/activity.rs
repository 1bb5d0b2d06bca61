//! The member activities that a power cut is timed to interrupt, and the requests that trigger
//! them.
//!
//! Invariant checked: an acknowledged compaction or membership change survives the power cut.
//!
//! Must not know: which members lose power.

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use proto::etcdserverpb as pb;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use services::etcdserverpb::cluster_client::ClusterClient;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use tokio::task::JoinHandle;
use tonic::transport::Channel;

use super::cut::{Aim, Victim};
use super::evidence;
use crate::drills::cluster::{DrillCluster, gauge};
use crate::faults::replace_member;
use crate::pause::pause;
use crate::process::{self, POLL, ServerKind};
use crate::rounds::client::random_text;

/// The size of the values that fill the log and the state.
const VALUE_BYTES: usize = 256 << 10;
/// The number of large values written in advance, so that copying the state takes long enough for a
/// power cut to interrupt it.
const BALLAST_VALUES: usize = 32;
/// A compaction removes the revisions of this many transactions, each with [`TXN_PUTS`] puts.
const OLD_TXNS: usize = 100;
const TXN_PUTS: usize = 128;
/// The number of puts that makes etcd purge its log. etcd purges by entry count, and this is more
/// than it keeps in the drill.
const ETCD_FILL_PUTS: usize = 150;
/// The maximum number of large puts used to make Engram flush and purge its log. About a tenth of
/// them normally suffices.
const ENGRAM_FILL_PUTS_MAX: usize = 1000;

/// Work of a member that a power cut can interrupt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Activity {
    /// Clients are writing.
    Writes,
    /// The state is flushed to its files, and the log is purged.
    Flush,
    /// Old revisions are removed.
    Compaction,
    /// The files of the state are rewritten.
    Defragmentation,
    /// The leader sends a snapshot, and a follower receives it.
    SnapshotTransfer,
    /// A follower replaces its state with a snapshot.
    SnapshotInstall,
    /// A voter or learner is added or removed.
    MembershipChange,
    /// A new member starts for the first time, and catches up.
    Join,
    /// A member that was killed recovers from its files.
    Restart,
}

/// The inputs of an activity, which are prepared before the load starts.
pub(super) struct Preparation {
    /// A large value that does not compress.
    value: Bytes,
    /// The revision to compact at, which is below all that the drill's watchers need.
    revision: i64,
    /// The request that adds an extra member, which is never started.
    extra_member: pb::MemberAddRequest,
    /// The ID of the extra member, if it has been added and the activity is its removal.
    extra_id: Option<u64>,
}

/// An activity that has been started.
pub(super) struct RunningActivity {
    activity: Activity,
    preparation: Preparation,
    /// The connection to the member that is observed.
    channel: Channel,
    /// The task that triggers the activity and finishes when the activity ends. `None` once it has
    /// succeeded.
    job: Option<JoinHandle<Result<()>>>,
}

impl Activity {
    /// Returns the members whose power is cut during the activity, one case for each.
    pub(super) fn victims(self) -> &'static [Victim] {
        match self {
            Self::Writes | Self::Flush | Self::SnapshotTransfer => {
                &[Victim::Leader, Victim::Follower, Victim::All]
            }
            Self::Compaction | Self::MembershipChange => &[Victim::Leader, Victim::All],
            Self::Defragmentation | Self::SnapshotInstall | Self::Join | Self::Restart => {
                &[Victim::Follower, Victim::All]
            }
        }
    }

    /// Returns the activity's typical duration, which is the upper bound for the random initial
    /// delay of a power cut.
    pub(super) fn typical_duration(self) -> Duration {
        Duration::from_millis(match self {
            Self::Writes => 500,
            Self::Join | Self::Restart => 150,
            Self::Flush | Self::Compaction | Self::Defragmentation | Self::SnapshotTransfer => 30,
            Self::SnapshotInstall | Self::MembershipChange => 12,
        })
    }

    /// Returns whether the activity is observed on a follower, whichever members lose power.
    pub(super) fn needs_follower(self) -> bool {
        matches!(self, Self::SnapshotTransfer | Self::SnapshotInstall | Self::Join | Self::Restart)
    }

    /// Writes the data that the activity works on.
    pub(super) async fn prepare(
        self,
        cluster: &DrillCluster,
        random: &mut ChaCha8Rng,
    ) -> Result<Preparation> {
        let channel = cluster.channel(cluster.leader().await?).await?;
        let mut kv = KvClient::new(channel.clone());
        let peer_urls = vec![format!("http://127.0.0.1:{}", process::free_ports(1)?[0])];
        let mut preparation = Preparation {
            value: random_text(random, VALUE_BYTES),
            revision: 0,
            extra_member: pb::MemberAddRequest { peer_urls, is_learner: random.random() },
            extra_id: None,
        };
        match self {
            Self::Compaction => preparation.revision = write_old_revisions(&mut kv).await?,
            Self::Defragmentation | Self::SnapshotTransfer | Self::SnapshotInstall => {
                for _ in 0..BALLAST_VALUES {
                    kv.put(put("ballast", &preparation.value)).await?;
                }
            }
            Self::MembershipChange if random.random() => {
                let mut members = ClusterClient::new(channel);
                let added = members.member_add(preparation.extra_member.clone()).await?;
                preparation.extra_id = Some(added.into_inner().member.context("no member")?.id);
            }
            Self::Writes | Self::Flush | Self::MembershipChange | Self::Join | Self::Restart => {}
        }
        Ok(preparation)
    }

    /// Starts the activity on the member `observed`.
    pub(super) async fn start(
        self,
        cluster: &mut DrillCluster,
        (leader, observed): (usize, usize),
        preparation: Preparation,
    ) -> Result<RunningActivity> {
        let (kind, urls) = (cluster.kind(), cluster.urls());
        let url = urls[observed].clone();
        let channel = cluster.channel(observed).await?;
        // Establish the connection before the job starts, so that its request is sent immediately.
        MaintenanceClient::new(channel.clone()).status(pb::StatusRequest {}).await?;
        let job = match self {
            Self::Writes => pause(2 * self.typical_duration()).map(Ok).boxed(),
            Self::Flush => fill_log(url, kind, preparation.value.clone()).boxed(),
            Self::SnapshotTransfer | Self::SnapshotInstall => {
                cluster.kill(observed)?;
                fill_log(urls[leader].clone(), kind, vec![b'x'; VALUE_BYTES].into()).await?;
                cluster.members_mut()[observed].start()?;
                wait_until_serving(url).map(Ok).boxed()
            }
            Self::Join => {
                replace_member(cluster.members_mut()[observed], &urls[leader]).await?;
                wait_until_serving(url).map(Ok).boxed()
            }
            Self::Restart => {
                cluster.kill(observed)?;
                cluster.members_mut()[observed].start()?;
                wait_until_serving(url).map(Ok).boxed()
            }
            Self::Compaction | Self::Defragmentation | Self::MembershipChange => {
                self.send_request(channel.clone(), &preparation)
            }
        };
        Ok(RunningActivity { activity: self, preparation, channel, job: Some(tokio::spawn(job)) })
    }

    fn send_request(
        self,
        channel: Channel,
        inputs: &Preparation,
    ) -> BoxFuture<'static, Result<()>> {
        let compaction = pb::CompactionRequest { revision: inputs.revision, physical: true };
        let (extra_member, extra_id) = (inputs.extra_member.clone(), inputs.extra_id);
        Box::pin(async move {
            match (self, extra_id) {
                (Self::Compaction, _) => drop(KvClient::new(channel).compact(compaction).await?),
                (Self::Defragmentation, _) => {
                    MaintenanceClient::new(channel).defragment(pb::DefragmentRequest {}).await?;
                }
                (_, None) => drop(ClusterClient::new(channel).member_add(extra_member).await?),
                (_, Some(id)) => {
                    let request = pb::MemberRemoveRequest { id };
                    ClusterClient::new(channel).member_remove(request).await?;
                }
            }
            Ok(())
        })
    }
}

impl RunningActivity {
    /// Returns whether the activity has ended. *Errors*: it has failed.
    pub(super) async fn has_ended(&mut self) -> Result<bool> {
        if let Some(job) = self.job.take_if(|job| job.is_finished()) {
            job.await?.with_context(|| self.activity.to_string())?;
        }
        Ok(self.job.is_none())
    }

    /// Returns whether there is evidence that the member `observed` has started the activity.
    pub(super) async fn has_begun(&self, cluster: &DrillCluster, observed: usize) -> bool {
        match self.activity {
            Activity::Writes | Activity::MembershipChange => true,
            Activity::Compaction => self.is_compacted(true).await.unwrap_or(false),
            other => evidence::in_files(other, cluster.kind(), cluster.member(observed)).is_some(),
        }
    }

    /// Determines, once the members serve again, whether the power cut interrupted the activity,
    /// and returns the evidence. `files` and `writes` are the evidence from the moment of the cut.
    pub(super) async fn conclude(
        mut self,
        cluster: &DrillCluster,
        files: Option<String>,
        writes: u64,
        findings: &mut Vec<String>,
    ) -> Result<(Aim, String)> {
        let is_acknowledged = match self.job.take() {
            Some(job) => {
                job.abort();
                matches!(job.await, Ok(Ok(())))
            }
            None => true,
        };
        self.channel = cluster.channel(cluster.leader().await?).await?;
        let has_effect = match self.activity {
            Activity::Compaction => self.is_compacted(false).await?,
            Activity::MembershipChange => self.undo_membership_change(cluster).await?,
            Activity::Writes => {
                let aim = if writes > 0 { Aim::Hit } else { Aim::Early };
                return Ok((aim, format!("{writes} writes were acknowledged during the delay")));
            }
            _ => {
                let missed = (Aim::Late, "the files did not show it".to_owned());
                return Ok(files.map_or(missed, |files| (Aim::Hit, files)));
            }
        };
        if is_acknowledged && !has_effect {
            findings.push(format!("{} was acknowledged, and the cut undid it", self.activity));
        }
        Ok(match (is_acknowledged, has_effect) {
            (true, _) => (Aim::Late, "the call had returned".to_owned()),
            (false, true) => (Aim::Hit, "the call never returned, but took effect".to_owned()),
            (false, false) => (Aim::Early, "the call had no effect".to_owned()),
        })
    }

    async fn is_compacted(&self, serializable: bool) -> Result<bool> {
        let revision = self.preparation.revision - 1;
        let range =
            pb::RangeRequest { key: "old".into(), revision, serializable, ..Default::default() };
        match KvClient::new(self.channel.clone()).range(range).await {
            Ok(_) => Ok(false),
            Err(status) if status.message().ends_with("has been compacted") => Ok(true),
            Err(status) => Err(status.into()),
        }
    }

    /// Removes the extra member if it is listed, and returns whether the change had taken effect.
    async fn undo_membership_change(&self, cluster: &DrillCluster) -> Result<bool> {
        let mut client = ClusterClient::new(self.channel.clone());
        let list = client.member_list(pb::MemberListRequest { linearizable: true }).await?;
        let peer_urls = &self.preparation.extra_member.peer_urls;
        let listed = list.get_ref().members.iter().find(|member| member.peer_urls == *peer_urls);
        if let Some(member) = listed {
            cluster.remove_id(cluster.leader().await?, member.id).await?;
        }
        Ok(listed.is_some() != self.preparation.extra_id.is_some())
    }
}

impl fmt::Display for Activity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Writes => "writes",
            Self::Flush => "a flush",
            Self::Compaction => "a compaction",
            Self::Defragmentation => "a defragmentation",
            Self::SnapshotTransfer => "the transfer of a snapshot",
            Self::SnapshotInstall => "the installation of a snapshot",
            Self::MembershipChange => "a membership change",
            Self::Join => "the first start of a new member",
            Self::Restart => "a restart",
        })
    }
}

fn put(key: &str, value: &Bytes) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), value: value.clone(), ..Default::default() }
}

/// Overwrites the same keys many times, and returns the last revision.
async fn write_old_revisions(kv: &mut KvClient<Channel>) -> Result<i64> {
    let operation = |number| {
        let put = put(&format!("old/{number}"), &Bytes::new());
        pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
    };
    let success = (0..TXN_PUTS).map(operation).collect();
    let txn = pb::TxnRequest { success, ..Default::default() };
    let mut revision = 0;
    for _ in 0..OLD_TXNS {
        revision = kv.txn(txn.clone()).await?.into_inner().header.context("no header")?.revision;
    }
    Ok(revision)
}

/// Writes until the member at `url` has flushed its state and purged the current entries from its
/// log.
async fn fill_log(url: String, kind: ServerKind, value: Bytes) -> Result<()> {
    let mut kv = KvClient::new(process::dial(&url).await?);
    if kind == ServerKind::Etcd {
        for _ in 0..ETCD_FILL_PUTS {
            kv.put(put("fill", &value.slice(..VALUE_BYTES / 4))).await?;
        }
        return Ok(());
    }
    let last_index = gauge(&url, "engram_raft_last_log_index").await?;
    for _ in 0..ENGRAM_FILL_PUTS_MAX / 10 {
        for _ in 0..10 {
            kv.put(put("fill", &value)).await?;
        }
        if gauge(&url, "engram_raft_cut_index").await? > last_index {
            return Ok(());
        }
    }
    bail!("{url} did not cut its log")
}

async fn wait_until_serving(url: String) {
    while !process::serves_reads(&url).await {
        pause(POLL).await;
    }
}
