//! Runs one member from its configuration to its shutdown, connecting storage, log, peers and
//! listeners.
//!
//! Order of the start: data directory and its lock → ports → consensus → peer listener → ready →
//! client listener. Order of the shutdown: calls in flight finish, the leadership is transferred,
//! the state is flushed. A sidecar starts last and stops first.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use futures::FutureExt as _;
use futures::future::OptionFuture;
use server::clock::SystemClock;
use server::config::{ClusterState, Endpoint, ServerConfig, SocketOptions};
use server::tls::{Tls, TlsSide};
use server::{
    AcceptLoop, ClientThreads, Listener, Member, MemberParts, Reserve, ReservedAddress, SelfRepair,
};
use store::StorageError;
use store::engine::{Engine, Engines as _};
use system::signals::{ShutdownSignals, mark_restarting};
use system::{file_limit, notify};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::data_dir::DataDir;
use super::marked_log::MarkedLog;
use super::memory::MemoryBudget;
use super::peers::Peers;
use super::repair::{self, RepairGranted};
use super::store_access::OwnerFilter;
use super::{founding, join, lifecycle_log, peer_log, take_over};

/// A component that runs alongside a member. It starts once the member serves clients, and stops
/// before the member does.
#[async_trait::async_trait]
pub trait Sidecar: Send {
    /// Receives the member as soon as it has opened its data, before it has a quorum.
    fn attach(&mut self, _: &Arc<Member>) {}
    /// Runs once the member has a quorum, before its client port opens. An error stops the member.
    async fn prepare(&mut self, _: &Arc<Member>) -> Result<()> {
        Ok(())
    }
    /// Starts the sidecar, once the member serves clients. The future is dropped if the member has
    /// to stop in the meantime. An error stops the member.
    async fn start(&mut self, member: &Arc<Member>, began: Instant) -> Result<()>;
    /// Stops the sidecar. Called before the member stops.
    async fn stop(&mut self);
}

/// The settings for running one member in this process.
#[derive(Default)]
pub struct MemberProcess {
    /// Whether standard input is a pipe from a parent process, in which case this process exits
    /// when the pipe closes.
    pub has_parent: bool,
    /// The sidecar that runs alongside the member, if any.
    pub sidecar: Option<Box<dyn Sidecar>>,
    /// Errors from other parts of the process. The first one stops the member.
    pub failures: Option<mpsc::Receiver<anyhow::Error>>,
    /// The number of connections that other listeners of the process may have open.
    pub connections_reserved: usize,
    /// Whether SIGQUIT stops the process cleanly, for a restart.
    pub accepts_restart: bool,
    /// A folder for the repair contacts that outlasts the data directory, if there is one.
    pub contacts_folder: Option<PathBuf>,
    /// The keys that the backup archives include.
    pub cluster_keys: Option<server::ReadClusterKeys>,
    /// The source of the console's findings, in place of the checks of a plain store.
    pub examine: Option<server::Examine>,
    /// Receives the progress of an automatic repair.
    pub repair_progress: tokio::sync::watch::Sender<server::RepairProgress>,
}

/// The number of threads for a member's own tasks and for metrics. Clients, consensus, the log and
/// the engine have their own threads.
const MEMBER_THREADS: usize = 2;
/// The error for a member that was removed from its cluster. Compat: this is etcd's message, which
/// operators search for.
const REMOVED: &str = "the member has been permanently removed from the cluster";
/// etcd advises deleting the directory, which can be the last copy after a forced new cluster.
const REMOVED_ADVICE: &str = "data-dir used by this member cannot rejoin the cluster; keep it \
    until you have checked that the remaining members have the data";
/// The size of the log's files in a store for tests. A new log fills two of them with zeros.
const TEST_SEGMENT_BYTES: u64 = 1 << 20;
const REPAIRING: &str = "the leader has granted a repair";
const CONSENSUS_STOPPED: &str = "consensus stopped unexpectedly";
const FULL_DISK_ADVICE: &str = "enlarge the volume or free 150 MiB on it, and start the member \
    again; do not delete files in the data directory";
