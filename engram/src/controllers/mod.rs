//! `engram controllers`: runs the controllers, the scheduler and simulated nodes as clients of any
//! Kubernetes API server, configured by kube-controller-manager's flags.

mod autoscaler_flags;
mod cluster_flags;
pub(crate) mod health;
mod node_flags;
mod signing_flags;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use apiserver::rest::CertificateExpiries;
use controller_runtime::Client;
use controller_runtime::connect::{self, AnonymousClient};
use controllers::Options;
use credentials::reload::Reloading;
use scheduler::SchedulerConfig;
use tokio_util::sync::CancellationToken;

use self::autoscaler_flags::{AUTOSCALER_FLAGS, read_autoscaler_settings};
use self::cluster_flags::CLUSTER_FLAGS;
use self::health::{HEALTH_FLAGS, HealthSettings};
use self::node_flags::{NODE_FLAGS, read_node_lifecycle_settings};
use self::signing_flags::SIGNING_FLAGS;
use crate::component::Component;
use crate::component::flags::{self, Flag, GivenFlags, ignored, supported};
use crate::help;
use crate::system::signals::ShutdownSignals;

const EXIT_INVALID_FLAG: u8 = 1;
/// How long work in progress may delay the shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between attempts to reach the API server at startup.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const LEASE_MIN: Duration = Duration::from_secs(3);
const USAGE: &str = "Usage: engram controllers --kubeconfig=FILE [flags]\n\n\
    Runs the controllers, the scheduler and simulated nodes against a Kubernetes API server.\n\
    When invoked as `kube-controller-manager`, it runs the simulated nodes and the scheduler\n\
    only if --controllers lists them.";

const NO_SUCH_SETTING: &str = "Engram has no such setting";
const REVIEWS: &str = "tokens are reviewed with the credentials of --kubeconfig";
const TOKENS_ONLY: &str = "metrics are served only to holders of bearer tokens";

const HONOURED: &[Flag] = &[
    supported("kubeconfig", "the API server's address and the credentials to use"),
    supported("master", "the API server's address; overrides the one in the kubeconfig"),
    supported("scheduler-config", "a KubeSchedulerConfiguration: profiles, plugins and extenders"),
    supported("controllers", "the controllers to run: *, name, -name (separated by commas)"),
    supported("sim-nodes", "the number of simulated nodes (3)"),
    supported("leader-elect", "whether only the elected leader runs the controllers (true)")
        .switch(),
    supported(
        "leader-elect-lease-duration",
        "how long a leader that stops renewing keeps the lease (15s; at least 3s)",
    ),
    supported(
        "leader-elect-resource-name",
        "the name of the lease (engram-controllers; kube-controller-manager with \
         --use-service-account-credentials)",
    ),
    supported(
        "use-service-account-credentials",
        "whether each controller uses its own service account in kube-system, with only the \
         permissions it needs",
    )
    .switch(),
    supported("root-ca-file", "a CA that every namespace gets as kube-root-ca.crt"),
    supported("terminated-pod-gc-threshold", "how many finished pods are kept (12500); 0 for all"),
    supported("logging-format", "text or json"),
    supported("v", "the log verbosity; 4 or higher enables debug messages"),
];

const IGNORED: &[Flag] = &[
    ignored("authentication-kubeconfig", REVIEWS),
    ignored("authentication-skip-lookup", TOKENS_ONLY).switch(),
    ignored("authentication-tolerate-lookup-failure", TOKENS_ONLY).switch(),
    ignored("authorization-kubeconfig", REVIEWS),
    ignored("cert-dir", "the self-signed certificate is kept in memory"),
    ignored("client-ca-file", TOKENS_ONLY),
    ignored("cluster-name", NO_SUCH_SETTING),
    ignored("concurrent-deployment-syncs", NO_SUCH_SETTING),
    ignored("concurrent-gc-syncs", NO_SUCH_SETTING),
    ignored("concurrent-job-syncs", NO_SUCH_SETTING),
    ignored("concurrent-namespace-syncs", NO_SUCH_SETTING),
    ignored("concurrent-replicaset-syncs", NO_SUCH_SETTING),
    ignored("concurrent-resource-quota-syncs", NO_SUCH_SETTING),
    ignored("feature-gates", NO_SUCH_SETTING),
    ignored("kube-api-burst", NO_SUCH_SETTING),
    ignored("kube-api-content-type", NO_SUCH_SETTING),
    ignored("kube-api-qps", NO_SUCH_SETTING),
    ignored("leader-elect-renew-deadline", NO_SUCH_SETTING),
    ignored("leader-elect-resource-lock", NO_SUCH_SETTING),
    ignored("leader-elect-retry-period", NO_SUCH_SETTING),
    ignored("min-resync-period", NO_SUCH_SETTING),
    ignored("profiling", NO_SUCH_SETTING).switch(),
    ignored("requestheader-client-ca-file", TOKENS_ONLY),
    ignored("resource-quota-sync-period", NO_SUCH_SETTING),
];

/// All flag tables of `engram controllers`.
pub(crate) const TABLES: [&[Flag]; 7] =
    [HONOURED, HEALTH_FLAGS, AUTOSCALER_FLAGS, NODE_FLAGS, CLUSTER_FLAGS, SIGNING_FLAGS, IGNORED];

/// The name under which the program was invoked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CalledAs {
    /// Invoked as `engram controllers`.
    Engram,
    /// Invoked as `kube-controller-manager`.
    ControllerManager,
}

