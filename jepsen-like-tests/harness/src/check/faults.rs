//! What is done to a cluster while clients use it.
//!
//! Invariants: a fault that could not be installed fails the run; afterwards all members run, are
//! connected and serve.
//!
//! Must not know: what is checked.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use checkers::finding::{Finding, Promise};
use clap::ValueEnum;
use futures::StreamExt as _;
use proto::etcdserverpb::PutRequest;
use rand::Rng as _;
use rand_chacha::ChaCha8Rng;
use services::etcdserverpb::kv_client::KvClient;

use super::own_cluster::OwnCluster;
use super::peer_lines::Cut;
use super::site::Site;
use crate::pause;
use crate::process::{Member, POLL};
use crate::rounds::client::RoundLoad;
use crate::rounds::{acknowledged, writes_again};

/// How long a fault lasts that leaves too few members for a write.
const WITHOUT_QUORUM: Duration = Duration::from_millis(700);
/// Writes that are acknowledged while a fault lasts that leaves enough members.
const WRITES_MEANWHILE: u64 = 40;
/// Small writes, and how many are under way at once: etcd keeps 5000 log entries for members that
/// lag, whatever its flags say.
const SMALL: (usize, usize) = (5_400, 32);
/// Large writes after those: Engram cuts its log whenever it has flushed 24 MiB.
const LARGE: (usize, usize) = (72, 2);
/// Bytes of a small and of a large write.
const SMALL_BYTES: usize = 100;
const LARGE_BYTES: usize = 1 << 20;
/// How long a snapshot may take to reach a member.
const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(30);

/// What can be done to a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ClusterFault {
    /// SIGKILL to one member, or to all at once
    Kill,
    /// SIGSTOP to one member, SIGCONT once the others write
    Pause,
    /// SIGTERM to one member, then a start
    Restart,
    /// No bytes between one member and the others
    Cut,
    /// The leader hands over to another member
    MoveLeader,
    /// One member is cut off until it needs a snapshot
    Snapshot,
    /// Compactions all the time, also at the newest delete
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
    /// Its name on the command line.
    pub(super) fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// Whether it goes on while the others come and go.
    pub(super) fn lasts(self) -> bool {
        self == Self::Compact
    }

    /// Whether a cluster of this size can have it.
    pub(super) fn fits(self, size: usize) -> bool {
        size >= 3 || !matches!(self, Self::Cut | Self::MoveLeader | Self::Snapshot | Self::BitFlip)
    }

    /// Returns whether this is a fault of a disk or a clock. These are injected only on request.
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

    /// Returns the promise that the fault checks with requests of its own.
    pub(super) fn own_promise(self) -> Option<Promise> {
        match self {
            Self::BitFlip => Some(Promise::DamageDetected),
            Self::ClockJump => Some(Promise::LeaseIgnoresClock),
            _ => None,
        }
    }

    fn to_findings(self, texts: Vec<String>) -> Vec<Finding> {
        let promise = self.own_promise().unwrap_or(Promise::AnswersFit);
        texts.into_iter().map(|text| Finding { promise, text, shown_by: Vec::new() }).collect()
    }

    /// Installs it on a member drawn from `random`, waits for writes in spite of it, and ends it;
    /// says what was done, and what the fault's own requests found.
    pub(super) async fn strike(
        self,
        cluster: &mut OwnCluster,
        random: &mut ChaCha8Rng,
        load: &RoundLoad,
    ) -> Result<(String, Vec<Finding>)> {
        let leader = cluster.leader().await?;
        let follower = (leader + random.random_range(1..cluster.size().max(2))) % cluster.size();
        let at = if random.random_bool(0.6) { leader } else { follower };
        let name = cluster.sites()[at].name.clone();
        let whom = if at == leader { format!("{name}, the leader") } else { name };
        let mut found = Vec::new();
        let done = match self {
            Self::Kill if random.random_bool(0.3) => {
                (0..cluster.size()).try_for_each(|at| cluster.kill(at))?;
                (0..cluster.size()).try_for_each(|at| cluster.start_member(at))?;
                "killed all members at once".to_owned()
            }
            Self::Kill => {
                cluster.kill(at)?;
                go_on(cluster, load).await?;
                cluster.start_member(at)?;
                format!("killed {whom}")
            }
            Self::Restart => {
                cluster.stop(at).await?;
                go_on(cluster, load).await?;
                cluster.start_member(at)?;
                format!("restarted {whom}")
            }
            Self::Pause => {
                cluster.freeze(at)?;
                let went_on = go_on(cluster, load).await;
                cluster.thaw(at)?;
                went_on?;
                format!("paused {whom}")
            }
            Self::Cut => {
                cluster.cut_off(Some(Cut::Silent(at)));
                let went_on = go_on(cluster, load).await;
                cluster.cut_off(None);
                went_on?;
                format!("cut off {whom}")
            }
            Self::MoveLeader => {
                cluster.move_leader(leader, follower).await?;
                format!("made {} the leader", cluster.sites()[follower].name)
            }
            Self::Snapshot => force_snapshot(cluster, follower).await?,
            Self::Compact => "compacted all the time".to_owned(),
            Self::PowerLoss => cluster.target(at, random, load, &mut found).lose_power().await?,
            Self::PowerLossAll => {
                cluster.target(at, random, load, &mut found).lose_all_power().await?
            }
            Self::HungDisk => cluster.target(at, random, load, &mut found).hang_disk().await?,
            Self::SlowDisk => cluster.target(at, random, load, &mut found).slow_disk().await?,
            Self::BitFlip => cluster.target(at, random, load, &mut found).flip_bits().await?,
            Self::ClockJump => cluster.target(at, random, load, &mut found).jump_clock().await?,
        };
        if self.is_of_machine() {
            cluster.refresh_members().await?;
        }
        cluster.all_ready().await?;
        writes_again(load).await?;
        Ok((done, self.to_findings(found)))
    }
}

