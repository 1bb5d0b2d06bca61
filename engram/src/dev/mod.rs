//! `engram dev`: a store on this machine that is ready in a second, with one member in this process
//! or several members as child processes.
//!
//! Invariants: only the startup banner is written to the terminal, and the log goes to a file;
//! everything listens on loopback only, unless containers are enabled. Must not know: how a member
//! works.

mod children;
mod command;
mod containers;
mod first_start;
mod fork;
mod kubernetes;
mod options;
mod ready_text;
mod signing;

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, anyhow, bail, ensure};
use api_storage::storage::{EtcdOptions, EtcdStorage, Storage};
use apiserver::serve;
use clap::Parser as _;
use member::store_access::OwnerFilter;
use member::wiring;
use server::Member;
use server::config::LogFormat;
use system::file_limit;
use system::help;
use system::logging;

use kubernetes::Kubernetes;
pub(crate) use options::Options;

/// Runs `engram dev` until Ctrl-C.
pub(crate) fn run(
    args: impl Iterator<Item = OsString>,
    find_encryption: fork::FindEncryption,
) -> ExitCode {
    let args = Vec::from_iter(std::iter::once("engram dev".into()).chain(args));
    let mut options = match Options::try_parse_from(&args) {
        Ok(options) => options,
        Err(error) => help::exit_with_usage(error),
    };
    if let Some(flags) = args[1..].split(|arg| arg == "--").next()
        && !options.command.is_empty()
    {
        return command::run(options, flags);
    }
    help::finish(check_and_run(&mut options, find_encryption))
}

fn check_and_run(options: &mut Options, find_encryption: fork::FindEncryption) -> Result<()> {
    options.is_temporary = command::follow_parent()?;
    options.ephemeral |= options.is_temporary;
    // Order: invalid flags are rejected before anything is written, or removed by `--ephemeral`.
    first_start::check(options)?;
    options.fork.check(&options.data_dir)?;
    if options.fork.is_fork() {
        ensure!(!options.containers.containers, "a fork has only simulated nodes");
        options.sim_nodes = 0;
    }
    options.nodes()[0].config()?;
    if options.is_private() {
        OwnerFilter::for_this_user().check_folder(&options.data_dir)?;
    }
    options.containers.claim_host(&options.data_dir)?;
    let _lock = options.lock_data_dir()?;
    options.fork.load(&options.data_dir, find_encryption)?;
    if options.is_private() {
        options.make_logs_private()?;
    }
    let had_data = options.nodes()[0].data_dir.exists();
    let result = match options.nodes {
        1 => run_single_member(options),
        _ => children::run(options),
    };
    // A failed start, for example because a port is in use, must not remove existing data.
    if result.is_err() && had_data {
        return result;
    }
    options.ephemeral |= options.fork.is_fork() && options.fork.report.get().is_none();
    result.and(options.remove_if_ephemeral())
}

fn run_single_member(options: &Options) -> Result<()> {
    let node = options.nodes().remove(0);
    logging::start("info", LogFormat::Json, &[node.log.display().to_string()])?;
    file_limit::raise();
    let sidecar = DevSidecar { options: options.clone(), kubernetes: None };
    let process = wiring::MemberProcess { sidecar: Some(Box::new(sidecar)), ..Default::default() };
    let result = process.run(node.config()?);
    if options.is_temporary {
        return result;
    }
    result.map_err(|error| anyhow!("{error:#}; the log is {}", node.log.display()))
}

/// With `--containers`, starts the node and waits until it is ready. A failure of Kubernetes is
/// fatal in that case, in a fork and in a temporary cluster.
async fn start_node(
    options: &Options,
    kubernetes: Option<&mut Kubernetes>,
    state: &ready_text::Kubernetes,
) -> Result<()> {
    match (&options.containers.host, kubernetes, state) {
        (host, _, ready_text::Kubernetes::Failed(reason))
            if host.is_some() || options.fork.is_fork() || options.is_temporary =>
        {
            bail!("{reason}")
        }
        (Some(host), Some(kubernetes), _) => {
            let pods = options.containers.ranges.iter().flat_map(|it| it.pods.0.clone()).collect();
            kubernetes.start_node(Arc::clone(host), options.kubeconfig(), pods).await
        }
        _ => Ok(()),
    }
}

/// Runs Kubernetes alongside a single member, and prints the startup banner when both are ready.
struct DevSidecar {
    options: Options,
    kubernetes: Option<Kubernetes>,
}

#[async_trait::async_trait]
impl wiring::Sidecar for DevSidecar {
    async fn start(&mut self, member: &Arc<Member>, began: Instant) -> Result<()> {
        let kubernetes = match self.options.no_kubernetes {
            true => ready_text::Kubernetes::Disabled,
            false => self.start_kubernetes(member).await,
        };
        start_node(&self.options, self.kubernetes.as_mut(), &kubernetes).await?;
        let took = began.elapsed();
        help::print_stdout(&ready_text::one_member(&self.options, member, &kubernetes, took));
        Ok(())
    }

    async fn stop(&mut self) {
        if let Some(kubernetes) = self.kubernetes.take() {
            kubernetes.stop().await;
        }
    }
}

impl DevSidecar {
    async fn start_kubernetes(&mut self, member: &Arc<Member>) -> ready_text::Kubernetes {
        let service = serve::in_process(server::client_service(member));
        let storage = move || -> Result<Arc<dyn Storage>> {
            Ok(Arc::new(EtcdStorage::in_process(service, EtcdOptions::default())))
        };
        let apiserver = self.options.apiserver();
        member.report_api_server(Arc::clone(&apiserver.usage));
        match Kubernetes::start(&self.options, apiserver, storage).await {
            Ok(kubernetes) => {
                let info = kubernetes.ready_info(&self.options);
                self.kubernetes = Some(kubernetes);
                ready_text::Kubernetes::Served(info)
            }
            Err(error) => {
                tracing::error!(error = format!("{error:#}"), "Kubernetes is not served");
                ready_text::Kubernetes::Failed(format!("{error:#}"))
            }
        }
    }
}