/// How long reads in progress in the blocking pool may delay the shutdown.
const BLOCKING_SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(100);

/// The functions with which `engram util` opens a stopped member's state.
pub const STATE_OPENERS: cluster_tools::util::StateOpeners =
    cluster_tools::util::StateOpeners { read: open_state, write: write_state };

fn write_state(directory: &Path) -> Result<Arc<dyn Engine>, StorageError> {
    store_rocks::RocksEngines::new(directory, store_rocks::RocksOptions::default()).open_current()
}

/// Opens a stopped member's state directory read-only.
fn open_state(directory: &Path) -> Result<Arc<dyn Engine>, StorageError> {
    store_rocks::RocksEngines::new(directory, store_rocks::RocksOptions::default()).open_read_only()
}

impl MemberProcess {
    /// Runs the member until a signal arrives. *Errors*: the member could not start, or its storage
    /// failed.
    pub fn run(mut self, config: ServerConfig) -> Result<()> {
        take_over::take_over_if_needed(&config, STATE_OPENERS)?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(MEMBER_THREADS)
            .thread_name("member")
            .enable_all()
            .build()
            .context("cannot start the member's threads")?;
        let result = runtime.block_on(self.run_until_shutdown(config));
        runtime.shutdown_timeout(BLOCKING_SHUTDOWN_TIMEOUT);
        result.map_err(with_advice)
    }

    async fn run_until_shutdown(&mut self, mut config: ServerConfig) -> Result<()> {
        let began = Instant::now();
        let listen =
            if self.accepts_restart { ShutdownSignals::with_restart } else { ShutdownSignals::new };
        let mut signals = listen().context("cannot listen for signals")?;
        let Some(()) = signals.run_until_signal(founding::check(&mut config)).await? else {
            return Ok(());
        };
        let data_dir = DataDir::open(&config.data_dir)?;
        let tls = load_tls(&config)?;
        let joining = self.join(&mut config, &data_dir, &tls);
        let Some(()) = signals.run_until_signal(joining).await? else { return Ok(()) };
        let ports = Ports::reserve(&config, tls)?;
        lifecycle_log::log_starting(&config, &data_dir);
        let settled = signals
            .run_until_signal(founding::resolve_initial_cluster(&mut config, &data_dir))
            .await?;
        let Some(()) = settled else { return Ok(()) };
        let budget = MemoryBudget::detect(self.sidecar.is_some());
        let keys = self.cluster_keys.take();
        let folder = self.contacts_folder.as_ref().unwrap_or(&config.data_dir);
        let Some(repair) = repair::prepare(
            &config,
            folder,
            transport(&config, &ports.tls),
            self.repair_progress.clone(),
        ) else {
            let member = start(&config, &data_dir, &ports.tls, budget, keys).await?;
            return self.run_member(&member, ports, None, &mut signals, began).await.map(drop);
        };
        if self.wait_for_repair(&mut signals, repair.before_start()).await?.is_none() {
            return Ok(());
        }
        let (is_granted, result) = match start(&config, &data_dir, &ports.tls, budget, keys).await {
            Ok(member) => {
                let ended =
                    self.run_member(&member, ports, Some(&repair), &mut signals, began).await;
                let is_removed = member.consensus().removed().now_or_never().is_some();
                if !is_removed
                    && !matches!(ended, Ok(REPAIRING))
                    && member.consensus().data_loss().is_none()
                {
                    return ended.map(drop);
                }
                (
                    self.wait_for_repair(&mut signals, repair.after_stop(&member)).await?,
                    ended.map(drop),
                )
            }
            Err(error) => {
                let Some(cause) = error.downcast_ref() else { return Err(error) };
                (
                    self.wait_for_repair(&mut signals, repair.after_failed_start(cause)).await?,
                    Err(error),
                )
            }
        };
        if is_granted == Some(true) { Err(anyhow!(RepairGranted)) } else { result }
    }

