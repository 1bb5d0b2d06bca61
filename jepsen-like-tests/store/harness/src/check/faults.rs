//! The kinds of faults that are injected into a cluster while clients use it, and the injection of
//! those that need a round for themselves.
//!
//! Invariants: a fault that could not be injected fails the run. After a fault, all members are
//! running and connected.
//!
//! Must not know: what is checked.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use checkers::finding::{Finding, Promise};
use clap::ValueEnum;
use futures::StreamExt as _;
use proto::etcdserverpb::PutRequest;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use rig::partitions::Cut;
use services::etcdserverpb::kv_client::KvClient;

use super::own_cluster::OwnCluster;
use super::rare_states::{RareState, RareStates};
use super::site::Site;
use crate::pause;
use crate::process::{Member, POLL};
use crate::rounds::RECOVERY_DEADLINE;
use crate::rounds::load::RoundLoad;

/// The count and concurrency of the small writes that force a snapshot. etcd keeps 5000 log entries
/// for lagging members, regardless of its flags.
const SMALL: (usize, usize) = (5_400, 32);
/// The count and concurrency of the large writes that follow the small writes. Engram truncates its
/// log whenever it has flushed 24 MiB.
const LARGE: (usize, usize) = (72, 2);
/// The value sizes of a small and of a large write.
const SMALL_BYTES: usize = 100;
const LARGE_BYTES: usize = 1 << 20;
/// How long a snapshot may take to reach a member.
const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(30);

/// A kind of fault that can be injected into a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ClusterFault {
    /// Send SIGKILL to one member, or to several at once
    Kill,
    /// Pause members with SIGSTOP, and resume them
    Pause,
    /// Stop one member with SIGTERM, then start it again
    Restart,
    /// Partition members from the others, in one direction or in both
    Cut,
    /// Delay the bytes between members, differently in each direction
    Delay,
    /// Transfer leadership to another member
    MoveLeader,
    /// Partition one member until it needs a snapshot
    Snapshot,
    /// Compact continuously, including at the revision of the latest delete
    Compact,
    /// One member dies and loses the data that it has not synced (needs root)
    PowerLoss,
    /// All members lose power at once (needs root)
    PowerLossAll,
    /// One member's writes block for several seconds (needs root)
    HungDisk,
    /// One member's writes take hundreds of milliseconds (needs root)
    SlowDisk,
    /// Bits change in a file of one member, which is then replaced
    BitFlip,
    /// One member's wall clock jumps (needs cc and a dynamically linked server)
    ClockJump,
}

impl ClusterFault {
    /// Returns the fault's name on the command line.
    pub(super) fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// Returns whether the fault stays active throughout the run, alongside the other faults.
    pub(super) fn is_continuous(self) -> bool {
        self == Self::Compact
    }

    /// Returns whether the fault can be injected into a cluster of this size.
    pub(super) fn fits(self, size: usize) -> bool {
        use ClusterFault::{BitFlip, Cut, Delay, MoveLeader, Snapshot};
        size >= 3 || !matches!(self, Cut | Delay | MoveLeader | Snapshot | BitFlip)
    }

    /// Returns whether the fault is a part of a schedule, in which it overlaps with other faults.
    pub(super) fn can_overlap(self) -> bool {
        !self.is_of_machine() && !matches!(self, Self::Snapshot | Self::Compact)
    }

    /// Returns how often the fault is drawn, relative to the others. Most races need a member that
    /// keeps its waiting requests through a fault. A snapshot takes as long as several rounds.
    pub(super) fn weight(self) -> u32 {
        match self {
            Self::Pause | Self::Cut => 10,
            Self::Restart | Self::MoveLeader => 3,
            Self::Snapshot => 1,
            _ => 6,
        }
    }

    /// Returns whether the fault ends processes, which start again when it is over.
    pub(super) fn stops_members(self) -> bool {
        matches!(self, Self::Kill | Self::Restart)
    }

    /// Returns whether this is a disk or clock fault. Such faults are injected only on request.
    pub(super) fn is_of_machine(self) -> bool {
        self.needs_disk() || matches!(self, Self::BitFlip | Self::ClockJump)
    }

    fn needs_disk(self) -> bool {
        matches!(self, Self::PowerLoss | Self::PowerLossAll | Self::HungDisk | Self::SlowDisk)
    }

    /// Gives a member the disk or clock that the fault needs. Call it before the first start.
    pub(super) fn prepare(self, member: &mut Member) -> Result<()> {
        match self {
            Self::ClockJump => member.attach_clock(),
            _ if self.needs_disk() => member.attach_disk(),
            _ => Ok(()),
        }
    }

