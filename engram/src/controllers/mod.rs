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
use std::time::Duration;

use anyhow::{Context as _, Result};
use controller_runtime::Client;
use controller_runtime::connect::{self, AnonymousClient};
use controllers::Options;
use scheduler::SchedulerConfig;
use tokio_util::sync::CancellationToken;

use self::autoscaler_flags::{AUTOSCALER_FLAGS, autoscaler};
use self::cluster_flags::CLUSTER_FLAGS;
use self::health::{HEALTH_FLAGS, HealthSettings};
use self::node_flags::{NODE_FLAGS, node_lifecycle};
use self::signing_flags::SIGNING_FLAGS;
use crate::component::Component;
use crate::component::flags::{self, Flag, GivenFlags, ignored, works};
use crate::help;
use crate::system::signals::EndSignals;

const WRONG_FLAG: u8 = 1;
/// How long work in progress may delay the shutdown.
const END_WITHIN: Duration = Duration::from_secs(2);
/// The interval between attempts to reach the API server at startup.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const LEASE_MIN: Duration = Duration::from_secs(3);
const USAGE: &str = "Usage: engram controllers --kubeconfig=FILE [flags]\n\n\
    Runs the controllers, the scheduler and simulated nodes against a Kubernetes API server.\n\
    When invoked as `kube-controller-manager`, it runs the simulated nodes and the scheduler\n\
    only if --controllers lists them.";

const TUNES: &str = "Engram has no such setting";
const REVIEWS: &str = "tokens are reviewed with the credentials of --kubeconfig";
const TOKENS_ONLY: &str = "metrics are served only to holders of bearer tokens";

const HONOURED: &[Flag] = &[
    works("kubeconfig", "the API server's address and the credentials to use"),
    works("master", "the API server's address; overrides the one in the kubeconfig"),
    works("scheduler-config", "a KubeSchedulerConfiguration: profiles, plugins and extenders"),
    works("controllers", "the controllers to run: *, name, -name (separated by commas)"),
    works("sim-nodes", "the number of simulated nodes (3)"),
    works("leader-elect", "whether only the elected leader runs the controllers (true)").switch(),
    works("leader-elect-lease-duration", "how long a leader that stops renewing keeps the lease (15s; at least 3s)"),
    works(
        "leader-elect-resource-name",
        "the name of the lease (engram-controllers; kube-controller-manager with \
         --use-service-account-credentials)",
    ),
    works(
        "use-service-account-credentials",
        "whether each controller uses its own service account in kube-system, with only the \
         permissions it needs",
    )
    .switch(),
    works("root-ca-file", "a CA that every namespace gets as kube-root-ca.crt"),
    works("terminated-pod-gc-threshold", "how many finished pods are kept (12500); 0 for all"),
    works("logging-format", "text or json"),
    works("v", "the log verbosity; 4 or higher enables debug messages"),
];