    /// With `--auto-join`, waits until the member may start, and sets its initial cluster state.
    async fn join(
        &mut self,
        config: &mut ServerConfig,
        data_dir: &DataDir,
        tls: &Tls,
    ) -> Result<()> {
        if !config.upkeep.auto_join {
            return Ok(());
        }
        config.initial_cluster_state = ClusterState::Existing;
        let folder = self.contacts_folder.as_ref().unwrap_or(&config.data_dir);
        let progress = self.repair_progress.clone();
        if let Some(repair) = repair::prepare(config, folder, transport(config, tls), progress) {
            let has_state = || data_dir.is_initialized();
            config.initial_cluster_state = join::wait_for_place(&repair, tls, has_state).await?;
        }
        Ok(())
    }

    /// Waits for a step of a repair. Returns `None` if a signal arrives first.
    async fn wait_for_repair<T>(
        &mut self,
        signals: &mut ShutdownSignals,
        step: impl Future<Output = std::io::Result<T>>,
    ) -> Result<Option<T>> {
        tokio::select! {
            result = step => result.map(Some).context("cannot repair the member"),
            _ = signals.next() => Ok(None),
            Some(error) = async { self.failures.as_mut()?.recv().await } => Err(error),
        }
    }

    /// Serves peers and clients, stops the member, and returns the reason for that.
    async fn run_member(
        &mut self,
        member: &Arc<Member>,
        mut ports: Ports,
        repair: Option<&SelfRepair>,
        signals: &mut ShutdownSignals,
        began: Instant,
    ) -> Result<&'static str> {
        server::enable_overview(member, self.examine.unwrap_or(cluster_tools::ctl::examine));
        if let Some(sidecar) = &mut self.sidecar {
            sidecar.attach(member);
        }
        let peer_ports = std::mem::take(&mut ports.peers);
        let peers = Peers::serve(member, peer_ports, ports.tls.peers.as_ref())?;
        let threads = ClientThreads::start().context("cannot start the clients' threads")?;
        let mut listeners = JoinSet::new();
        let failures = self.failures.take();
        let tls = ports.tls.clone();
        let result = tokio::select! {
            never = peer_log::log_connections(member, || transport(member.config(), &tls)) => never,
            end = self.serve(member, ports, &threads, &mut listeners, signals, began) => end,
            Some(error) = async { failures?.recv().await } => Err(error),
            Some(()) = OptionFuture::from(repair.map(|it| it.watch(member))) => Ok(REPAIRING),
        };
        if repair.is_some()
            && member.damage().is_some()
            && matches!(result, Ok(REPAIRING | REMOVED) | Err(_))
        {
            mark_restarting();
        }
        match &result {
            Ok(reason) => {
                tracing::info!(signal = reason, "received signal; shutting down");
                lifecycle_log::log_closing(member.config());
            }
            Err(error) => tracing::error!(error = format!("{error:#}"), "stopping"),
        }
        let stop = async {
            if let Some(sidecar) = &mut self.sidecar {
                sidecar.stop().await;
            }
            member.stop().await;
        };
        tokio::select! {
            () = stop => {}
            () = signals.second_interrupt() => bail!("interrupted again: stopped without waiting"),
        }
        while listeners.join_next().await.is_some() {}
        peers.stop().await;
        lifecycle_log::log_closed(member.config());
        result
    }

    /// Starts the listeners one after the other, then waits for a reason to shut down and returns
    /// it.
    async fn serve(
        &mut self,
        member: &Arc<Member>,
        ports: Ports,
        threads: &ClientThreads,
        listeners: &mut JoinSet<std::io::Result<()>>,
        signals: &mut ShutdownSignals,
        began: Instant,
    ) -> Result<&'static str> {
        let reserved = self.connections_reserved + file_limit::tables_max() as usize;
        let limit = file_limit::connections_max().saturating_sub(reserved);
        let clients_tls = ports.tls.clients.clone();
        // Probes have their own share, so that too many clients do not cause a restart.
        let probes = if ports.metrics.is_empty() { 0 } else { limit / 8 };
        let [probes, shared] = [probes, limit - probes].map(AcceptLoop::new);
        let listen = |ports, purpose, limit| listen(ports, purpose, clients_tls.as_ref(), limit);
        let metrics = listen(ports.metrics, "metrics", &probes)?;
        listeners.spawn(server::serve_metrics(Arc::clone(member), metrics));
        tokio::select! {
            ready = member.ready() => if let Err(error) = ready {
                // A disk failure stops consensus first, so report that root cause rather than the
                // resulting error.
                let failed = member.consensus().failure();
                return Err(failed.map_or_else(|| error.into(), consensus_stopped_error))
                    .context("the member did not become ready");
            },
            end = wait_for_shutdown_reason(member, self.has_parent, signals) => return match end {
                Ok(REMOVED) => bail!(REMOVED),
                end => end,
            },
        }
        if let Some(sidecar) = &mut self.sidecar {
            tokio::select! {
                prepared = sidecar.prepare(member) => prepared?,
                end = wait_for_shutdown_reason(member, self.has_parent, signals) => return end,
            }
        }
        let clients = listen(ports.clients, "clients", &shared)?;
        let http = listen(ports.http, "clients", &shared)?;
        let clients = server::serve_clients(Arc::clone(member), clients, threads.runtimes());
        listeners.spawn(clients);
        if !http.is_empty() {
            listeners.spawn(server::serve_client_http(Arc::clone(member), http));
        }
        lifecycle_log::log_serving(member);
        let took = began.elapsed();
        let took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        let address = join_urls(&member.config().listen_client_urls);
        tracing::info!(took_ms, address, "ready to serve client requests");
        let end = wait_for_shutdown_reason(member, self.has_parent, signals);
        let mut end = std::pin::pin!(end);
        if let Some(sidecar) = &mut self.sidecar {
            tokio::select! {
                started = sidecar.start(member, began) => started?,
                end = &mut end => return end,
            }
        }
        notify::ready();
        end.await
    }
}

