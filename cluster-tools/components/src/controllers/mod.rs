//! `engram controllers`: runs the controllers, the scheduler and simulated nodes as clients of any
//! Kubernetes API server, configured by kube-controller-manager's flags. Under the names
//! `kube-controller-manager` and `kube-scheduler`, it runs only the part of that program.

mod autoscaler_flags;
mod cluster_flags;
pub mod connection;
mod election_flags;
pub(crate) mod for_tests;
pub mod health;
mod ignored_flags;
mod node_flags;
mod rate_flags;
mod scheduler_flags;
mod signing_flags;
pub mod threads;
pub mod watchdog;
mod worker_flags;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use apiserver::rest::{CertificateExpiries, KUBERNETES_VERSION};
use controller_runtime::Client;
use controllers::Options;
use credentials::reload::Reloading;
use scheduler::SchedulerConfig;
use system::help;
use system::signals::ShutdownSignals;
use tokio_util::sync::CancellationToken;

use self::autoscaler_flags::{AUTOSCALER_FLAGS, read_autoscaler_settings};
use self::cluster_flags::CLUSTER_FLAGS;
use self::connection::ApiServerConnection;
use self::election_flags::ELECTION_FLAGS;
use self::health::{HEALTH_FLAGS, HealthSettings};
use self::ignored_flags::{IGNORED_BY_BOTH, IGNORED_BY_CONTROLLERS};
use self::node_flags::{NODE_FLAGS, duration, read_node_lifecycle_settings};
use self::rate_flags::RATE_FLAGS;
use self::scheduler_flags::SCHEDULER_FLAGS;
use self::signing_flags::SIGNING_FLAGS;
use self::worker_flags::WORKER_FLAGS;
use crate::Component;
use crate::flags::{self, Flag, GivenFlags, checked, supported};

const EXIT_INVALID_FLAG: u8 = 1;
/// How long work in progress may delay the shutdown by default.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between attempts to reach the API server at startup.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const USAGE: &str = "Usage: engram controllers --kubeconfig=FILE [flags]\n\n\
    Runs the controllers, the scheduler and simulated nodes against a Kubernetes API server.\n\
    When invoked as `kube-controller-manager`, it runs the simulated nodes and the scheduler\n\
    only if --controllers lists them.";
const SCHEDULER_USAGE: &str = "Usage: kube-scheduler --kubeconfig=FILE [flags]\n\n\
    Runs Engram's scheduler against a Kubernetes API server.";

const PROCESS_FLAGS: &[Flag] = &[
    supported("kubeconfig", "the API server's address and the credentials to use"),
    supported("master", "the API server's address; overrides the one in the kubeconfig"),
    checked("feature-gates", "no gate is applied; a value that Engram lacks gets a warning"),
    supported("logging-format", "text or json"),
    supported("v", "the log verbosity; 4 or higher enables debug messages"),
    supported("version", "prints the version of Kubernetes and exits").switch(),
];

const CONTROLLER_FLAGS: &[Flag] = &[
    supported("scheduler-config", "a KubeSchedulerConfiguration: profiles, plugins and extenders"),
    supported("controllers", "the controllers to run: *, name, -name (separated by commas)"),
    supported("sim-nodes", "the number of simulated nodes (3)"),
    supported("cloud-provider", "external leaves Services of type LoadBalancer to the cloud"),
    supported("enable-garbage-collector", "whether the garbage collector runs (true)").switch(),
    supported("controller-start-interval", "the pause between the starts of two controllers (0s)"),
    supported("controller-shutdown-timeout", "how long work in progress may delay the exit (2s)"),
    supported(
        "use-service-account-credentials",
        "whether each controller uses its own service account in kube-system, with only the \
         permissions it needs",
    )
    .switch(),
    supported("root-ca-file", "a CA that every namespace gets as kube-root-ca.crt"),
    supported("terminated-pod-gc-threshold", "how many finished pods are kept (12500); 0 for all"),
];