/// Makes a follower lag until it needs a snapshot, and describes the result.
async fn force_snapshot(cluster: &OwnCluster, follower: usize) -> Result<String> {
    let ((), is_sent) = send_snapshot(cluster, follower, async || Ok(())).await?;
    let name = &cluster.sites()[follower].name;
    Ok(match is_sent {
        true => format!("sent {name} a snapshot"),
        false => format!("let {name} lag far behind; it needed no snapshot"),
    })
}

/// Lets the load go on for a while with one member less.
async fn go_on(cluster: &OwnCluster, load: &RoundLoad) -> Result<()> {
    if cluster.size() < 3 {
        pause::pause(WITHOUT_QUORUM).await;
        return Ok(());
    }
    writes_again(load).await?;
    acknowledged(load, load.acknowledged() + WRITES_MEANWHILE, "with one member less").await
}

/// Cuts a follower off, writes until the others' logs do not reach back to it, runs `meanwhile`,
/// and lets it come back: it needs a snapshot then. Says whether one was sent.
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
            write_much(other).await?;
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

/// Writes more than a log keeps.
async fn write_much(site: &Site) -> Result<()> {
    for ((count, at_once), bytes) in [(SMALL, SMALL_BYTES), (LARGE, LARGE_BYTES)] {
        let kv = KvClient::new(site.access.dial().await?);
        let value = bytes::Bytes::from(vec![b'x'; bytes]);
        let writes = (0..count).map(|_| {
            let (mut kv, value) = (kv.clone(), value.clone());
            async move {
                let put = PutRequest { key: "much".into(), value, ..PutRequest::default() };
                kv.put(put).await
            }
        });
        let mut written = futures::stream::iter(writes).buffer_unordered(at_once);
        let mut acknowledged = 0;
        while let Some(answer) = written.next().await {
            // While a leader is elected some are refused.
            acknowledged += usize::from(answer.is_ok());
        }
        ensure!(acknowledged * 20 > count * 19, "{acknowledged} of {count} writes were accepted");
    }
    Ok(())
}