fn load_tls(config: &ServerConfig) -> Result<Tls> {
    let clients: Vec<Endpoint> =
        [&config.listen_client_urls, &config.listen_client_http_urls, &config.listen_metrics_urls]
            .into_iter()
            .flatten()
            .cloned()
            .collect();
    let tls = Tls::load(&config.tls, &config.data_dir, &clients, &config.listen_peer_urls)
        .context("cannot set up TLS")?;
    if let Some(side) = &tls.peers {
        tracing::info!("tls-info" = side.describe(), "starting with peer TLS");
    }
    if let Some(side) = &tls.clients {
        tracing::info!("tls-info" = side.describe(), "starting with client TLS");
    }
    Ok(tls)
}

async fn start(
    config: &ServerConfig,
    data_dir: &DataDir,
    tls: &Tls,
    budget: MemoryBudget,
    cluster_keys: Option<server::ReadClusterKeys>,
) -> Result<Arc<Member>> {
    let audit_log =
        config.audit_log_path.as_deref().map(system::logging::open_audit_log).transpose()?;
    let options = budget.rocks_options();
    let log_dir = config.wal_dir.clone().unwrap_or_else(|| data_dir.log());
    let scratch = data_dir.reset_snapshots_dir()?;
    let dialer = cluster_tools::source_dialer(config.follow.source.as_ref(), &scratch)
        .context("cannot use --follow")?;
    let reserve = open_reserve(&data_dir.reserve(), config)?;
    let log_files = open_log_files(&log_dir)?;
    let wal_reserve = config.wal_dir.is_some().then(|| open_wal_reserve(&log_dir, config));
    let wal_reserve = wal_reserve.transpose()?;
    let log_reserve: Arc<Reserve> = Arc::clone(wal_reserve.as_ref().unwrap_or(&reserve));
    let log_files = log_files.with_reserve(log_reserve);
    let log_files = MarkedLog::new(log_files, data_dir, config.wal_dir.is_some())?;
    let engines = store_rocks::RocksEngines::new(data_dir.state(), options);
    let mut tuning = budget.tuning(config.given.get("watch-total-buffer-bytes").is_some());
    if config.is_on("unsafe-no-fsync") {
        tuning.log_limits.segment_bytes = TEST_SEGMENT_BYTES;
    }
    let parts = MemberParts {
        engines: Arc::new(engines.with_reserve(Arc::<Reserve>::clone(&reserve))),
        log_files: Arc::new(log_files),
        snapshot_dir: scratch.clone(),
        transport: transport(config, tls),
        runtime: raft::RuntimeChoice::Dedicated,
        clock: SystemClock::shared(),
        seed: rand::random(),
        tuning,
        publisher_wrapper: None,
    };
    let member = Member::start(config.clone(), parts).await.context("cannot start the member")?;
    if let Some(file) = audit_log {
        member.start_audit_log(file);
    }
    member.start_backups(server::BackupHooks { scratch, hash_restored, cluster_keys })?;
    member.start_following(dialer);
    member.monitor_certificates(tls.clone());
    for (name, reserve) in [("data", Some(reserve)), ("wal", wal_reserve)] {
        if let Some(reserve) = reserve {
            member.monitor_volume(name, move || reserve.measure());
        }
    }
    Ok(member)
}

