//! Starts and stops a node.
//!
//! Order of the start: client certificate, balancer, bridge, containerd and the kubelet; then
//! the network and kube-proxy, once the node has a pod range. Order of the shutdown: the kubelet
//! first, because it would restart containers; containerd and CoreDNS after the containers.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use system::{help, service, signals};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::agent::{NodeAgent, last_ready_time, node_api};
use super::enrolment::{Enrolment, PROGRESS_INTERVAL};
use super::files::{OWNER_FILE, PROFILE_FILE, SERVING_CERTIFICATE};
use super::flags::HostFlags;
use super::host::{NodeHost, write_private};
use super::parts::BuiltInPart;
use super::runtime::ADDITIONS_FOLDER;
use super::supervisor::Supervisor;
use super::{configuration, containers, dns, firewall, kubelet_folder, mounts, network, shutdown};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RUNTIME_START_TIMEOUT: Duration = Duration::from_secs(30);
const EXITS_MAX: usize = 16;

/// A node that runs in the background.
pub struct NodeTask {
    ready: oneshot::Receiver<()>,
    shutdown: CancellationToken,
    task: Option<JoinHandle<Result<()>>>,
}

impl NodeTask {
    /// Starts the node in the background.
    pub fn start(host: Arc<NodeHost>, enrolment: Enrolment) -> Self {
        let ((sender, ready), shutdown) = (oneshot::channel(), CancellationToken::new());
        let task = tokio::spawn(run(host, enrolment, sender, shutdown.clone()));
        Self { ready, shutdown, task: Some(task) }
    }

    /// Waits until pods can run with DNS and Services. May be called only once. *Errors*: the node
    /// has stopped.
    pub async fn ready(&mut self) -> Result<()> {
        match (&mut self.ready).await {
            Ok(()) => Ok(()),
            Err(_) => self.stop().await,
        }
    }

    /// Stops the node, and also its pods unless the process is restarting. *Errors*: the reason why
    /// the node did not start, or why its cleanup failed.
    pub async fn stop(&mut self) -> Result<()> {
        self.shutdown.cancel();
        let Some(task) = &mut self.task else { return Ok(()) };
        let outcome = task.await;
        self.task = None;
        outcome.context("the node panicked")?
    }
}

async fn run(
    host: Arc<NodeHost>,
    enrolment: Enrolment,
    ready: oneshot::Sender<()>,
    shutdown: CancellationToken,
) -> Result<()> {
    let enrolling = shutdown.run_until_cancelled(enrolment.complete(&host, shutdown.clone()));
    let enrolled = tokio::select! {
        enrolled = Box::pin(enrolling) => enrolled,
        never = Box::pin(dns::serve_adopted_pods(&host)) => never,
    };
    let Some(link) = enrolled.transpose()? else {
        let has_pods = has_leftover_pods(Path::new(&host.data_dir));
        return if has_pods { clear_leftovers(&host).await } else { Ok(()) };
    };
    // If the previous node process was killed, its containers may be running before this kubelet
    // starts.
    let had_containers = Path::new(OWNER_FILE).exists();
    let (sender, mut exits) = mpsc::channel(EXITS_MAX);
    let (mut runtime, mut clients) = (Supervisor::new(sender.clone()), Supervisor::new(sender));
    let linking = Box::pin(link.maintain(clients.control.clone()));
    let resolving = async || -> Result<!> {
        write_private(OWNER_FILE, &host.data_dir)?;
        dns::Resolver::new(&host, node_api(&host).await?).run().await
    };
    let running = async {
        let agent = tokio::select! {
            agent = start(&host, &mut runtime, &mut clients) => agent?,
            Some(exit) = exits.recv() => bail!(exit),
        };
        let _ = ready.send(());
        agent.run(&mut exits, &clients.control).await;
        anyhow::Ok(())
    };
    let outcome = tokio::select! {
        outcome = Box::pin(running) => outcome,
        Err(error) = linking => Err(error),
        Err(error) = Box::pin(resolving()), if host.runs(BuiltInPart::Dns) => Err(error),
        () = shutdown.cancelled() => Ok(()),
    };
    let has_containers = had_containers || !clients.is_empty();
    clients.stop().await;
    // The next process adopts the containers. systemd also repeats a start that has failed.
    let is_retried = outcome.is_err() && had_containers && service::is_service_process();
    if signals::is_restarting() || is_retried {
        runtime.stop().await;
        return outcome;
    }
    if has_containers && host.cluster().has_servers {
        shutdown::report(&host).await;
    }
    // The operator's additions may have kept containerd from starting.
    if had_containers && !containers::is_listening().await {
        runtime.stop().await;
        return outcome.and(clear_leftovers(&host).await);
    }
    outcome.and(clear_machine(&host, runtime, has_containers).await)
}

/// Stops the pods that an earlier process has left for a node that this process has not started.
pub async fn stop_leftover_pods(data_dir: &Path, flags: HostFlags) {
    if !has_leftover_pods(data_dir) {
        return;
    }
    let stopping = async {
        let host = NodeHost::claim(data_dir, flags)?;
        clear_leftovers(&host).await.map(|()| host.name)
    };
    help::print_error(&match stopping.await {
        Ok(name) => format!("stopped the pods of the node {name:?}, which does not run"),
        Err(error) => format!("pods keep running until this machine restarts: {error:#}"),
    });
}

