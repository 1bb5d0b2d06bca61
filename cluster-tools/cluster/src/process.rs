//! Runs a server: the management service, the store member and, beside it, Kubernetes.
//!
//! Order of the start: management service → member → its vote → authentication → the store's client
//! port → Kubernetes. The store is therefore never open without authentication.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use apiserver::rest::Connections;
use components::controllers::watchdog::Watchdog;
use futures::FutureExt as _;
use member::repair::{RepairGranted, load_contacts};
use member::wiring::{MemberProcess, Sidecar};
use node::{HostFlags, stop_leftover_pods};
use proto::{authpb, etcdserverpb as pb};
use raft_proto::peer::ask_leader_request::Request as LeaderRequest;
use server::config::{DeniedNames, Resolution};
use server::tls::Tls;
use server::{Member, RepairProgress};
use system::{file_limit, help, logging};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::access::{encrypt_adopted_secrets, keep_renewed};
use super::banner::Banner;
use super::context::{PROGRESS_INTERVAL, ServerContext, SettingsRun, StartStage};
use super::deny_list::{self, ServerDenyList};
use super::folder::{LocalServer, NeedsOperator, RestartRequested, ServerPhase, save_phase};
use super::maintenance::{doctor, follow_keys, monitor};
use super::parts::{KubernetesParts, ServerParts};
use super::records::{ROOT, StoreClient, server_key, unpack};
use super::settings::ServerRecord;
use super::{control_plane, prepared, rollout, service};

const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The limit on connections to the API port if it has only the management service.
const MANAGEMENT_CONNECTIONS_MAX: usize = 1024;

/// Rejects the start of a server that is no member, unless it creates the cluster.
pub(crate) fn check_phase(local: &LocalServer) -> Result<()> {
    let (name, folder) = (&local.state.server.name, &local.folder);
    let can_repair = load_contacts(&folder.0).is_some_and(|contacts| !contacts.peers.is_empty());
    bail!(NeedsOperator(match (local.state.phase, folder.has_member()) {
        (ServerPhase::Removed, _) => format!(
            "the server {name:?} was removed from its cluster; `engram cluster join` adds it again"
        ),
        (ServerPhase::Creating, _) | (_, true) => return Ok(()),
        (ServerPhase::Joining, false) =>
            "the join has not finished: repeat that command".to_owned(),
        (ServerPhase::Member, false) if can_repair => return Ok(()),
        (ServerPhase::Member, false) => format!(
            "the store's data is missing from {folder}: join with --replace {name}, or \
             restore a backup"
        ),
    }))
}

/// Runs the server until it is stopped. The caller holds the lock of its folder.
pub(crate) async fn run(
    local: LocalServer,
    parts: ServerParts,
    listener: TcpListener,
    banner: Banner,
    is_trial: bool,
) -> Result<()> {
    let Resolution { mut config, warnings, .. } = parts.store;
    config.tls.rechecks_connections = true;
    let outputs = &config.log_outputs;
    logging::start_rotated(&config.log_level, config.log_format, outputs, config.log_rotation)?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    file_limit::raise();
    let (failures, failed) = mpsc::channel(1);
    let deny_list = Arc::new(ServerDenyList::load(&local.folder));
    let context = Arc::new(ServerContext {
        local,
        settings: SettingsRun::new(parts.settings),
        deny_list: Arc::clone(&deny_list),
        member: OnceLock::new(),
        encrypted_storage: OnceLock::new(),
        secret_stores: OnceLock::new(),
        manifest_problems: watch::Sender::default(),
        renewal_failure: watch::Sender::default(),
        repair: watch::Sender::default(),
        stage: watch::Sender::new(StartStage::Starting),
        watchdog: Watchdog::default(),
        shutdown: CancellationToken::new(),
        failures,
    });
    if is_trial {
        rollout::trial::supervise(&context)?;
    } else {
        context.spawn(rollout::trial::save_when_ready(Arc::clone(&context)));
    }
    config.tls.denied_names =
        Some(DeniedNames(Arc::new(move |user| deny_list.denies_store_user(user))));
    let tls = Tls::load(&config.tls, &config.data_dir, &[], &config.listen_peer_urls)?;
    let tls = tls.peers.context("the peer port has no certificate")?;
    // The API port and the store's client port share the file descriptors of one process.
    let share = file_limit::connections_max() / 2;
    let limit = parts.kubernetes.as_ref().map(|it| it.apiserver.options.connections_max);
    let limit = limit.unwrap_or(MANAGEMENT_CONNECTIONS_MAX).min(share);
    let connections = service::start(Arc::clone(&context), listener, tls, limit);
    start_tasks(&context);
    let node = parts.kubernetes.as_ref().and_then(|it| it.node.clone());
    let sidecar = ServerSidecar {
        context: Arc::clone(&context),
        runtime: Handle::current(),
        kubernetes: parts.kubernetes.map(|parts| (parts, connections)),
        control_plane: None,
        banner,
        is_trial,
    };
    let process = MemberProcess {
        sidecar: Some(Box::new(sidecar)),
        failures: Some(failed),
        connections_reserved: limit,
        accepts_restart: true,
        contacts_folder: Some(context.local.folder.0.clone()),
        cluster_keys: Some(follow_keys(context.local.clone(), context.settings.running.clone())),
        repair_progress: context.repair.clone(),
        examine: Some(doctor::examine_for_console),
        ..MemberProcess::default()
    };
    let result = tokio::task::spawn_blocking(move || process.run(config)).await?;
    finish(&context, node, result).await
}

