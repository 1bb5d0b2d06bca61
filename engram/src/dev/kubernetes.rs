//! The Kubernetes part of `engram dev`: an API server, the controllers, the scheduler and simulated
//! nodes, on their own threads.
//!
//! Invariants: the store neither waits for this part nor shares threads with it; a failure here is
//! reported and does not stop the store. Must not know: where the store runs.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use api_storage::storage::Storage;
use apiserver::rest::Health;
use apiserver::serve::{self, Server};
use components::controllers::connection::ApiServerConnection;
use components::controllers::health::ControllersCheck;
use components::controllers::threads::NestedRuntime;
use components::controllers::watchdog::Watchdog;
use controller_runtime::leader::Election;
use controllers::access::service_accounts::wait_for_default_account;
use controllers::network::ip_range::IpRange;
use node::create_storage_class;
use node::{Enrolment, NodeHost, NodeTask};
use system::help;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::options::Options;
use super::signing;

/// How long the startup banner waits for Kubernetes to become ready.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a command waits for its temporary cluster.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// The duration of the leader election lease. It is three times the usual value, so that a busy
/// machine does not restart the controllers.
const LEASE_DURATION: Duration = Duration::from_secs(45);
/// The timeout for the controllers to stop.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(300);

/// The running Kubernetes control plane of `engram dev`.
pub(crate) struct Kubernetes {
    server: Server,
    shutdown: CancellationToken,
    controllers: JoinHandle<()>,
    node: Option<NodeTask>,
    threads: NestedRuntime,
}

/// The details about Kubernetes that the startup banner shows.
#[derive(Debug, Clone)]
pub(crate) struct ReadyInfo {
    pub(crate) url: String,
    pub(crate) kubeconfig: PathBuf,
    pub(crate) sim_nodes: usize,
    /// The failing checks that keep Kubernetes from being ready, if the startup timed out.
    pub(crate) faults: Vec<String>,
}

impl Kubernetes {
    /// Starts Kubernetes, and waits until it is ready or the startup timeout elapses. The storage
    /// must be usable from any runtime.
    pub(crate) async fn start(
        options: &Options,
        apiserver: serve::Options,
        storage: impl FnOnce() -> Result<Arc<dyn Storage>> + Send + 'static,
    ) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(components::count_workers())
            .thread_name("kubernetes")
            .enable_all()
            .build()
            .context("cannot start the threads of Kubernetes")?;
        let options = options.clone();
        let starting = runtime.spawn(async move { start(&options, apiserver, storage).await });
        let threads = NestedRuntime(Some(runtime));
        let (server, shutdown, controllers) =
            starting.await.context("Kubernetes panicked during startup")??;
        Ok(Kubernetes { server, shutdown, controllers, node: None, threads })
    }

    /// Returns the details about Kubernetes for the startup banner.
    pub(crate) fn ready_info(&self, options: &Options) -> ReadyInfo {
        ReadyInfo {
            url: self.server.url(),
            kubeconfig: options.kubeconfig(),
            sim_nodes: options.fork.report.get().map_or(options.sim_nodes, |report| report.nodes),
            faults: self.server.faults(),
        }
    }

    /// Makes this machine the cluster's first node, and waits until pods can run.
    pub(crate) async fn start_node(
        &mut self,
        host: Arc<NodeHost>,
        kubeconfig: PathBuf,
        pod_ranges: Vec<IpRange>,
    ) -> Result<()> {
        self.server.ready().await;
        create_storage_class(&kubeconfig).await?;
        let node = {
            let _threads = self.threads.0.as_ref().map(Runtime::enter);
            NodeTask::start(host, Enrolment::Administrator(kubeconfig, pod_ranges))
        };
        self.node.insert(node).ready().await
    }

    /// Stops the node, the controllers and the API server.
    pub(crate) async fn stop(mut self) {
        if let Some(node) = &mut self.node
            && let Err(error) = node.stop().await
        {
            help::print_error(&format!("{error:#}"));
        }
        self.shutdown.cancel();
        // The controllers resume any unfinished work at the next start. The server stops without
        // waiting for them, because their watches would only delay it.
        let controllers = tokio::time::timeout(SHUTDOWN_TIMEOUT, &mut self.controllers);
        let (_, ()) = tokio::join!(controllers, self.server.stop());
    }
}

async fn start(
    options: &Options,
    apiserver: serve::Options,
    storage: impl FnOnce() -> Result<Arc<dyn Storage>>,
) -> Result<(Server, CancellationToken, JoinHandle<()>)> {
    let began = Instant::now();
    components::process::publish([].into());
    let watchdog = Watchdog::default();
    let more_checks = Health::new(vec![Arc::new(ControllersCheck(watchdog.clone()))]);
    let (mut apiserver, storage) = (serve::Options { more_checks, ..apiserver }, storage()?);
    options.fork.start(&options.data_dir, &*storage, &mut apiserver).await?;
    let cert_dir = apiserver.cert_dir.clone();
    let server = serve::serve(apiserver, storage).await?;
    let kubeconfig = server.controllers().context("the controllers have no certificate")?.text();
    let connection = ApiServerConnection::from_kubeconfig(kubeconfig);
    let service = server.in_process_service();
    let (client, _) = connection.connect_in_process(service.clone()).await?;
    let mut controllers = controllers::Options {
        sim_nodes: options.sim_nodes,
        // A fixed identity lets a restart after a crash proceed without waiting for the old lease
        // to expire.
        identity: "engram-dev".to_owned(),
        elections: vec![Election::new("kube-controller-manager", "engram-dev", LEASE_DURATION)],
        ..controllers::Options::default()
    };
    signing::follow_folder(&cert_dir, &mut controllers)?;
    options.containers.adjust_controllers(&mut controllers);
    let timeout = if options.is_temporary { COMMAND_TIMEOUT } else { STARTUP_TIMEOUT };
    let deadline = tokio::time::Instant::now() + timeout;
    let ready = tokio::time::timeout_at(deadline, server.ready()).await.is_ok();
    let shutdown = CancellationToken::new();
    let running = watchdog.spawn(shutdown.clone(), move |health, stop| {
        let mut options = controllers::Options { health, ..controllers.clone() };
        let connection = connection.clone();
        let service = service.clone();
        async move {
            let (client, anonymous) = connection.connect_in_process(service).await?;
            options.accounts_by = Some(anonymous);
            controllers::run_campaigning(client, options, stop).await;
            Ok(())
        }
    });
    let first_pod = tokio::time::timeout_at(deadline, wait_for_default_account(&client)).await;
    let took_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
    if ready && matches!(first_pod, Ok(Ok(()))) {
        tracing::info!(took_ms, url = server.url(), "Kubernetes is ready");
    } else {
        let faults = server.faults().join("; ");
        anyhow::ensure!(!options.is_temporary, "Kubernetes is not ready: {faults}");
        tracing::warn!(faults, pods = ?first_pod, "Kubernetes is not ready");
    }
    Ok((server, shutdown, running))
}