const IGNORED: &[Flag] = &[
    ignored("authentication-kubeconfig", REVIEWS),
    ignored("authentication-skip-lookup", TOKENS_ONLY).switch(),
    ignored("authentication-tolerate-lookup-failure", TOKENS_ONLY).switch(),
    ignored("authorization-kubeconfig", REVIEWS),
    ignored("cert-dir", "the self-signed certificate is kept in memory"),
    ignored("client-ca-file", TOKENS_ONLY),
    ignored("cluster-name", TUNES),
    ignored("concurrent-deployment-syncs", TUNES),
    ignored("concurrent-gc-syncs", TUNES),
    ignored("concurrent-job-syncs", TUNES),
    ignored("concurrent-namespace-syncs", TUNES),
    ignored("concurrent-replicaset-syncs", TUNES),
    ignored("concurrent-resource-quota-syncs", TUNES),
    ignored("feature-gates", TUNES),
    ignored("kube-api-burst", TUNES),
    ignored("kube-api-content-type", TUNES),
    ignored("kube-api-qps", TUNES),
    ignored("leader-elect-renew-deadline", TUNES),
    ignored("leader-elect-resource-lock", TUNES),
    ignored("leader-elect-retry-period", TUNES),
    ignored("min-resync-period", TUNES),
    ignored("profiling", TUNES).switch(),
    ignored("requestheader-client-ca-file", TOKENS_ONLY),
    ignored("resource-quota-sync-period", TUNES),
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
pub(crate) fn run(words: impl Iterator<Item = OsString>, called: CalledAs) -> ExitCode {
    let words: Vec<String> = words.map(|word| word.to_string_lossy().into_owned()).collect();
    if words.iter().any(|word| word == "--help" || word == "-h") {
        return help::say(&flags::help(USAGE, &TABLES));
    }
    let setup = match ControllersSetup::read(&words, called) {
        Ok(setup) => setup,
        Err(error) => {
            help::complain(&error);
            return ExitCode::from(WRONG_FLAG);
        }
    };
    match live(setup) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            help::complain(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn live(setup: ControllersSetup) -> Result<()> {
    let ControllersSetup { mut options, kubeconfig, master, own_accounts, serving, component } =
        setup;
    component.live(async {
        let master = master.as_deref();
        let (client, anonymous) = match &kubeconfig {
            Some((path, text)) => connect::connect_following(path, text, master).await?,
            None => {
                let client = connect::connect_plainly(master.unwrap_or_default())?;
                (client.clone(), AnonymousClient(client))
            }
        };
        options.accounts_by = own_accounts.then_some(anonymous);
        serving.serve(options.health.clone(), client.clone()).await?;
        run_until_signal(client, options).await
    })
}

impl ControllersSetup {
    fn read(words: &[String], called: CalledAs) -> Result<Self, String> {
        let given = GivenFlags::read(words, &TABLES)?;
        let mut options = Options::default();
        let mut selected = given.list("controllers");
        if called == CalledAs::ControllerManager {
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
            options.select(&selected).map_err(|error| format!("--controllers: {error}"))?;
        }
        options.autoscaler = autoscaler(&given)?;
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
        if let Some(most) = given.parsed::<i32>("terminated-pod-gc-threshold")? {
            // Compat: a negative threshold keeps all finished pods, as 0 does.
            options.finished_pods_max = usize::try_from(most).unwrap_or_default();
        }
        let read = |path: &str| {
            std::fs::read_to_string(Path::new(path))
                .map_err(|error| format!("cannot read {path}: {error}"))
        };
        options.node_lifecycle = node_lifecycle(&given)?;
        options.root_ca_pem = given.last("root-ca-file").map(read).transpose()?;
        cluster_flags::read(&given, &mut options)?;
        signing_flags::read(&given, &mut options, read)?;
        if let Some(path) = given.last("scheduler-config") {
            options.scheduler = SchedulerConfig::parse(&read(path)?)
                .map_err(|error| format!("--scheduler-config: {path}: {error}"))?;
        }
        let kubeconfig = given.last("kubeconfig");
        let kubeconfig = kubeconfig.map(|it| read(it).map(|text| (it.into(), text))).transpose()?;
        let master = given.last("master").map(str::to_owned);
        if kubeconfig.is_none() && master.is_none() {
            return Err("--kubeconfig or --master must be specified".to_owned());
        }
        let serving = HealthSettings::read(&given, called).map_err(|error| error.to_string())?;
        let component = Component::read("controllers", given)?;
        Ok(ControllersSetup { options, kubeconfig, master, own_accounts, serving, component })
    }
}

async fn run_until_signal(client: Client, options: Options) -> Result<()> {
    let mut signals = EndSignals::new().context("cannot listen for signals")?;
    let names: Vec<_> = options.controllers.iter().copied().collect();
    tracing::info!(controllers = names.join(","), nodes = options.sim_nodes, "starting");
    tokio::spawn(notify_when_connected(client.clone()));
    let shutdown = CancellationToken::new();
    let mut running = std::pin::pin!(controllers::run(client, options, shutdown.clone()));
    let signal = tokio::select! {
        () = &mut running => anyhow::bail!("the leadership was lost"),
        signal = signals.next() => signal,
    };
    tracing::info!(signal, "stopping");
    shutdown.cancel();
    // The next instance repeats work that does not finish in time.
    drop(tokio::time::timeout(END_WITHIN, running).await);
    tracing::info!("stopped");
    Ok(())
}

/// Notifies the service manager once the API server responds. Readiness does not wait for the
/// leader lease, because a standby instance would never finish starting.
async fn notify_when_connected(client: Client) {
    let mut pulse = tokio::time::interval(RETRY_INTERVAL);
    loop {
        pulse.tick().await;
        match client.apiserver_version().await {
            Ok(_) => return crate::system::notify::ready(),
            Err(error) => tracing::warn!(%error, "waiting for the API server"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str, called: CalledAs) -> Result<ControllersSetup, String> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        ControllersSetup::read(&words, called)
    }

    #[test]
    fn under_the_other_name_there_are_no_nodes_and_no_scheduler() {
        let line = "--master=http://127.0.0.1:1";
        let ours = read(line, CalledAs::Engram).expect("valid");
        let theirs = read(line, CalledAs::ControllerManager).expect("valid");
        assert_eq!(ours.options.controllers.len(), theirs.options.controllers.len() + 2);
        let line = "--master=http://127.0.0.1:1 --controllers=*,scheduler,-job-controller";
        let some = read(line, CalledAs::ControllerManager).expect("valid");
        assert!(some.options.controllers.contains("scheduler"));
        assert!(!some.options.controllers.contains("job-controller"));
    }

    #[test]
    fn a_wrong_flag_is_told() {
        assert!(read("", CalledAs::Engram).is_err());
        assert!(read("--master=http://a:1 --controllers=nonsense", CalledAs::Engram).is_err());
        assert!(read("--master=http://a:1 --sim-nodes=x", CalledAs::Engram).is_err());
    }
}