/// Restarts the process for a repair, or decides whether a restart by the service manager can help.
async fn finish(
    context: &ServerContext,
    node: Option<HostFlags>,
    mut result: Result<()>,
) -> Result<()> {
    let is_restart = |it: &anyhow::Error| it.is::<RepairGranted>() || it.is::<RestartRequested>();
    if system::signals::is_stop_requested() && result.as_ref().err().is_none_or(is_restart) {
        // The next start may be much later, when no command waits for a trial.
        result = rollout::trial::take(&context.local.folder).map(drop);
    }
    if result.as_ref().is_err_and(anyhow::Error::is::<RepairGranted>) {
        return Err(context.local.folder.exec_server()).context("cannot restart");
    }
    let repair = context.repair.borrow().clone();
    if let RepairProgress::Denied(cause) = repair {
        result = result.context(NeedsOperator(format!(
            "the store's data is not repaired, because {cause}; remove this server if the cluster \
             still lists it, and add it again with `engram cluster join`"
        )));
    }
    // A damaged member may have been removed for its repair, which the next start continues.
    let sound =
        context.member.get().filter(|it| !it.config().upkeep.auto_repair || it.damage().is_none());
    if sound.is_some_and(|it| it.consensus().removed().now_or_never().is_some()) {
        result = check_phase(&save_phase(&context.local.folder, ServerPhase::Removed)?);
    }
    // No process follows a requested stop, even if an error came first.
    if system::signals::is_stop_requested()
        || result.as_ref().err().is_none_or(anyhow::Error::is::<NeedsOperator>)
    {
        let flags = node.unwrap_or(HostFlags::for_address(context.local.state.server.address));
        stop_leftover_pods(&context.local.folder.0, flags).await;
    }
    result
}

/// Starts the background tasks that every server runs, before its member starts.
fn start_tasks(context: &Arc<ServerContext>) {
    context.spawn(keep_renewed(context.local.clone(), context.renewal_failure.clone()));
    context.spawn(encrypt_adopted_secrets(Arc::clone(context)));
    context.spawn(follow_deny_list(Arc::clone(context)));
    context.spawn(report_waiting(Arc::clone(context)));
    context.spawn(rollout::record::maintain(Arc::clone(context)));
    context.spawn(doctor::serve_console(context.local.clone()));
    monitor::start(context);
}

async fn follow_deny_list(context: Arc<ServerContext>) -> Result<()> {
    context.wait_for(StartStage::StoreReady).await;
    let member = context.member.get().context("the member has not started")?;
    deny_list::follow(&context.deny_list, &context.local, member).await
}

async fn report_waiting(context: Arc<ServerContext>) -> Result<()> {
    let ready = context.wait_for(StartStage::StoreReady);
    if tokio::time::timeout(PROGRESS_INTERVAL, ready).await.is_err() {
        let repair = context.repair.borrow().clone();
        let awaited = match repair {
            RepairProgress::Waiting(_) => "a repair",
            _ => "a quorum and its data",
        };
        let text = format!("waiting for {awaited}: see `engram cluster status`");
        help::print_error(&context.local.folder.localize(&text));
    }
    Ok(())
}

struct ServerSidecar {
    context: Arc<ServerContext>,
    /// The runtime of Kubernetes, which shares no threads with the member.
    runtime: Handle,
    kubernetes: Option<(KubernetesParts, Connections)>,
    control_plane: Option<JoinHandle<Result<()>>>,
    banner: Banner,
    /// Whether a failed start leads back to earlier settings.
    is_trial: bool,
}

#[async_trait::async_trait]
impl Sidecar for ServerSidecar {
    fn attach(&mut self, member: &Arc<Member>) {
        self.context.member.get_or_init(|| Arc::clone(member));
    }

