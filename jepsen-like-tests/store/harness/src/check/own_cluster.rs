//! A cluster that the harness starts on the loopback interface, from any binary that takes etcd's
//! flags.
//!
//! Invariants: only flags that every etcd since 3.4 supports are used. The binary is invoked as
//! `etcd`, so that a program that dispatches on its name behaves as etcd. Dropping the cluster
//! stops all its processes.
//!
//! Must not know: why a member is killed, paused or partitioned.

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Result, bail, ensure};
use futures::future::join_all;
use proto::etcdserverpb::MoveLeaderRequest;
use rand_chacha::ChaCha8Rng;
use rig::member::{MemberSpec, form_cluster, loopback_url};
use rig::partitions::{Cut, PeerProxies};
use services::etcdserverpb::maintenance_client::MaintenanceClient;

use super::faults::ClusterFault;
use super::site::Site;
use crate::access::ClientAccess;
use crate::faults::{FaultTarget, can_shift_clock};
use crate::process::{Member, POLL, ServerKind, free_ports};
use crate::rounds::RECOVERY_DEADLINE;
use crate::rounds::load::RoundLoad;
use crate::rounds::requests::CallOptions;
use crate::{digest, http_client};

/// The number of log entries after which a member takes a local snapshot. It is small, so that a
/// lagging member needs a snapshot.
const SNAPSHOT_COUNT: u32 = 100;
/// The number of refused connections after which a leader has abandoned the entries that it was
/// sending.
const REFUSED_CALLS: u64 = 20;
/// The etcd metric that counts the snapshots sent to other members.
const SNAPSHOTS_SENT: &str = "etcd_network_snapshot_send_success";

/// The program, flags and size of the cluster to start.
#[derive(Debug, Clone)]
pub(super) struct ClusterPlan {
    pub(super) program: PathBuf,
    /// Extra flags for each member, which follow the harness's own flags.
    pub(super) flags: Vec<String>,
    pub(super) size: usize,
}

/// The members of a harness-managed cluster, and the proxied connections between them.
pub(super) struct OwnCluster {
    members: Vec<Member>,
    sites: Vec<Site>,
    ids: Vec<u64>,
    proxies: PeerProxies,
    /// The server version that the members report.
    pub(super) version: String,
    /// Whether the members are Engram, which promises more than etcd.
    pub(super) is_engram: bool,
    /// Whether the members' client ports serve a state digest.
    pub(super) has_digest: bool,
}

impl OwnCluster {
    /// Starts the members in `folder` and waits until all serve.
    pub(super) async fn start(plan: &ClusterPlan, folder: &Path) -> Result<Self> {
        Self::start_for(plan, folder, &[]).await
    }

    /// Starts members on which these faults can be injected.
    pub(super) async fn start_for(
        plan: &ClusterPlan,
        folder: &Path,
        faults: &[ClusterFault],
    ) -> Result<Self> {
        std::fs::create_dir_all(folder)?;
        let program = folder.join("etcd");
        std::os::unix::fs::symlink(std::path::absolute(&plan.program)?, &program)?;
        let ports = free_ports(plan.size * 3)?;
        let (clients, peers) = ports.split_at(plan.size);
        let (called, listening) = peers.split_at(plan.size);
        let pairs: Vec<_> = called.iter().copied().zip(listening.iter().copied()).collect();
        let specs = form_cluster((0..plan.size).map(|at| MemberSpec {
            peer_url: loopback_url(called[at]),
            ..MemberSpec::new(folder, &format!("m{}", at + 1), clients[at], listening[at])
        }));
        let mut cluster = Self {
            members: Vec::new(),
            sites: Vec::new(),
            ids: Vec::new(),
            proxies: PeerProxies::open(&pairs).await?,
            version: String::new(),
            is_engram: is_engram(&program).await,
            has_digest: false,
        };
        for (number, spec) in specs.into_iter().enumerate() {
            let mut spec = spec
                .with("--initial-cluster-state=new --initial-cluster-token=engram-harness")
                .with(&format!("--snapshot-count={SNAPSHOT_COUNT}"));
            spec.more.extend_from_slice(&plan.flags);
            let mut member = Member::from_spec(&program, ServerKind::Etcd, &spec);
            cluster
                .sites
                .push(Site { name: spec.name, access: ClientAccess::plain(&spec.client_url) });
            faults.iter().try_for_each(|fault| fault.prepare(&mut member))?;
            cluster.members.push(member);
            cluster.start_member(number)?;
        }
        cluster.all_ready().await?;
        ensure!(
            !faults.contains(&ClusterFault::ClockJump) || can_shift_clock(&cluster.members[0]),
            "the fault `clock-jump` needs a server that reads its clock through a shared libc"
        );
        cluster.read_statuses().await?;
        cluster.has_digest = digest::is_served(cluster.sites[0].access.url()).await;
        Ok(cluster)
    }

    async fn read_statuses(&mut self) -> Result<()> {
        self.ids.clear();
        for site in &self.sites {
            let status = site.status().await?;
            self.ids.push(status.id);
            self.version = status.version;
        }
        Ok(())
    }