    /// Returns the guarantee that the fault checks with its own requests.
    pub(super) fn own_promise(self) -> Option<Promise> {
        match self {
            Self::BitFlip => Some(Promise::DamageDetected),
            Self::ClockJump => Some(Promise::LeaseIgnoresClock),
            _ => None,
        }
    }

    fn to_findings(self, texts: Vec<String>) -> Vec<Finding> {
        let promise = self.own_promise().unwrap_or(Promise::ResponsesMatchRevision);
        texts.into_iter().map(|text| Finding { promise, text, evidence: Vec::new() }).collect()
    }

    /// Injects a fault that cannot overlap into a member chosen with `random`, and heals it.
    /// Returns a description of the action, and the findings of the fault's own requests.
    pub(super) async fn inject_alone(
        self,
        cluster: &mut OwnCluster,
        random: &mut ChaCha8Rng,
        load: &RoundLoad,
        rare: &mut RareStates,
    ) -> Result<(String, Vec<Finding>)> {
        let leader = cluster.leader().await?;
        let follower = (leader + random.random_range(1..cluster.size().max(2))) % cluster.size();
        let at = if random.random_bool(0.6) { leader } else { follower };
        let mut found = Vec::new();
        let done = match self {
            Self::Snapshot => force_snapshot(cluster, follower, rare).await?,
            Self::Compact => "compacted all the time".to_owned(),
            Self::PowerLoss => cluster.target(at, random, load, &mut found).lose_power().await?,
            Self::PowerLossAll => {
                cluster.target(at, random, load, &mut found).lose_all_power().await?
            }
            Self::HungDisk => cluster.target(at, random, load, &mut found).hang_disk().await?,
            Self::SlowDisk => cluster.target(at, random, load, &mut found).slow_disk().await?,
            Self::BitFlip => cluster.target(at, random, load, &mut found).flip_bits().await?,
            Self::ClockJump => cluster.target(at, random, load, &mut found).jump_clock().await?,
            _ => bail!("the fault `{}` needs a schedule", self.name()),
        };
        if self.is_of_machine() {
            cluster.refresh_members().await?;
        }
        Ok((done, self.to_findings(found)))
    }
}

/// Makes a follower lag until it needs a snapshot, and describes the result.
async fn force_snapshot(
    cluster: &OwnCluster,
    follower: usize,
    rare: &mut RareStates,
) -> Result<String> {
    let ((), is_sent) = send_snapshot(cluster, follower, async || Ok(())).await?;
    rare.add(RareState::SnapshotSent, is_sent.into());
    let name = &cluster.sites()[follower].name;
    Ok(match is_sent {
        true => format!("sent {name} a snapshot"),
        false => format!("let {name} lag far behind; it needed no snapshot"),
    })
}

/// Forces a snapshot: partitions a follower, writes until the other members have truncated the
/// entries that it needs, runs `meanwhile`, and reconnects the follower. Also returns whether a
/// snapshot was sent.
pub(super) async fn send_snapshot<T>(
    cluster: &OwnCluster,
    follower: usize,
    meanwhile: impl AsyncFnOnce() -> Result<T>,
) -> Result<(T, bool)> {
    let before = cluster.snapshots_sent().await?;
    cluster.cut_off(Some(Cut::Silent(follower)));
    let others = cluster.sites().iter().enumerate().filter(|(at, _)| *at != follower);
    let other = others.map(|(_, site)| site).next();
    let prepared = async {
        if let Some(other) = other {
            overflow_log(other).await?;
        }
        meanwhile().await
    };
    let prepared = prepared.await;
    cluster.reconnect(follower).await;
    let prepared = prepared?;
    let deadline = Instant::now() + SNAPSHOT_DEADLINE;
    while cluster.snapshots_sent().await? == before {
        if Instant::now() > deadline {
            return Ok((prepared, false));
        }
        pause::pause(POLL).await;
    }
    Ok((prepared, true))
}

/// Writes more data than a member's Raft log retains.
async fn overflow_log(site: &Site) -> Result<()> {
    for ((count, at_once), bytes) in [(SMALL, SMALL_BYTES), (LARGE, LARGE_BYTES)] {
        let kv = KvClient::new(site.access.dial().await?);
        let value = bytes::Bytes::from(vec![b'x'; bytes]);
        let writes = (0..count).map(|_| {
            let mut kv = kv.clone();
            let put =
                PutRequest { key: "much".into(), value: value.clone(), ..PutRequest::default() };
            // A write can fail during an election. No checker reads this key, so it is repeated.
            let write = async move || kv.put(put.clone()).await.map_err(|error| error.to_string());
            pause::until("a write that fills the log", RECOVERY_DEADLINE, write)
        });
        let mut written = futures::stream::iter(writes).buffer_unordered(at_once);
        while let Some(response) = written.next().await {
            response?;
        }
    }
    Ok(())
}
