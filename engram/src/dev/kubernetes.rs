//! The Kubernetes part of `engram dev`: an API server, the controllers, the scheduler and simulated
//! nodes, on threads of their own.
//!
//! Invariants: the store neither waits for this part nor shares threads with it; a failure here is
//! reported and does not stop the store. Must not know: where the store is.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use apiserver::rest::Health;
use apiserver::serve::{self, Server};
use apiserver::storage::Storage;
use controller_runtime::connect;
use controllers::access::certificates::Signers;
use controllers::access::service_accounts::pods_can_be_made;
use controllers::network::ip_range::IpRange;
use credentials::{Authority, SigningKey};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::containers::create_storage_class;
use super::options::Options;
use crate::controllers::health::ControllersCheck;
use crate::help;
use crate::node::{Enrolment, NodeHost, NodeTask};

const THREADS: usize = 2;
/// How long the text waits for it to be ready.
const READY_WITHIN: Duration = Duration::from_secs(15);
/// Three times the usual, so that a busy machine does not restart the controllers.
const LEASE_DURATION: Duration = Duration::from_secs(45);
/// How long the controllers may take to end.
const END_WITHIN: Duration = Duration::from_millis(300);

/// The part, running.
pub(crate) struct Kubernetes {
    server: Server,
    shutdown: CancellationToken,
    controllers: JoinHandle<()>,
    node: Option<NodeTask>,
    threads: KubernetesThreads,
}

/// A runtime that a task may drop, as happens when Ctrl-C interrupts the start or the end.
struct KubernetesThreads(Option<Runtime>);

impl Drop for KubernetesThreads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// What the ready text shows about the Kubernetes part.
#[derive(Debug, Clone)]
pub(crate) struct ReadyInfo {
    pub(crate) url: String,
    pub(crate) kubeconfig: PathBuf,
    pub(crate) sim_nodes: usize,
    /// What keeps it from being ready, if it takes too long.
    pub(crate) faults: Vec<String>,
}

impl Kubernetes {
    /// Starts it and waits until it is ready, or for so long. The storage must work on any runtime.
    pub(crate) async fn start(
        options: &Options,
        storage: impl FnOnce() -> Result<Arc<dyn Storage>> + Send + 'static,
    ) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(THREADS)
            .thread_name("kubernetes")
            .enable_all()
            .build()
            .context("cannot start the threads of Kubernetes")?;
        let options = options.clone();
        let starting = runtime.spawn(async move { start(&options, storage).await });
        let threads = KubernetesThreads(Some(runtime));
        let (server, shutdown, controllers) =
            starting.await.context("the start of Kubernetes panicked")??;
        Ok(Kubernetes { server, shutdown, controllers, node: None, threads })
    }

    /// The details for the ready text.
    pub(crate) fn ready_info(&self, options: &Options) -> ReadyInfo {
        ReadyInfo {
            url: self.server.url(),
            kubeconfig: options.kubeconfig(),
            sim_nodes: options.sim_nodes,
            faults: self.server.faults(),
        }
    }

    /// Makes this machine the cluster's first node, and waits until pods can run.
    pub(crate) async fn start_node(
        &mut self,
        host: Arc<NodeHost>,
        kubeconfig: PathBuf,
        pod_range: IpRange,
    ) -> Result<()> {
        self.server.ready().await;
        create_storage_class(&kubeconfig).await?;
        let node = {
            let _threads = self.threads.0.as_ref().map(Runtime::enter);
            NodeTask::start(host, Enrolment::Administrator(kubeconfig, Some(pod_range)))
        };
        self.node.insert(node).ready().await
    }

    /// Ends it.
    pub(crate) async fn stop(mut self) {
        if let Some(node) = &mut self.node
            && let Err(error) = node.stop().await
        {
            help::complain(&format!("{error:#}"));
        }
        self.shutdown.cancel();
        // Whatever the controllers have not ended is found again at the next start. The server need
        // not wait for them: their watches would only hold it up.
        let controllers = tokio::time::timeout(END_WITHIN, &mut self.controllers);
        let (_, ()) = tokio::join!(controllers, self.server.stop());
    }
}

async fn start(
    options: &Options,
    storage: impl FnOnce() -> Result<Arc<dyn Storage>>,
) -> Result<(Server, CancellationToken, JoinHandle<()>)> {
    let began = Instant::now();
    let health = controller_runtime::health::Health::default();
    let more_checks = Health::new(vec![Arc::new(ControllersCheck(health.clone()))]);
    let server =
        serve::serve(serve::Options { more_checks, ..options.apiserver() }, storage()?).await?;
    let kubeconfig = server.controllers().context("the controllers have no certificate")?.text();
    let client = connect::connect(&kubeconfig, None).await?;
    let mut controllers = controllers::Options {
        sim_nodes: options.sim_nodes,
        health,
        leader_elect: true,
        lease_name: "kube-controller-manager".to_owned(),
        lease_duration: LEASE_DURATION,
        // Always the same, so that a start after a crash does not wait for the old lease.
        identity: "engram-dev".to_owned(),
        accounts_by: Some(connect::connect_anonymously(&kubeconfig, None).await?),
        root_ca_pem: Some(server.ca_certificate().to_owned()),
        token_key: Some(SigningKey::from_pem(server.token_key())?),
        signers: Signers::of(&Authority::from_pem(server.ca_certificate(), &server.ca().key)?),
        ..controllers::Options::default()
    };
    options.containers.adjust_controllers(&mut controllers);
    let deadline = tokio::time::Instant::now() + READY_WITHIN;
    let ready = tokio::time::timeout_at(deadline, server.ready()).await.is_ok();
    let shutdown = CancellationToken::new();
    let running =
        tokio::spawn(controllers::run_campaigning(client.clone(), controllers, shutdown.clone()));
    let first_pod = tokio::time::timeout_at(deadline, pods_can_be_made(&client)).await;
    let took_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
    if ready && matches!(first_pod, Ok(Ok(()))) {
        tracing::info!(took_ms, url = server.url(), "Kubernetes is ready");
    } else {
        let faults = server.faults().join("; ");
        tracing::warn!(faults, pods = ?first_pod, "Kubernetes is not ready");
    }
    Ok((server, shutdown, running))
}