fn hash_restored(state: &archive::PastState, scratch: &Path) -> archive::Result<u32> {
    archive::check_free_space(scratch, state.bytes)?;
    let hashed =
        cluster_tools::util::PastRestore { state, revision: None }.hash(STATE_OPENERS, scratch);
    hashed.map_err(|error| archive::ArchiveError::Invalid(error.to_string()))
}

fn transport(config: &ServerConfig, tls: &Tls) -> Arc<dyn raft::Transport> {
    let transport = raft_transport::TonicTransport::with_dialer(raft_transport::PeerDialer {
        tls: tls.peers.clone().map(|side| Arc::new(move || side.dialling()) as Arc<_>),
        source: config.peer_local_address(),
    });
    Arc::new(transport.following_certificates(config.tls.rechecks_connections))
}

fn open_reserve(path: &Path, config: &ServerConfig) -> Result<Arc<Reserve>> {
    let reserve = Reserve::open(path, config.min_free_disk_bytes);
    Ok(Arc::new(reserve.with_context(|| format!("cannot open {}", path.display()))?))
}

/// Opens the reserve on the volume of `--wal-dir`. Its name is removed, because repairs and
/// restores take every file in that directory for a part of the log.
fn open_wal_reserve(directory: &Path, config: &ServerConfig) -> Result<Arc<Reserve>> {
    let path = directory.join("engram-reserve");
    let reserve = open_reserve(&path, config)?;
    std::fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?;
    Ok(reserve)
}

/// Adds advice on the next step to an error that a full disk or damaged files caused. RocksDB
/// reports a full disk only as text. The match changes nothing but the message.
fn with_advice(error: anyhow::Error) -> anyhow::Error {
    let text = format!("{error:#}");
    if ["No space left on device", "Disk quota exceeded"].iter().any(|cause| text.contains(cause)) {
        anyhow!("{text}. Next step: {FULL_DISK_ADVICE}")
    } else if text.contains("damaged storage") {
        anyhow!("{text}. Next step: {}", server::DAMAGE_ADVICE)
    } else {
        error
    }
}

