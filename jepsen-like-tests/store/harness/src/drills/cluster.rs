//! The cluster of a drill: its members' processes, names and IDs, and the operations on them.
//!
//! Must not know: why an operation is performed.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use proto::etcdserverpb as pb;
use rig::member::{MemberSpec, loopback_url};
use rig::partitions::PeerProxies;
use services::etcdserverpb::cluster_client::ClusterClient;
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::process::{self, Member, POLL, ServerKind};
use crate::rounds::RECOVERY_DEADLINE;
use crate::{http_client, pause};

/// The number of log entries kept for a lagging member. It is small, so that a snapshot is soon
/// needed.
const KEPT_ENTRIES: u32 = 50;
/// The size of each value that [`DrillCluster::write_until_log_purged`] writes, in bytes.
const LARGE_VALUE_BYTES: usize = 1 << 20;
/// The number of writes in [`DrillCluster::write_until_log_purged`]. Their total size exceeds a
/// member's flush threshold.
const LARGE_WRITES: usize = 72;
/// How long flushing the state and then purging the log may take. Once the large values have made
/// the state large, a leader keeps its log for a minute after it has sent a snapshot.
const PURGE_DEADLINE: Duration = Duration::from_secs(60 + 30);
/// The message that a member logs when its leader sends it a snapshot.
const SNAPSHOT_MESSAGE: &str = "receiving a snapshot";
/// The message that a member logs when it exits because it was removed.
const REMOVED_MESSAGE: &str = "the member has been permanently removed from the cluster";

struct Site {
    name: String,
    peer_url: String,
    id: u64,
    member: Member,
}

/// A hook that modifies a member before its first start.
type PrepareMember = Box<dyn Fn(&mut Member) -> Result<()>>;

/// How the members of a cluster are started.
pub(super) struct ClusterSetup {
    pub(super) program: PathBuf,
    pub(super) kind: ServerKind,
    pub(super) prepare: PrepareMember,
}

impl ClusterSetup {
    /// Returns the setup of unchanged members of this Engram binary.
    pub(super) fn of(program: &Path) -> Self {
        let prepare = Box::new(|_: &mut Member| Ok(()));
        Self { program: program.to_owned(), kind: ServerKind::Engram, prepare }
    }
}

/// The current members of a drill's cluster.
pub(super) struct DrillCluster {
    setup: ClusterSetup,
    folder: PathBuf,
    sites: Vec<Site>,
    created: usize,
}

impl DrillCluster {
    /// Starts three fresh members of `program`, and waits until they serve.
    pub(super) async fn start(program: &Path, folder: &Path) -> Result<Self> {
        Self::start_with(ClusterSetup::of(program), folder).await
    }

    /// Starts three fresh members of any server kind, prepared by `setup`, and waits until they
    /// serve.
    pub(super) async fn start_with(setup: ClusterSetup, folder: &Path) -> Result<Self> {
        let mut created = 0;
        let places = (0..3).map(|_| MemberSite::draw(&mut created)).collect::<Result<_>>()?;
        Self::start_at(setup, folder, places, None).await
    }

    /// Starts three fresh members with a proxy in front of each peer port. This cluster's
    /// membership must not be changed.
    pub(super) async fn start_with_proxies(
        program: &Path,
        folder: &Path,
    ) -> Result<(Self, PeerProxies)> {
        let mut created = 0;
        let mut places: Vec<_> =
            (0..3).map(|_| MemberSite::draw(&mut created)).collect::<Result<_>>()?;
        let mut ports = Vec::new();
        for (place, proxy) in places.iter_mut().zip(process::free_ports(3)?) {
            place.peer_url = loopback_url(proxy);
            ports.push((proxy, place.peer_port));
        }
        let proxies = PeerProxies::open(&ports).await?;
        Ok((
            Self::start_at(ClusterSetup::of(program), folder, places, Some(&proxies)).await?,
            proxies,
        ))
    }

    async fn start_at(
        setup: ClusterSetup,
        folder: &Path,
        places: Vec<MemberSite>,
        proxies: Option<&PeerProxies>,
    ) -> Result<Self> {
        let folder = folder.to_owned();
        let mut cluster = Self { setup, folder, sites: Vec::new(), created: places.len() };
        let founders =
            places.iter().map(MemberSite::initial_cluster_entry).collect::<Vec<_>>().join(",");
        for place in places {
            let mut site = place.site(&cluster, &founders, "new")?;
            site.member.start()?;
            if let Some(proxies) = proxies {
                proxies.set_pid(cluster.sites.len(), site.member.pid());
            }
            cluster.sites.push(site);
        }
        cluster.read_ids().await?;
        Ok(cluster)
    }

    /// Waits until each member serves, and reads its id.
    pub(super) async fn read_ids(&mut self) -> Result<()> {
        for site in &mut self.sites {
            site.member.ready().await?;
            site.id = status(site.member.client_url()).await?.1;
        }
        Ok(())
    }

    pub(super) fn kind(&self) -> ServerKind {
        self.setup.kind
    }

    pub(super) fn members_mut(&mut self) -> Vec<&mut Member> {
        self.sites.iter_mut().map(|site| &mut site.member).collect()
    }

