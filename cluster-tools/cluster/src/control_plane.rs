//! The Kubernetes part of a server: the API server, the controllers and optionally a node.
//!
//! Invariant: once the API server has started, no failure here ends the process, because the other
//! servers depend on its store member. The parts stop in the reverse order of their start.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use api_storage::storage::{EtcdOptions, EtcdStorage};
use apiserver::rest::{Connections, Health};
use apiserver::serve::{self, Server};
use components::apiserver::ApiServerSetup;
use components::controllers::health::ControllersCheck;
use controller_runtime::Client;
use controllers::access::service_accounts::wait_for_default_account;
use controllers::joining::{
    ClusterAdmin, ClusterApi, ControlPlaneState, JoinError, ListedServer, OwnNode, admit_nodes,
};
use futures::FutureExt as _;
use node::{
    BuiltInPart, Enrolment, HostFlags, NodeHost, NodeTask, create_storage_class, stop_leftover_pods,
};
use server::Member;
use system::help;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::access::SECRETS_FOLDER;
use super::campaign::MemberPeers;
use super::context::{PROGRESS_INTERVAL, ServerContext, StartStage};
use super::folder::ServerPhase;
use super::keys::{CaName, Keyring};
use super::parts::KubernetesParts;
use super::records::{DEFAULTS_RECORD, ROOT};
use super::rollout::record;
use super::roster::{EPOCH_RECORD, Epoch};
use super::{manifests, prepared};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long requests may delay the shutdown. Without a quorum, they would never finish.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs Kubernetes until the server stops, and signals `ready` when pods can be created.
pub(crate) async fn run(
    context: Arc<ServerContext>,
    member: Arc<Member>,
    parts: KubernetesParts,
    connections: Connections,
    ready: oneshot::Sender<()>,
) -> Result<()> {
    let KubernetesParts { mut apiserver, controllers: mut manager, has_election_flags, node } =
        parts;
    for election in manager.options.elections.iter_mut().filter(|_| !has_election_flags) {
        election.peers = Some(Arc::new(MemberPeers::new(&member)));
    }
    for warning in apiserver.component.warnings.iter().chain(&manager.component.warnings) {
        tracing::warn!("{warning}");
    }
    let options = &mut apiserver.options;
    options.more_checks = Health::new(vec![Arc::new(ControllersCheck(context.watchdog.clone()))]);
    let drain_timeout = DRAIN_TIMEOUT + options.shutdown_delay + options.shutdown_watch_period;
    let starting = start_apiserver(&context, &member, apiserver, connections);
    let Some(server) = context.shutdown.run_until_cancelled(starting).await.transpose()? else {
        return Ok(());
    };
    let service = server.in_process_service();
    let (client, _) = manager.connection.connect_in_process(service.clone()).await?;
    let stop = CancellationToken::new();
    let campaign = context.watchdog.clone().spawn(stop.clone(), move |health, stop| {
        let options = controllers::Options { health, ..manager.options.clone() };
        super::campaign::run(manager.connection.clone(), service.clone(), options, stop)
    });
    start_admitting_nodes(&context, node.as_ref().and_then(HostFlags::own_node));
    let routing = (node.is_none() && runs(&context, BuiltInPart::PodNetwork))
        .then(|| start_routing(&context, &client))
        .flatten();
    let mut node_task = None;
    let running = async {
        prepare_cluster(&context, &client).await;
        context.spawn(manifests::follow(Arc::clone(&context)));
        match &node {
            Some(flags) => start_node(&context, flags, &mut node_task).await,
            None => {
                let flags = HostFlags::for_address(context.local.state.server.address);
                stop_leftover_pods(&context.local.folder.0, flags).await;
            }
        }
        let _ = ready.send(());
    };
    context.shutdown.run_until_cancelled(running).await;
    context.shutdown.cancelled().await;
    let stopped = match &mut node_task {
        Some(node) => node.stop().await,
        None => Ok(()),
    };
    if let Some(routing) = routing {
        drop(routing.await);
    }
    stop.cancel();
    // The next leader repeats work that does not finish in time.
    drop(timeout(manager.shutdown_timeout, campaign).await);
    let _ = timeout(drain_timeout, server.stop()).await;
    stopped
}

/// Keeps routes to the pods until the server stops, if nodes can be on the server's subnet.
fn start_routing(context: &ServerContext, client: &Client) -> Option<JoinHandle<()>> {
    let state = &context.local.state;
    let IpAddr::V4(address) = state.server.address else { return None };
    let (pods, shutdown) = (state.cluster.pod_ranges.clone(), context.shutdown.clone());
    let routing = node::route_to_pods(client.clone(), address, pods, shutdown);
    (!address.is_loopback()).then(|| tokio::spawn(routing))
}

async fn start_apiserver(
    context: &ServerContext,
    member: &Arc<Member>,
    setup: ApiServerSetup,
    connections: Connections,
) -> Result<Server> {
    let ApiServerSetup { mut options, store, component } = setup;
    options.deny_list = Some(context.deny_list.clone());
    components::process::publish(component.flags);
    member.report_api_server(Arc::clone(&options.usage));
    let service = serve::in_process(server::client_service(member).as_user(ROOT));
    let local = Arc::new(EtcdStorage::in_process(service, EtcdOptions::default()));
    let storage = store.connect(&mut options, Some(local)).await?;
    if let Some(encrypted) = &options.kms_check {
        context.encrypted_storage.get_or_init(|| encrypted.clone());
        let mut others = options.other_stores.iter();
        let other = others.find(|(folders, _)| folders.iter().any(|it| it == SECRETS_FOLDER));
        let stores = [&storage].into_iter().chain(other.map(|(_, other)| other));
        context.secret_stores.get_or_init(|| stores.cloned().collect());
    }
    let server = serve::serve_connections(options, storage, connections)?;
    while timeout(PROGRESS_INTERVAL, server.ready()).await.is_err() {
        help::print_error(&format!("waiting for the API server: {}", server.faults().join("; ")));
    }
    context.stage.send_replace(StartStage::Ready);
    Ok(server)
}