/// Returns whether pods of this node may be running, which no later process is about to adopt.
fn has_leftover_pods(data_dir: &Path) -> bool {
    let is_own = |owner: String| data_dir.canonicalize().is_ok_and(|it| it == Path::new(&owner));
    !signals::is_restarting() && std::fs::read_to_string(OWNER_FILE).is_ok_and(is_own)
}

async fn clear_leftovers(host: &NodeHost) -> Result<()> {
    let (sender, exits) = mpsc::channel(EXITS_MAX);
    let mut runtime = Supervisor::new(sender);
    runtime.start(host, super::runtime::configure(host, None).await?);
    let deadline = Instant::now() + RUNTIME_START_TIMEOUT;
    while exits.is_empty() && Instant::now() < deadline && !containers::is_listening().await {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    clear_machine(host, runtime, true).await
}

async fn clear_machine(host: &NodeHost, runtime: Supervisor, has_containers: bool) -> Result<()> {
    let mut cleared = if has_containers { shutdown::stop_containers().await } else { Ok(()) };
    runtime.stop().await;
    let resolver = dns::remove().await;
    if cleared.is_ok() {
        cleared = mounts::clear(host).await;
    }
    cleared.and(resolver).and(network::remove(host).await).context("the node did not stop cleanly")
}

async fn start<'a>(
    host: &'a NodeHost,
    runtime: &mut Supervisor,
    clients: &mut Supervisor,
) -> Result<NodeAgent<'a>> {
    let mut progress = StartProgress { host, last_report: Instant::now() };
    write_private(OWNER_FILE, &host.data_dir)?;
    write_private(PROFILE_FILE, &serde_json::to_string(&host.cluster())?)?;
    kubelet_folder::mount(host).await?;
    network::prepare(host).await?;
    runtime.start(host, super::runtime::configure(host, Some(ADDITIONS_FOLDER)).await?);
    while !containers::is_listening().await {
        progress.wait_for("containerd").await;
    }
    containers::ensure_pause_image(host).await?;
    // Order: the kubelet may remove images as soon as it runs.
    if let Err(error) = containers::pin_loaded_images(&[]).await {
        tracing::warn!(error = format!("{error:#}"), "cannot pin the loaded images yet");
    }
    let old_report = last_ready_time(host).await;
    clients.start(host, configuration::kubelet(host).await?);
    let mut agent = loop {
        match NodeAgent::connect(host).await {
            Ok(agent) => break agent,
            Err(error) => progress.wait_for(&format!("the cluster: {error:#}")).await,
        }
    };
    while agent.own_node().is_none() {
        progress.wait_for("the kubelet to register it").await;
    }
    while host.runs(BuiltInPart::PodNetwork)
        && agent.own_node().is_none_or(|node| node.pod_range.is_none())
    {
        progress.wait_for("a free pod range from controllers with --allocate-node-cidrs").await;
    }
    let has_addresses = |node: controllers::joining::NodeSummary| {
        node.address == Some(host.address)
            && host.flags.address_v6().is_none_or(|address| node.address_v6 == Some(address))
    };
    // Compat: wait for the address first, because kube-proxy exits when its node's address changes.
    while !agent.own_node().is_some_and(has_addresses) {
        progress.wait_for("the kubelet to report its address").await;
    }
    if host.runs(BuiltInPart::KubeProxy) {
        clients.start(host, configuration::kube_proxy(host));
    }
    loop {
        agent.follow_nodes().await;
        match missing_part(host, &agent, old_report).await {
            Some(part) => progress.wait_for(&part).await,
            None => return Ok(agent),
        }
    }
}

async fn missing_part(
    host: &NodeHost,
    agent: &NodeAgent<'_>,
    old_report: Option<i64>,
) -> Option<String> {
    let node = agent.own_node().unwrap_or_default();
    // Ignore a ready report from before this start. The report's age is not reliable, because the
    // clock may have been changed.
    let is_ready = node.ready_at.is_some() && node.ready_at != old_report;
    // A network add-on is usually installed after the nodes have joined.
    if !is_ready && host.runs(BuiltInPart::PodNetwork) {
        let cause = agent.network.fault.as_ref().unwrap_or(&node.message);
        return Some(format!("the kubelet: {cause}"));
    }
    let part = if !Path::new(&host.path(SERVING_CERTIFICATE)).exists() {
        "its serving certificate: see `kubectl get csr` and `kubectl describe node`"
    } else if host.runs(BuiltInPart::Dns) && !dns::process::is_any_serving() {
        "CoreDNS"
    } else if host.runs(BuiltInPart::KubeProxy)
        && !firewall::has_services(host.flags.uses_nftables()).await
    {
        "kube-proxy"
    } else {
        return None;
    };
    Some(part.to_owned())
}

struct StartProgress<'a> {
    host: &'a NodeHost,
    last_report: Instant,
}

impl StartProgress<'_> {
    async fn wait_for(&mut self, part: &str) {
        if self.last_report.elapsed() > PROGRESS_INTERVAL {
            help::print_error(&format!(
                "the node is waiting for {part} (logs: {})",
                self.host.path("logs")
            ));
            self.last_report = Instant::now();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