    /// Selects a member for a machine fault. Call [`Self::refresh_members`] afterwards.
    pub(super) fn target<'a>(
        &'a mut self,
        at: usize,
        random: &'a mut ChaCha8Rng,
        load: &'a RoundLoad,
        findings: &'a mut Vec<String>,
    ) -> FaultTarget<'a> {
        FaultTarget { members: Vec::from_iter(&mut self.members), at, random, load, findings }
    }

    /// Reads the process ids and member ids again, because a fault may have replaced members.
    pub(super) async fn refresh_members(&mut self) -> Result<()> {
        for (at, member) in self.members.iter().enumerate() {
            self.proxies.set_pid(at, member.pid());
        }
        self.read_statuses().await
    }

    /// Copies the members' data from the disks of [`Self::start_for`] to the cluster's folder.
    pub(super) fn save_data(&self) {
        self.members.iter().for_each(Member::save_data);
    }

    /// Returns the first panic in the log of each member.
    pub(super) fn find_panics(&self) -> Vec<String> {
        self.members.iter().filter_map(|member| rig::find_panic(member.log())).collect()
    }

    pub(super) fn size(&self) -> usize {
        self.members.len()
    }

    pub(super) fn sites(&self) -> &[Site] {
        &self.sites
    }

    /// Waits until a member is the leader, and returns its index.
    pub(super) async fn leader(&self) -> Result<usize> {
        let deadline = Instant::now() + RECOVERY_DEADLINE;
        loop {
            for (at, site) in self.sites.iter().enumerate() {
                if site.status().await.is_ok_and(|status| status.leader == self.ids[at]) {
                    return Ok(at);
                }
            }
            ensure!(Instant::now() < deadline, "no member is the leader");
            crate::pause::pause(POLL).await;
        }
    }

    pub(super) fn start_member(&mut self, at: usize) -> Result<()> {
        self.members[at].start()?;
        self.proxies.set_pid(at, self.members[at].pid());
        Ok(())
    }

    /// Returns whether a member was started and not stopped since.
    ///
    /// *Errors*: the member has exited by itself.
    pub(super) fn is_running(&mut self, at: usize) -> Result<bool> {
        let member = &mut self.members[at];
        if member.pid().is_none() {
            return Ok(false);
        }
        let Some(status) = member.status()? else { return Ok(true) };
        bail!("{} ended with {status}; its output: {}", self.sites[at].name, member.tail())
    }

    pub(super) fn kill(&mut self, at: usize) -> Result<()> {
        self.members[at].kill()
    }

    /// Sends SIGTERM to a member, and waits until its process has exited.
    pub(super) async fn stop(&mut self, at: usize) -> Result<()> {
        self.members[at].terminate().await.map(drop)
    }

    pub(super) fn freeze(&self, at: usize) -> Result<()> {
        self.members[at].freeze()
    }

    pub(super) fn thaw(&self, at: usize) -> Result<()> {
        self.members[at].thaw()
    }

    /// Applies a network partition, or heals it if `cut` is `None`.
    pub(super) fn cut_off(&self, cut: Option<Cut>) {
        self.proxies.cut_off(cut);
    }

    /// Replaces the active network faults.
    pub(super) fn set_cuts(&self, cuts: Vec<Cut>) {
        self.proxies.set_cuts(cuts);
    }

    /// Reconnects a partitioned member. Its connections are refused for a while first: a leader may
    /// retain log entries for a silent connection, and releases them once its calls are refused.
    pub(super) async fn reconnect(&self, at: usize) {
        self.proxies.refuse(at, REFUSED_CALLS).await;
        self.proxies.cut_off(None);
    }

    /// Returns a future that asks all members to transfer the leadership to one of them, and that
    /// tells whether the leader has done so.
    pub(super) fn move_leader(&self, to: usize) -> impl Future<Output = bool> + use<> {
        let request = MoveLeaderRequest { target_id: self.ids[to] };
        let ask = move |site: Site| async move {
            let mut client = MaintenanceClient::new(site.access.dial().await?);
            anyhow::Ok(client.move_leader(CallOptions::PLAIN.request(request)).await?)
        };
        let responses = join_all(self.sites.iter().cloned().map(ask));
        async { responses.await.iter().any(Result::is_ok) }
    }

    /// Waits until each member serves a linearizable read.
    pub(super) async fn all_ready(&mut self) -> Result<()> {
        for member in &mut self.members {
            member.ready().await?;
        }
        Ok(())
    }

    /// Returns how many snapshots the members have sent to each other.
    pub(super) async fn snapshots_sent(&self) -> Result<u64> {
        let mut sent = 0.0;
        for site in &self.sites {
            let page = http_client::send_request(site.access.url(), "GET", "/metrics", "", &[])
                .await?
                .body;
            let values = page.lines().filter(|line| line.starts_with(SNAPSHOTS_SENT));
            let values = values.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok());
            sent += values.sum::<f64>();
        }
        Ok(sent as u64)
    }
}

/// Returns whether the output of `--version` names Engram.
async fn is_engram(program: &Path) -> bool {
    let output = rig::server::command(program, &["--version"]).output();
    let output = tokio::time::timeout(RECOVERY_DEADLINE, output).await;
    matches!(output, Ok(Ok(output)) if String::from_utf8_lossy(&output.stdout).contains("Engram"))
}