/// Creates the default objects, and waits until the controllers let pods be created.
async fn prepare_cluster(context: &Arc<ServerContext>, client: &Client) {
    let api = loop {
        match create_defaults(context).await {
            Ok(api) => break api,
            Err(error) => tracing::warn!(%error, "cannot create the default objects yet"),
        }
        sleep(RETRY_INTERVAL).await;
    };
    let own = Arc::clone(context);
    let leads = move || own.member.get().is_some_and(|it| it.leadership().is_leader);
    context.spawn(node::maintain_objects(api, leads).map(Ok));
    if !matches!(timeout(PROGRESS_INTERVAL, wait_for_default_account(client)).await, Ok(Ok(()))) {
        tracing::warn!("the controllers have not created the default ServiceAccount yet");
    }
}

async fn create_defaults(context: &ServerContext) -> Result<ClusterApi> {
    let store = context.store()?;
    let admin = ClusterAdmin::open(&context.local.folder.pki().admin_kubeconfig()).await?;
    if runs(context, BuiltInPart::LocalVolumes)
        && store.get::<serde_json::Value>(DEFAULTS_RECORD).await?.is_none()
    {
        create_storage_class(&context.local.folder.pki().admin_kubeconfig()).await?;
        store.put_if(DEFAULTS_RECORD, &serde_json::json!({"version": 1}), 0).await?;
    }
    // Order: nodes and the objects of the built-in parts follow the published settings. A server
    // of an existing cluster must start even if the store rejects writes.
    let is_new = context.local.state.phase == ServerPhase::Creating;
    let published = timeout(PROGRESS_INTERVAL, wait_until_published(context, &admin.api)).await;
    ensure!(matches!(published, Ok(Ok(()))) || !is_new, "the settings for nodes are not published");
    if is_new {
        node::update_objects(&admin.api).await;
    }
    prepared::accept_node_token(&context.local, &admin).await?;
    Ok(admin.api)
}

async fn wait_until_published(context: &ServerContext, api: &ClusterApi) -> Result<()> {
    let Some(agreed) = record::find_agreed(context).await? else { return Ok(()) };
    while api.cluster_info().await?.is_none_or(|it| it.0.disabled != agreed.list_disabled()) {
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn runs(context: &ServerContext, part: BuiltInPart) -> bool {
    !part.is_in(&context.settings.running.shared().list_disabled())
}

/// Admits nodes in the background until the server stops. `own` is the server's own node.
fn start_admitting_nodes(context: &Arc<ServerContext>, own: Option<OwnNode>) {
    let reader = Arc::clone(context);
    let source = Arc::new(move || {
        let state = read_state(Arc::clone(&reader));
        state.map(|it| it.map_err(|error| JoinError::Input(format!("{error:#}")))).boxed()
    });
    let admitting = admit_nodes(
        context.local.folder.pki().admin_kubeconfig(),
        context.local.state.cluster.pod_ranges.clone(),
        own,
        source,
        context.shutdown.clone(),
    );
    context.spawn(admitting.map(Ok));
}

async fn read_state(context: Arc<ServerContext>) -> Result<ControlPlaneState> {
    let records = context.store()?.servers().await?;
    let epoch = context.store()?.get::<Epoch>(EPOCH_RECORD).await?;
    // Nodes must get certificates even if the record of the settings is damaged.
    let agreed = record::find_agreed(&context).await.ok().flatten();
    let keyring = Keyring::load(&context.local.folder.0)?;
    let servers =
        records.iter().map(|it| ListedServer { name: it.name.clone(), address: it.api_address() });
    Ok(ControlPlaneState {
        servers: servers.collect(),
        other_names: records.into_iter().flat_map(|it| it.tls_sans).collect(),
        revoked_workers: context.deny_list.list_workers(),
        ca_bundle: keyring.ca_bundle(CaName::Kubernetes),
        generation: keyring.generation,
        epoch: epoch.map_or(0, |it| it.value.revision),
        disabled: agreed.map(|it| it.list_disabled()),
    })
}

/// Starts the node until it succeeds. `task` holds the latest attempt, for the caller to stop.
async fn start_node(context: &ServerContext, flags: &HostFlags, task: &mut Option<NodeTask>) {
    let folder = &context.local.folder;
    loop {
        let attempt = async {
            let (path, flags) = (folder.0.clone(), flags.clone());
            let host = tokio::task::spawn_blocking(move || NodeHost::claim(&path, flags)).await??;
            let enrolment = Enrolment::Server(folder.pki().admin_kubeconfig());
            task.insert(NodeTask::start(Arc::new(host), enrolment)).ready().await
        };
        let Err(error) = attempt.await else { return };
        help::print_error(&format!("the server runs, but its node must start again: {error:#}"));
        sleep(PROGRESS_INTERVAL).await;
    }
}