/// All flag tables of `engram controllers` and `kube-controller-manager`.
pub const TABLES: [&[Flag]; 12] = [
    PROCESS_FLAGS,
    CONTROLLER_FLAGS,
    RATE_FLAGS,
    ELECTION_FLAGS,
    HEALTH_FLAGS,
    AUTOSCALER_FLAGS,
    NODE_FLAGS,
    CLUSTER_FLAGS,
    SIGNING_FLAGS,
    WORKER_FLAGS,
    IGNORED_BY_CONTROLLERS,
    IGNORED_BY_BOTH,
];

/// All flag tables of `kube-scheduler`.
pub(crate) const SCHEDULER_TABLES: [&[Flag]; 6] =
    [PROCESS_FLAGS, SCHEDULER_FLAGS, RATE_FLAGS, ELECTION_FLAGS, HEALTH_FLAGS, IGNORED_BY_BOTH];

/// The name under which the program was invoked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CalledAs {
    /// Invoked as `engram controllers`.
    Engram,
    /// Invoked as `kube-controller-manager`.
    ControllerManager,
    /// Invoked as `kube-scheduler`.
    Scheduler,
}

/// The parsed flags of the controllers or the scheduler.
#[derive(Debug)]
pub struct ControllersSetup {
    /// The configuration of the controllers.
    pub options: Options,
    /// How the controllers reach the API server.
    pub connection: ApiServerConnection,
    own_accounts: bool,
    /// How long the controllers may take to stop.
    pub shutdown_timeout: Duration,
    serving: HealthSettings,
    /// The logging and thread settings.
    pub component: Component,
}