    async fn prepare(&mut self, member: &Arc<Member>) -> Result<()> {
        let (local, store) = (&self.context.local, StoreClient::in_process(member));
        if local.state.phase != ServerPhase::Member {
            save_phase(&local.folder, ServerPhase::Member)?;
        }
        let mut reported = Instant::now();
        while let Err(error) = async {
            promote(member).await?;
            prepared::accept_server_token(local, &store).await?;
            enable_auth(&store).await
        }
        .await
        {
            if reported.elapsed() > PROGRESS_INTERVAL {
                tracing::warn!(%error, "the store member is not ready yet");
                reported = Instant::now();
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        // A store that is over its quota rejects the write, but must start so that it can shrink.
        if let Err(error) = update_record(&store, &local.state.server).await {
            tracing::warn!(%error, "cannot update the record of this server");
        }
        // Order: the member has caught up, and no port accepts clients yet.
        if let Err(error) = self.context.deny_list.adopt_records(member) {
            tracing::error!(%error, "cannot read the deny-list from the store");
        }
        // `recover` needs the roster, however soon the server stops.
        monitor::save_roster(&self.context).await;
        self.context.stage.send_replace(StartStage::StoreReady);
        Ok(())
    }

    async fn start(&mut self, member: &Arc<Member>, _: Instant) -> Result<()> {
        if let Some((parts, connections)) = self.kubernetes.take() {
            let ((sender, ready), context) = (oneshot::channel(), Arc::clone(&self.context));
            let running =
                control_plane::run(context, Arc::clone(member), parts, connections, sender);
            self.control_plane = Some(self.runtime.spawn(running));
            if ready.await.is_err()
                && let Some(ended) = self.control_plane.take()
            {
                let result = ended.await?.context("cannot start Kubernetes");
                // An exit could cost the quorum, for example if several servers share a mistake.
                if let Err(error) = &result
                    && member.consensus().members().len() > 1
                    && !self.is_trial
                {
                    self.context.settings.failure.get_or_init(|| format!("{error:#}"));
                    help::print_error(&format!("{error:#}; only the store runs until a restart"));
                    std::future::pending::<()>().await;
                }
                return result;
            }
        }
        self.context.stage.send_replace(StartStage::Ready);
        let log = member.config().log_outputs.iter().find(|output| output.starts_with('/'));
        let log = log.map(|path| format!(" Its log is {path}.")).unwrap_or_default();
        self.banner.print(&self.context.local, &format!("Ctrl-C stops this server.{log}")).await;
        Ok(())
    }

    async fn stop(&mut self) {
        self.context.shutdown.cancel();
        if let Some(running) = self.control_plane.take()
            && let Err(error) = running.await.unwrap_or_else(|panic| Err(anyhow!(panic)))
        {
            help::print_error(&format!("{error:#}"));
        }
    }
}

/// Asks the leader to make this member a voter, which it does once the member has caught up.
async fn promote(member: &Member) -> Result<()> {
    if member.is_learner() {
        let request = pb::MemberPromoteRequest { id: member.ids().member_id };
        let call = member.consensus().call_leader(LeaderRequest::MemberPromote(request));
        let reply = tokio::time::timeout(PROGRESS_INTERVAL, call).await??;
        ensure!(!member.is_learner(), "it is still a learner: {:?}", reply.response);
    }
    Ok(())
}

async fn enable_auth(store: &StoreClient) -> Result<()> {
    let (mut auth, root) = (store.auth(), || ROOT.to_owned());
    if unpack(auth.auth_status(pb::AuthStatusRequest {}).await)?.enabled {
        return Ok(());
    }
    // The role and the user may exist already. After any other error, the grant fails too.
    let options = Some(authpb::UserAddOptions { no_password: true });
    drop(auth.role_add(pb::AuthRoleAddRequest { name: root() }).await);
    drop(
        auth.user_add(pb::AuthUserAddRequest { name: root(), options, ..Default::default() }).await,
    );
    unpack(
        auth.user_grant_role(pb::AuthUserGrantRoleRequest { user: root(), role: root() }).await,
    )?;
    unpack(auth.auth_enable(pb::AuthEnableRequest {}).await).map(drop)
}

async fn update_record(store: &StoreClient, server: &ServerRecord) -> Result<()> {
    let name = server_key(&server.name);
    match store.get::<ServerRecord>(&name).await? {
        Some(stored) if stored.value == *server => Ok(()),
        stored => store.put_if(&name, server, stored.map_or(0, |it| it.revision)).await.map(drop),
    }
}