/// Opens the directory of the Raft log.
fn open_log_files(directory: &Path) -> Result<raft::log::RealLogFiles> {
    let files = raft::log::RealLogFiles::open(directory);
    files.with_context(|| format!("cannot open the log directory {}", directory.display()))
}

/// A member's ports, which are reserved before anything else is touched, and their TLS
/// configuration.
struct Ports {
    clients: Vec<ReservedAddress>,
    http: Vec<ReservedAddress>,
    peers: Vec<ReservedAddress>,
    metrics: Vec<ReservedAddress>,
    tls: Tls,
}

impl Ports {
    fn reserve(config: &ServerConfig, tls: Tls) -> Result<Self> {
        let options = config.sockets;
        let mut ports = Ports {
            clients: reserve(&config.listen_client_urls, "listen-client-urls", options)?,
            peers: reserve(&config.listen_peer_urls, "listen-peer-urls", options)?,
            http: reserve(&config.listen_client_http_urls, "listen-client-http-urls", options)?,
            metrics: reserve(&config.listen_metrics_urls, "listen-metrics-urls", options)?,
            tls,
        };
        if config.admits_only_owner {
            let filter = Arc::new(OwnerFilter::for_this_user());
            filter.probe()?;
            // The metrics listener serves no keys, so it stays open to all users.
            for port in
                [&mut ports.clients, &mut ports.http, &mut ports.peers].into_iter().flatten()
            {
                port.set_filter(Arc::clone(&filter) as Arc<_>);
            }
        }
        Ok(ports)
    }
}

fn reserve(urls: &[Endpoint], flag: &str, options: SocketOptions) -> Result<Vec<ReservedAddress>> {
    let reserved = server::reserve_all(urls, options);
    reserved.map_err(|(url, error)| {
        anyhow::Error::new(error).context(format!("cannot listen on {url} (--{flag})"))
    })
}

fn listen(
    ports: Vec<ReservedAddress>,
    purpose: &str,
    tls: Option<&Arc<TlsSide>>,
    connections: &AcceptLoop,
) -> Result<Vec<Listener>> {
    let listeners = ports.into_iter().map(|port| port.listen_with(tls, connections));
    listeners.collect::<Result<_, _>>().with_context(|| format!("cannot listen for {purpose}"))
}

fn join_urls(urls: &[Endpoint]) -> String {
    urls.iter().map(|url| url.text.as_str()).collect::<Vec<_>>().join(",")
}

/// Waits for a reason to shut down: a signal, the parent's exit, a stop of consensus, or this
/// member's removal.
async fn wait_for_shutdown_reason(
    member: &Member,
    has_parent: bool,
    signals: &mut ShutdownSignals,
) -> Result<&'static str> {
    tokio::select! {
        signal = signals.next() => Ok(signal),
        () = wait_for_parent_exit(has_parent) => Ok("the parent ended"),
        () = member.consensus().stopped() => {
            let failure = member.consensus().failure();
            Err(consensus_stopped_error(failure.unwrap_or_else(|| "see the log".to_owned())))
        }
        () = member.consensus().removed() => {
            if !member.config().upkeep.auto_repair || member.damage().is_none() {
            tracing::warn!(error = REMOVED, "server error");
            tracing::warn!("{REMOVED_ADVICE}");
            }
            Ok(REMOVED)
        }
    }
}

fn consensus_stopped_error(reason: String) -> anyhow::Error {
    anyhow::Error::msg(reason).context(CONSENSUS_STOPPED)
}

async fn wait_for_parent_exit(has_parent: bool) {
    if !has_parent {
        return std::future::pending().await;
    }
    let (sender, closed) = tokio::sync::oneshot::channel::<()>();
    // Read on a detached thread, because a read of standard input cannot be cancelled.
    std::thread::spawn(move || {
        drop(std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
        drop(sender);
    });
    // The channel closes when standard input reaches its end.
    drop(closed.await);
}