    pub(super) fn size(&self) -> usize {
        self.sites.len()
    }

    /// Returns the client URLs of all members.
    pub(super) fn urls(&self) -> Vec<String> {
        self.sites.iter().map(|site| site.member.client_url().to_owned()).collect()
    }

    /// Returns the index of the leader.
    pub(super) async fn leader(&self) -> Result<usize> {
        let deadline = Instant::now() + RECOVERY_DEADLINE;
        loop {
            for (at, site) in self.sites.iter().enumerate() {
                if let Ok((leader, id)) = status(site.member.client_url()).await
                    && leader == id
                {
                    return Ok(at);
                }
            }
            ensure!(Instant::now() < deadline, "no member is the leader");
            crate::pause::pause(POLL).await;
        }
    }

    pub(super) async fn move_leader(&self, from: usize, to: usize) -> Result<()> {
        let request = pb::MoveLeaderRequest { target_id: self.sites[to].id };
        let mut client = MaintenanceClient::new(self.channel(from).await?);
        client.move_leader(request).await.context("move leader")?;
        Ok(())
    }

    /// Adds a fresh member, starts it, and waits until it votes and serves.
    pub(super) async fn add(&mut self, via: usize, is_learner: bool) -> Result<()> {
        let place = MemberSite::draw(&mut self.created)?;
        let request = pb::MemberAddRequest { peer_urls: vec![place.peer_url.clone()], is_learner };
        let mut client = ClusterClient::new(self.channel(via).await?);
        let deadline = Instant::now() + RECOVERY_DEADLINE;
        let added = loop {
            match client.member_add(request.clone()).await {
                Ok(added) => break added.into_inner(),
                Err(status) => pause_before_retry(status, "add", deadline).await?,
            }
        };
        let id = added.member.context("a response without the member")?.id;
        let sites = self.sites.iter().map(|site| format!("{}={}", site.name, site.peer_url));
        let mut all: Vec<String> = sites.collect();
        all.push(place.initial_cluster_entry());
        let mut site = place.site(self, &all.join(","), "existing")?;
        site.id = id;
        site.member.start()?;
        if is_learner {
            let deadline = Instant::now() + RECOVERY_DEADLINE;
            while let Err(status) = client.member_promote(pb::MemberPromoteRequest { id }).await {
                pause_before_retry(status, "promote", deadline).await?;
            }
        }
        site.member.ready().await?;
        self.sites.push(site);
        Ok(())
    }

    /// Removes a running member, which must then exit by itself and log the reason.
    pub(super) async fn remove(&mut self, via: usize, at: usize) -> Result<()> {
        self.remove_id(via, self.sites[at].id).await?;
        let mut site = self.sites.remove(at);
        site.member.wait_for_exit().await?;
        let log_tail = site.member.tail();
        ensure!(log_tail.contains(REMOVED_MESSAGE), "a removed member ended with {log_tail}");
        Ok(())
    }

    /// Removes a member that is not running.
    pub(super) async fn remove_dead(&mut self, via: usize, at: usize) -> Result<()> {
        self.remove_id(via, self.sites[at].id).await?;
        self.sites.remove(at);
        Ok(())
    }

    /// Removes a member from the cluster's list, and leaves its process alone.
    pub(super) async fn remove_id(&self, via: usize, id: u64) -> Result<()> {
        let request = pb::MemberRemoveRequest { id };
        let mut client = ClusterClient::new(self.channel(via).await?);
        let deadline = Instant::now() + RECOVERY_DEADLINE;
        while let Err(status) = client.member_remove(request).await {
            pause_before_retry(status, "remove", deadline).await?;
        }
        Ok(())
    }

    pub(super) fn kill(&mut self, at: usize) -> Result<()> {
        self.sites[at].member.kill()
    }

    /// Restarts a stopped member and waits until it serves.
    pub(super) async fn start_again(&mut self, at: usize) -> Result<()> {
        let member = &mut self.sites[at].member;
        member.start()?;
        member.ready().await
    }

    pub(super) async fn restart(&mut self, at: usize) -> Result<()> {
        self.sites[at].member.terminate().await?;
        self.start_again(at).await
    }

    /// Stops a member with SIGTERM and starts `program` on its data.
    pub(super) async fn upgrade(&mut self, at: usize, program: &Path) -> Result<()> {
        self.sites[at].member.set_program(program.to_owned());
        self.restart(at).await
    }

    pub(super) fn member(&self, at: usize) -> &Member {
        &self.sites[at].member
    }

    /// Returns the newest term that a member knows.
    pub(super) async fn term(&self, at: usize) -> Result<u64> {
        let mut client = MaintenanceClient::new(self.channel(at).await?);
        Ok(client.status(pb::StatusRequest {}).await?.into_inner().raft_term)
    }

    /// Returns how many snapshots a member has logged as received.
    pub(super) fn snapshots_received(&self, at: usize) -> usize {
        self.times_logged(at, SNAPSHOT_MESSAGE)
    }