/// Runs `engram controllers` until a signal stops it.
pub fn run(args: impl Iterator<Item = OsString>, invoked_as: CalledAs) -> ExitCode {
    let args: Vec<String> = args.map(|arg| arg.to_string_lossy().into_owned()).collect();
    for arg in &args {
        let text = match arg.as_str() {
            "--help" | "-h" if invoked_as == CalledAs::Scheduler => {
                flags::help(SCHEDULER_USAGE, &SCHEDULER_TABLES)
            }
            "--help" | "-h" => flags::help(USAGE, &TABLES),
            "--version" | "--version=true" | "--version=raw" => {
                format!("Kubernetes {KUBERNETES_VERSION}\n")
            }
            _ => continue,
        };
        return help::print_result(&text);
    }
    let setup = match ControllersSetup::read(&args, invoked_as) {
        Ok(setup) => setup,
        Err(error) => {
            help::print_error(&error.to_string());
            return ExitCode::from(EXIT_INVALID_FLAG);
        }
    };
    match run_with_setup(setup) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            help::print_error(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn run_with_setup(setup: ControllersSetup) -> Result<()> {
    let ControllersSetup { mut options, serving, component, .. } = setup;
    component.run(async {
        let (client, anonymous, expiries) = setup.connection.connect().await?;
        options.accounts_by = setup.own_accounts.then_some(anonymous);
        let mut certificates = list_certificates(&options, &serving);
        certificates.add_source("apiserver", "client", expiries);
        let certificates = Arc::new(certificates);
        serving.serve(options.health.clone(), Arc::clone(&certificates), client.clone()).await?;
        tokio::spawn(async move { certificates.warn_regularly().await });
        run_until_signal(client, options, setup.shutdown_timeout).await
    })
}

/// Lists the certificate files that the flags name, for the expiry metric and the warnings.
fn list_certificates(options: &Options, serving: &HealthSettings) -> CertificateExpiries {
    let mut all = CertificateExpiries::default();
    if let Some(files) = serving.certificate() {
        all.add("client", "server", files);
    }
    if let Some(files) = &options.root_ca_pem {
        all.add("root-ca", "ca", files);
    }
    // Several signers can share one CA, which is listed once.
    let mut signers: Vec<_> = options.signers.authorities.values().collect();
    signers.sort_by_key(|files| Arc::as_ptr(files));
    signers.dedup_by_key(|files| Arc::as_ptr(files));
    for files in signers {
        all.add("signer", "ca", files);
    }
    all
}

impl ControllersSetup {
    /// Parses the flags of the program whose name the binary was invoked under.
    pub fn read(args: &[String], invoked_as: CalledAs) -> Result<Self> {
        let mut options = Options::default();
        let mut given = match invoked_as {
            CalledAs::Scheduler => scheduler_flags::read(args, &mut options)?,
            _ => read_controller_flags(args, invoked_as, &mut options)?,
        };
        given.warnings.extend(crate::gates::list_unmet(&given).into_iter().map(|it| it.warning));
        given.warnings.append(&mut options.scheduler.warnings);
        rate_flags::read(&mut given, &mut options)?;
        options.elections = election_flags::read(&mut given, invoked_as, &options.identity)?;
        let shutdown_timeout = duration(&given, "controller-shutdown-timeout")?;
        Ok(ControllersSetup {
            options,
            connection: ApiServerConnection::read(&given)?,
            own_accounts: given.is_on("use-service-account-credentials", false),
            shutdown_timeout: shutdown_timeout.unwrap_or(SHUTDOWN_TIMEOUT),
            serving: HealthSettings::read(&given, invoked_as).map_err(|it| anyhow!("{it:#}"))?,
            component: Component::read("controllers", given)?,
        })
    }
}

/// Reads kube-controller-manager's command line into `options`, and returns its flags.
fn read_controller_flags(
    args: &[String],
    invoked_as: CalledAs,
    options: &mut Options,
) -> Result<GivenFlags> {
    let mut given = GivenFlags::read(args, &TABLES)?;
    select_controllers(&mut given, invoked_as, options)?;
    options.autoscaler = read_autoscaler_settings(&given)?;
    options.sim_nodes = given.parsed("sim-nodes")?.unwrap_or(options.sim_nodes);
    options.start_interval = duration(&given, "controller-start-interval")?.unwrap_or_default();
    if let Some(threshold) = given.parsed::<i32>("terminated-pod-gc-threshold")? {
        // Compat: a negative threshold keeps all finished pods, as 0 does.
        options.finished_pods_max = usize::try_from(threshold).unwrap_or_default();
    }
    options.node_lifecycle = read_node_lifecycle_settings(&given)?;
    if let Some(path) = given.non_empty("root-ca-file").map(PathBuf::from) {
        let root_ca = Reloading::new(move |reader| reader.read_ca_text(&path));
        options.root_ca_pem = Some(root_ca?);
    }
    cluster_flags::read(&given, options)?;
    signing_flags::read(&given, options)?;
    worker_flags::read(&given, options)?;
    if let Some(path) = given.last("scheduler-config") {
        options.scheduler = SchedulerConfig::parse(&read_file(path)?)
            .map_err(|error| anyhow!("--scheduler-config: {path}: {error}"))?;
    }
    Ok(given)
}

fn select_controllers(
    given: &mut GivenFlags,
    invoked_as: CalledAs,
    options: &mut Options,
) -> Result<()> {
    let mut selected = given.list("controllers");
    if selected.is_empty() {
        selected.push("*".to_owned());
    }
    if invoked_as == CalledAs::ControllerManager {
        // Compat: in Kubernetes the scheduler and the nodes are separate programs, so they are off
        // by default under this name.
        for other in ["scheduler", "simulated-nodes"] {
            if !selected.iter().any(|name| name == other) {
                selected.push(format!("-{other}"));
            }
        }
    }
    options.select(&selected).map_err(|error| anyhow!("--controllers: {error}"))?;
    if !given.is_on("enable-garbage-collector", true) {
        options.controllers.remove("garbage-collector-controller");
    }
    let ignored = match given.non_empty("cloud-provider") {
        None => None,
        Some("external") => {
            options.controllers.remove("service-lb-controller");
            let range = given.non_empty("load-balancer-range");
            range.map(|_| "--load-balancer-range has no effect: the cloud assigns the addresses")
        }
        Some(_) => Some("--cloud-provider has no effect: only external is supported"),
    };
    given.warnings.extend(ignored.map(str::to_owned));
    Ok(())
}

/// Replaces the simulated nodes by the controllers that let real nodes join.
pub fn use_real_nodes(options: &mut Options) {
    options.sim_nodes = 0;
    options.controllers.remove("simulated-nodes");
    options.controllers.extend(["bootstrap-signer-controller", "token-cleaner-controller"]);
}

fn read_file(path: &str) -> Result<String> {
    std::fs::read_to_string(path).map_err(|error| anyhow!("cannot read {path}: {error}"))
}

async fn run_until_signal(
    client: Client,
    options: Options,
    shutdown_timeout: Duration,
) -> Result<()> {
    let mut signals = ShutdownSignals::new().context("cannot listen for signals")?;
    let names: Vec<_> = options.controllers.iter().copied().collect();
    tracing::info!(controllers = names.join(","), nodes = options.sim_nodes, "starting");
    tokio::spawn(notify_when_connected(client.clone()));
    let shutdown = CancellationToken::new();
    let mut running = std::pin::pin!(controllers::run(client, options, shutdown.clone()));
    let signal = tokio::select! {
        () = &mut running => bail!("the leadership was lost"),
        signal = signals.next() => signal,
    };
    tracing::info!(signal, "stopping");
    shutdown.cancel();
    // The next instance repeats work that does not finish in time.
    drop(tokio::time::timeout(shutdown_timeout, running).await);
    tracing::info!("stopped");
    Ok(())
}

/// Notifies the service manager once the API server responds. Readiness does not wait for the
/// leader lease, because a standby instance would never finish starting.
async fn notify_when_connected(client: Client) {
    let mut ticker = tokio::time::interval(RETRY_INTERVAL);
    loop {
        ticker.tick().await;
        match client.apiserver_version().await {
            Ok(_) => return system::notify::ready(),
            Err(error) => tracing::warn!(%error, "waiting for the API server"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str, invoked_as: CalledAs) -> Result<ControllersSetup> {
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        ControllersSetup::read(&args, invoked_as)
    }

    #[test]
    fn invoked_as_kube_controller_manager_scheduler_and_nodes_are_off_by_default() {
        let line = "--master=http://127.0.0.1:1";
        let as_engram = read(line, CalledAs::Engram).expect("valid");
        let as_controller_manager = read(line, CalledAs::ControllerManager).expect("valid");
        assert_eq!(
            as_engram.options.controllers.len(),
            as_controller_manager.options.controllers.len() + 2
        );
        let line = "--master=http://127.0.0.1:1 --controllers=*,scheduler,-job-controller";
        let some = read(line, CalledAs::ControllerManager).expect("valid");
        assert!(some.options.controllers.contains("scheduler"));
        assert!(!some.options.controllers.contains("job-controller"));
    }

    #[test]
    fn invoked_as_kube_scheduler_only_the_scheduler_runs() {
        let setup = read("--master=http://127.0.0.1:1", CalledAs::Scheduler).expect("valid");
        assert_eq!(setup.options.controllers, ["scheduler"].into());
        assert!(read("--master=http://127.0.0.1:1 --sim-nodes=1", CalledAs::Scheduler).is_err());
    }

    #[test]
    fn flags_switch_off_the_load_balancers_and_the_garbage_collector() {
        let table = [
            ("--cloud-provider=external", "service-lb-controller"),
            ("--controllers=*,-service,-route,-cloud-node-lifecycle", "service-lb-controller"),
            ("--enable-garbage-collector=false", "garbage-collector-controller"),
        ];
        for (flag, controller) in table {
            let setup = read(&format!("--master=http://a:1 {flag}"), CalledAs::Engram).expect(flag);
            let all = Options::default().controllers;
            assert!(all.difference(&setup.options.controllers).eq([&controller]), "{flag}");
        }
        let other = read("--master=http://a:1 --cloud-provider=aws", CalledAs::Engram);
        assert_eq!(other.expect("it starts").component.warnings.len(), 1);
    }

    #[test]
    fn missing_or_invalid_controller_flags_are_rejected() {
        assert!(read("--master=http://a:1 --controllers=nonsense", CalledAs::Engram).is_err());
        assert!(read("--master=http://a:1 --sim-nodes=x", CalledAs::Engram).is_err());
    }
}