#[derive(Debug)]
struct ControllersSetup {
    options: Options,
    /// The path and the contents of the kubeconfig file.
    kubeconfig: Option<(PathBuf, String)>,
    master: Option<String>,
    own_accounts: bool,
    serving: HealthSettings,
    component: Component,
}

/// Runs `engram controllers` until a signal stops it.
pub(crate) fn run(args: impl Iterator<Item = OsString>, invoked_as: CalledAs) -> ExitCode {
    let args: Vec<String> = args.map(|arg| arg.to_string_lossy().into_owned()).collect();
    if args.iter().any(|arg| arg == "--help" || arg == "-h") {
        return help::print_stdout(&flags::help(USAGE, &TABLES));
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
    let ControllersSetup { mut options, kubeconfig, master, own_accounts, serving, component } =
        setup;
    component.run(async {
        let master = master.as_deref();
        let mut certificates = list_certificates(&options, &serving);
        let (client, anonymous) = match &kubeconfig {
            Some((path, text)) => {
                let (client, anonymous, expiries) =
                    connect::connect_following(path, text, master).await?;
                certificates.add_source("apiserver", "client", expiries);
                (client, anonymous)
            }
            None => {
                let client = connect::connect_plainly(master.unwrap_or_default())?;
                (client.clone(), AnonymousClient(client))
            }
        };
        options.accounts_by = own_accounts.then_some(anonymous);
        let certificates = Arc::new(certificates);
        serving.serve(options.health.clone(), Arc::clone(&certificates), client.clone()).await?;
        tokio::spawn(async move { certificates.warn_regularly().await });
        run_until_signal(client, options).await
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
    fn read(args: &[String], invoked_as: CalledAs) -> Result<Self> {
        let given = GivenFlags::read(args, &TABLES)?;
        let mut options = Options::default();
        let mut selected = given.list("controllers");
        if invoked_as == CalledAs::ControllerManager {
            // Compat: in Kubernetes the scheduler and the nodes are separate programs, so they are
            // off by default under this name.
            if selected.is_empty() {
                selected.push("*".to_owned());
            }
            for other in ["scheduler", "simulated-nodes"] {
                if !selected.iter().any(|name| name == other) {
                    selected.push(format!("-{other}"));
                }
            }
        }
        if !selected.is_empty() {
            options.select(&selected).map_err(|error| anyhow!("--controllers: {error}"))?;
        }
        options.autoscaler = read_autoscaler_settings(&given)?;
        options.sim_nodes = given.parsed("sim-nodes")?.unwrap_or(options.sim_nodes);
        options.leader_elect = given.is_on("leader-elect", true);
        let lease = node_flags::duration(&given, "leader-elect-lease-duration")?;
        options.lease_duration = lease.map_or(options.lease_duration, |it| it.max(LEASE_MIN));
        let own_accounts = given.is_on("use-service-account-credentials", false);
        match given.last("leader-elect-resource-name") {
            Some(name) => options.lease_name = name.to_owned(),
            // The role `system:kube-controller-manager` permits only the lease with this name.
            None if own_accounts => options.lease_name = "kube-controller-manager".to_owned(),
            None => {}
        }
        if let Some(threshold) = given.parsed::<i32>("terminated-pod-gc-threshold")? {
            // Compat: a negative threshold keeps all finished pods, as 0 does.
            options.finished_pods_max = usize::try_from(threshold).unwrap_or_default();
        }
        let read = |path: &str| {
            std::fs::read_to_string(Path::new(path))
                .map_err(|error| anyhow!("cannot read {path}: {error}"))
        };
        options.node_lifecycle = read_node_lifecycle_settings(&given)?;
        if let Some(path) = given.last("root-ca-file").map(PathBuf::from) {
            let root_ca = Reloading::new(move |reader| reader.read_ca_text(&path));
            options.root_ca_pem = Some(root_ca?);
        }
        cluster_flags::read(&given, &mut options)?;
        signing_flags::read(&given, &mut options)?;
        if let Some(path) = given.last("scheduler-config") {
            options.scheduler = SchedulerConfig::parse(&read(path)?)
                .map_err(|error| anyhow!("--scheduler-config: {path}: {error}"))?;
        }
        let kubeconfig = given.last("kubeconfig");
        let kubeconfig = kubeconfig.map(|it| read(it).map(|text| (it.into(), text))).transpose()?;
        let master = given.last("master").map(str::to_owned);
        if kubeconfig.is_none() && master.is_none() {
            bail!("--kubeconfig or --master must be specified");
        }
        let serving =
            HealthSettings::read(&given, invoked_as).map_err(|error| anyhow!("{error:#}"))?;
        let component = Component::read("controllers", given)?;
        Ok(ControllersSetup { options, kubeconfig, master, own_accounts, serving, component })
    }
}

async fn run_until_signal(client: Client, options: Options) -> Result<()> {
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
    drop(tokio::time::timeout(SHUTDOWN_TIMEOUT, running).await);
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
            Ok(_) => return crate::system::notify::ready(),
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
    fn missing_or_invalid_controller_flags_are_rejected() {
        assert!(read("", CalledAs::Engram).is_err());
        assert!(read("--master=http://a:1 --controllers=nonsense", CalledAs::Engram).is_err());
        assert!(read("--master=http://a:1 --sim-nodes=x", CalledAs::Engram).is_err());
    }
}