    /// Returns how often a member has logged this text.
    pub(super) fn times_logged(&self, at: usize, text: &str) -> usize {
        let log = std::fs::read(self.sites[at].member.log()).unwrap_or_default();
        String::from_utf8_lossy(&log).matches(text).count()
    }

    /// Writes large values until the log has been purged past its current last entry.
    pub(super) async fn write_until_log_purged(&self, via: usize) -> Result<()> {
        let url = self.sites[via].member.client_url();
        let now = gauge(url, "engram_raft_last_log_index").await?;
        let mut kv = KvClient::new(self.channel(via).await?);
        let value = Bytes::from(vec![b'x'; LARGE_VALUE_BYTES]);
        let mut revision = 0;
        for _ in 0..LARGE_WRITES {
            let put =
                pb::PutRequest { key: "much".into(), value: value.clone(), ..Default::default() };
            let response = kv.put(put).await.context("a large put")?.into_inner();
            revision = response.header.context("a response without a header")?.revision;
        }
        ensure!(revision > 0, "nothing was written");
        pause::until("the log is cut", PURGE_DEADLINE, async || {
            match gauge(url, "engram_raft_cut_index").await {
                Ok(cut) if cut > now => Ok(()),
                other => Err(format!("{other:?}, and {now} was the last entry")),
            }
        })
        .await
    }

    /// Checks the member list on every member, and returns a finding for each list that differs
    /// from the expected members.
    pub(super) async fn check_member_lists(&self) -> Result<Vec<String>> {
        let mut expected: Vec<_> =
            self.sites.iter().map(|site| (site.id, site.name.clone(), false)).collect();
        expected.sort_unstable();
        let mut findings = Vec::new();
        for at in 0..self.sites.len() {
            let mut client = ClusterClient::new(self.channel(at).await?);
            let request = pb::MemberListRequest { linearizable: true };
            let listed = client.member_list(request).await?.into_inner().members;
            let listed =
                listed.into_iter().map(|member| (member.id, member.name, member.is_learner));
            let mut listed: Vec<_> = listed.collect();
            listed.sort_unstable();
            if listed != expected {
                findings.push(format!("members are {listed:?} instead of {expected:?}"));
            }
        }
        Ok(findings)
    }

    pub(super) async fn channel(&self, at: usize) -> Result<Channel> {
        process::dial(self.sites[at].member.client_url()).await
    }
}

/// The name and addresses of a new member.
struct MemberSite {
    name: String,
    client_port: u16,
    /// The URL that the member's peers call.
    peer_url: String,
    /// The port on which the member listens for peers.
    peer_port: u16,
}

impl MemberSite {
    fn draw(created: &mut usize) -> Result<Self> {
        let ports = process::free_ports(2)?;
        let name = format!("m{created}");
        *created += 1;
        Ok(Self {
            name,
            client_port: ports[0],
            peer_url: loopback_url(ports[1]),
            peer_port: ports[1],
        })
    }

    fn initial_cluster_entry(&self) -> String {
        format!("{}={}", self.name, self.peer_url)
    }

    fn site(self, cluster: &DrillCluster, initial_cluster: &str, state: &str) -> Result<Site> {
        let Self { name, client_port, peer_url, peer_port } = self;
        let mut spec = MemberSpec::new(&cluster.folder, &name, client_port, peer_port)
            .with(&format!("--initial-cluster-state={state} --initial-cluster-token=drills"))
            .with(&format!("--snapshot-count={KEPT_ENTRIES}"));
        spec.peer_url.clone_from(&peer_url);
        spec.initial_cluster = initial_cluster.to_owned();
        let mut member = Member::from_spec(&cluster.setup.program, cluster.setup.kind, &spec);
        (cluster.setup.prepare)(&mut member)?;
        Ok(Site { name, peer_url, id: 0, member })
    }
}

/// Returns a value from the `/metrics` of the member at `url`.
pub(super) async fn gauge(url: &str, name: &str) -> Result<u64> {
    let page = http_client::send_request(url, "GET", "/metrics", "", &[]).await?.body;
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    Ok(value.with_context(|| format!("{url} has no metric {name}"))?.parse()?)
}

/// Pauses briefly if a failed request can be retried.
///
/// *Errors*: the status, if it is not retryable or the deadline has passed.
async fn pause_before_retry(status: Status, what: &str, deadline: Instant) -> Result<()> {
    let not_ready = "can only promote a learner member which is in sync with leader";
    let passes = match status.code() {
        // After a timeout the outcome is unknown, so a retry could conflict with the first attempt.
        Code::Unavailable => !status.message().contains("timed out"),
        Code::FailedPrecondition => status.message().ends_with(not_ready),
        _ => false,
    };
    if !passes || Instant::now() > deadline {
        bail!("{what}: {status}");
    }
    crate::pause::pause(POLL).await;
    Ok(())
}

/// Returns the leader's ID and the member's own ID.
async fn status(url: &str) -> Result<(u64, u64)> {
    let mut client = MaintenanceClient::new(process::dial(url).await?);
    let status = client.status(pb::StatusRequest {}).await?.into_inner();
    let own = status.header.context("a status without a header")?.member_id;
    Ok((status.leader, own))
}
