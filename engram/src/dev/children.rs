//! Runs the members of a multi-member dev cluster as child processes on this machine.
//!
//! Invariants: a child exits when this process does, because its standard input closes; a child
//! that exits on its own is reported, and the others keep running, since a quorum tolerates the
//! loss.

use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use api_storage::storage::{EtcdOptions, EtcdStorage, Storage};
use member::PARENT_VARIABLE;
use member::store_access::reserve_port;
use rustix::process::Signal;
use server::config::LogFormat;
use system::help;
use system::logging;
use system::signals::ShutdownSignals;
use system::{file_limit, notify};
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, ChildStdin, Command};

use super::kubernetes::Kubernetes;
use super::options::{Node, Options};
use super::ready_text;

/// The timeout for all members to become healthy.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between health checks while the members start.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout for the members to shut down gracefully.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the members as child processes until a signal arrives.
pub(crate) fn run(options: &Options) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(run_members(options))
}

struct RunningMember {
    node: Node,
    child: Child,
    /// The child's standard input. It closes when this process exits, which stops the child. It is
    /// stored apart from `child`, because waiting for the child would close it.
    _stdin: Option<ChildStdin>,
}

async fn run_members(options: &Options) -> Result<()> {
    let began = Instant::now();
    let mut signals = ShutdownSignals::new().context("cannot listen for signals")?;
    if options.no_kubernetes {
        logging::start_queues()?;
    } else {
        let log = options.kubernetes_log().display().to_string();
        logging::start("info", LogFormat::Json, &[log])?;
    }
    file_limit::raise();
    let mut running = Vec::new();
    let mut reserved_ports = Vec::new();
    for node in options.nodes() {
        if options.is_private() {
            reserved_ports.extend([reserve_port(node.client_port)?, reserve_port(node.peer_port)?]);
        }
        let mut child = spawn(&node, options.is_private())?;
        let stdin = child.stdin.take();
        running.push(RunningMember { node, child, _stdin: stdin });
    }
    let mut kubernetes = None;
    let served = tokio::select! {
        ready = wait_until_ready(options, &mut running, &mut kubernetes, began) => ready,
        _ = signals.next() => return shut_down(running, kubernetes).await,
    };
    if served.is_ok() {
        monitor_members(&mut running, &mut signals).await;
    }
    served.and(shut_down(running, kubernetes).await)
}

/// Waits for the members to become healthy, starts Kubernetes on top of them, and reports
/// readiness.
async fn wait_until_ready(
    options: &Options,
    running: &mut [RunningMember],
    kubernetes: &mut Option<Kubernetes>,
    began: Instant,
) -> Result<()> {
    wait_until_healthy(running).await?;
    let info = if options.no_kubernetes {
        ready_text::Kubernetes::Disabled
    } else {
        let endpoints: Vec<String> = options.nodes().iter().map(Node::client_url).collect();
        let storage = move || -> Result<Arc<dyn Storage>> {
            Ok(Arc::new(EtcdStorage::remote(&endpoints, EtcdOptions::default())?))
        };
        match Kubernetes::start(options, options.apiserver(), storage).await {
            Ok(started) => {
                let info = ready_text::Kubernetes::Served(started.ready_info(options));
                *kubernetes = Some(started);
                info
            }
            Err(error) => ready_text::Kubernetes::Failed(format!("{error:#}")),
        }
    };
    super::start_node(options, kubernetes.as_mut(), &info).await?;
    help::print_stdout(&ready_text::quorum(options, &info, began.elapsed()));
    notify::ready();
    Ok(())
}

/// Stops Kubernetes and then the members, because Kubernetes depends on them.
async fn shut_down(mut running: Vec<RunningMember>, kubernetes: Option<Kubernetes>) -> Result<()> {
    if let Some(kubernetes) = kubernetes {
        kubernetes.stop().await;
    }
    let stopped = tokio::time::timeout(SHUTDOWN_TIMEOUT, stop_members(&mut running)).await;
    stopped.context("a member did not stop in time")
}

fn spawn(node: &Node, has_reserved_ports: bool) -> Result<Child> {
    let program = std::env::current_exe().context("cannot find the engram executable")?;
    Command::new(program)
        .arg("server")
        .args(node.flags())
        .args(has_reserved_ports.then_some("--socket-reuse-port"))
        .env(PARENT_VARIABLE, "1")
        // Only this process notifies the service manager, once all members are ready.
        .env_remove(notify::SOCKET_VARIABLE)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        // With a process group per child, Ctrl-C reaches only this process, which then stops the
        // children itself.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("cannot start member {}", node.name))
}

async fn wait_until_healthy(running: &mut [RunningMember]) -> Result<()> {
    let deadline = Instant::now() + STARTUP_TIMEOUT;
    for member in running {
        let endpoint = format!("127.0.0.1:{}", member.node.client_port);
        while !cluster_tools::is_healthy(&endpoint, STARTUP_TIMEOUT).await {
            if let Some(status) = member.child.try_wait()? {
                let output = read_stderr(member).await;
                bail!("member {} exited ({status}): {output}", member.node.name);
            }
            if Instant::now() > deadline {
                bail!(
                    "member {} is not healthy after {} s; its log is {}",
                    member.node.name,
                    STARTUP_TIMEOUT.as_secs(),
                    member.node.log.display()
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

async fn read_stderr(member: &mut RunningMember) -> String {
    let mut output = String::new();
    if let Some(mut stderr) = member.child.stderr.take() {
        // A read error is ignored, because any output that was read is still worth reporting.
        drop(stderr.read_to_string(&mut output).await);
    }
    output.trim().to_owned()
}

/// Reports each member that exits on its own, until a signal arrives.
async fn monitor_members(running: &mut [RunningMember], signals: &mut ShutdownSignals) {
    let mut ticker = tokio::time::interval(Duration::from_millis(200));
    let mut reported = vec![false; running.len()];
    loop {
        tokio::select! {
            _ = signals.next() => return,
            _ = ticker.tick() => {}
        }
        for (member, reported) in running.iter_mut().zip(&mut reported) {
            if let Ok(Some(status)) = member.child.try_wait()
                && !std::mem::replace(reported, true)
            {
                let log = member.node.log.display();
                help::print_error(&format!(
                    "member {} exited ({status}); see {log}",
                    member.node.name
                ));
            }
        }
    }
}

async fn stop_members(running: &mut [RunningMember]) {
    for member in running.iter() {
        super::command::send_signal(&member.child, Signal::TERM);
    }
    for member in running {
        drop(member.child.wait().await);
    }
}
