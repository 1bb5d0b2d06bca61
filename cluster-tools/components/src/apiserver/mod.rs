//! `engram apiserver`: serves the Kubernetes API on top of any etcd v3, configured by
//! kube-apiserver's flags.

mod access_flags;
mod admission_flags;
mod audit_flags;
mod authorization_modes;
pub mod flags;
mod front_proxy_flags;
mod kubelet_flags;
mod oidc_flags;
mod service_flags;
mod store_flags;
mod token_flags;
mod unenforced;

use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};
use apiserver::serve::{self, Options, RuntimeConfig, SniCertificate, TlsLimits};
use credentials::reload::{PairFiles, Reloading};
use system::help;
use system::signals::ShutdownSignals;
use system::{file_limit, notify};

use self::flags::TABLES;
use self::store_flags::StoreSetup;
use crate::Component;
use crate::controllers::for_tests::TestControllers;
use crate::flags::GivenFlags;

/// The exit code for an invalid flag, the same as in kube-apiserver.
const EXIT_INVALID_FLAG: u8 = 1;
const USAGE: &str = "Usage: engram apiserver --etcd-servers=http://127.0.0.1:2379 [flags]\n\n\
    Serves the Kubernetes API on any etcd v3. Invoking engram as `kube-apiserver` does the same.";

/// The parsed configuration of the API server and of its connection to the store.
#[derive(Debug)]
pub struct ApiServerSetup {
    /// The configuration of the API server.
    pub options: Options,
    /// The connection to the store.
    pub store: StoreSetup,
    /// The logging and thread settings.
    pub component: Component,
}

/// Runs `engram apiserver` until a signal stops it.
pub fn run(args: impl Iterator<Item = OsString>) -> ExitCode {
    let args: Vec<String> = args.map(|arg| arg.to_string_lossy().into_owned()).collect();
    for arg in &args {
        match arg.as_str() {
            "--help" | "-h" => return help::print_result(&crate::flags::help(USAGE, &TABLES)),
            "--version" | "--version=true" | "--version=raw" => {
                return help::print_result(&format!(
                    "Kubernetes {}\n",
                    apiserver::rest::KUBERNETES_VERSION
                ));
            }
            _ => {}
        }
    }
    let setup = match ApiServerSetup::read(&args) {
        Ok(setup) => setup,
        Err(error) => {
            help::print_error(&error.to_string());
            return ExitCode::from(EXIT_INVALID_FLAG);
        }
    };
    let ApiServerSetup { options, store, component } = setup;
    match component.run(serve_until_signal(options, store)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(error = format!("{error:#}"), "the API server stopped");
            help::print_error(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

impl ApiServerSetup {
    /// Parses kube-apiserver's flags.
    pub fn read(args: &[String]) -> Result<Self> {
        let mut given = GivenFlags::read(args, &TABLES)?;
        unenforced::check(&mut given)?;
        let store = StoreSetup::read(&mut given)?;
        // Order: the proxies are set before anything can call a webhook.
        let egress_file = given.existing_file("egress-selector-config-file")?;
        if let Some(path) = egress_file {
            serve::read_egress_proxies(&path, &mut given.warnings)?.install();
        }
        let ip: IpAddr = given.parsed("bind-address")?.unwrap_or_else(|| [0, 0, 0, 0].into());
        let port: u16 = given.parsed("secure-port")?.unwrap_or(6443);
        let cert_dir = PathBuf::from(given.last("cert-dir").unwrap_or("engram-apiserver"));
        let mut options = Options::new(SocketAddr::new(ip, port), cert_dir);
        options.kubeconfig = Some(options.cert_dir.join("admin.kubeconfig"));
        options.serving =
            match (given.non_empty("tls-cert-file"), given.non_empty("tls-private-key-file")) {
                (Some(certificate), Some(key)) => Some((certificate.into(), key.into())),
                (None, None) => None,
                _ => {
                    bail!("--tls-cert-file and --tls-private-key-file must be specified together");
                }
            };
        let version_min = given.last("tls-min-version").unwrap_or_default();
        options.tls = TlsLimits::read(version_min, &given.list("tls-cipher-suites"))?
            .with_curves(&given.list("tls-curve-preferences"))?;
        read_connections_and_apis(&mut given, &mut options)?;
        options.simulated_metrics = given.is_on("simulated-metrics", false);
        access_flags::read(&given, &mut options)?;
        admission_flags::read(&mut given, &mut options)?;
        options.client_ca = given.non_empty("client-ca-file").map(PathBuf::from);
        options.front_proxy = front_proxy_flags::read(&given)?;
        options.kubelets = kubelet_flags::read(&given)?;
        options.token_file = given.non_empty("token-auth-file").map(PathBuf::from);
        token_flags::read(&mut given, &mut options)?;
        options.audit = audit_flags::open(&mut given)?;
        service_flags::read(&mut given, &mut options)?;
        options.allow_privileged = given.is_on("allow-privileged", true);
        options.fairness = given.is_on("enable-priority-and-fairness", true);
        options.reads_max = given.parsed("max-requests-inflight")?.unwrap_or(options.reads_max);
        let writes_max = given.parsed("max-mutating-requests-inflight")?;
        options.writes_max = writes_max.unwrap_or(options.writes_max);
        let interval = access_flags::read_duration(&given, "etcd-compaction-interval")?;
        if let Some(interval) = interval {
            options.compaction_interval = Some(interval).filter(|interval| !interval.is_zero());
        }
        options.names =
            given.non_empty("external-hostname").map(str::to_owned).into_iter().collect();
        let component = Component::read("apiserver", given)?;
        Ok(ApiServerSetup { options, store, component })
    }
}

fn read_connections_and_apis(given: &mut GivenFlags, options: &mut Options) -> Result<()> {
    if let Some(count) = given.parsed::<NonZeroUsize>("max-connections")? {
        options.connections_max = count.get();
    }
    let certificates = given.all("tls-sni-cert-key").to_vec();
    for value in &certificates {
        options.sni_certificates.push(read_sni_certificate(value, &mut given.warnings)?);
    }
    options.advertise_port = given.parsed("advertise-port")?.filter(|port| *port != 0);
    let delay = access_flags::read_duration(given, "shutdown-delay-duration")?;
    options.shutdown_delay = delay.unwrap_or_default();
    options.shutdown_retry_after = given.is_on("shutdown-send-retry-after", false);
    let period = access_flags::read_duration(given, "shutdown-watch-termination-grace-period")?;
    options.shutdown_watch_period = period.unwrap_or_default();
    options.event_ttl = access_flags::read_duration(given, "event-ttl")?;
    let timeout = access_flags::read_duration(given, "request-timeout")?.filter(|it| !it.is_zero());
    options.request_timeout = timeout.unwrap_or(options.request_timeout);
    options.goaway_chance = given.parsed("goaway-chance")?.unwrap_or_default();
    ensure!(
        (0.0..=0.02).contains(&options.goaway_chance),
        "--goaway-chance must be from 0 to 0.02"
    );
    let apis = RuntimeConfig::parse(&given.list("runtime-config"));
    options.apis = Arc::new(apis?);
    for (key, is_on) in options.apis.unknown_keys() {
        let problem = format!("--runtime-config={key} has no effect: there is no such API");
        // An alpha or beta API that Engram lacks is already off. Any other key may be misspelled.
        if is_on || key.contains("alpha") || key.contains("beta") {
            given.warnings.push(problem);
        } else {
            given.reject_unless_waived(key, &problem)?;
        }
    }
    Ok(())
}

/// Reads a value of `--tls-sni-cert-key`, and loads its files.
fn read_sni_certificate(
    value: &str,
    warnings: &mut Vec<String>,
) -> Result<Arc<Reloading<SniCertificate>>> {
    let (files, names) = value.split_once(':').unwrap_or((value, ""));
    let Some((certificate, key)) = files.split_once(',') else {
        bail!(
            "--tls-sni-cert-key={value}: expected comma separated certificate and key file paths"
        );
    };
    let files = PairFiles { certificate: certificate.trim().into(), key: key.trim().into() };
    let names = names.split_terminator(',').map(|name| name.trim().to_owned());
    for address in names.clone().filter(|name| name.parse::<IpAddr>().is_ok()) {
        warnings.push(format!("--tls-sni-cert-key has no effect for the IP address {address}"));
    }
    Ok(SniCertificate::follow(files, names.collect())?)
}

async fn serve_until_signal(mut options: Options, store: StoreSetup) -> Result<()> {
    let began = Instant::now();
    let mut signals = ShutdownSignals::new().context("cannot listen for signals")?;
    let controllers = TestControllers::from_environment(&mut options)?;
    let storage = store.connect(&mut options, None).await?;
    // Client connections must not use up the file descriptors that the connections to the store
    // need.
    options.connections_max = options.connections_max.min(file_limit::connections_max());
    let kubeconfig = options.kubeconfig.clone();
    let server = serve::serve(options, storage).await?;
    let kubeconfig = kubeconfig.filter(|path| path.exists());
    tracing::info!(
        url = server.url(),
        kubeconfig = kubeconfig.map(|path| path.display().to_string()),
        "listening"
    );
    let signal = tokio::select! {
        () = server.ready() => {
            let took_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            tracing::info!(took_ms, "ready to serve");
            let _controllers = match controllers {
                Some(controllers) => Some(controllers.start(&server).await?),
                None => None,
            };
            notify::ready();
            signals.next().await
        }
        signal = signals.next() => signal,
    };
    tracing::info!(signal, "stopping");
    tokio::select! {
        () = server.stop() => {}
        () = signals.second_interrupt() => {}
    }
    tracing::info!("stopped");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<ApiServerSetup> {
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        ApiServerSetup::read(&args)
    }

    #[test]
    fn flags_of_a_typical_test_environment_are_accepted() {
        let line = "--etcd-servers=http://127.0.0.1:1,http://127.0.0.1:2 --secure-port=7443 \
                    --bind-address 127.0.0.1 --cert-dir=/tmp/c --allow-privileged \
                    --authorization-mode=Node,RBAC --token-auth-file=/tmp/t \
                    --enable-admission-plugins=NodeRestriction,Priority,AlwaysAdmit \
                    --service-cluster-ip-range=10.1.0.0/16 --service-account-issuer=x \
                    --profiling --v=2";
        let setup = read(line).expect("valid");
        assert_eq!(setup.store.endpoints.len(), 2);
        assert_eq!(setup.options.address.to_string(), "127.0.0.1:7443");
        assert_eq!(setup.options.service_cidr, "10.1.0.0/16");
        assert_eq!(setup.options.authorization.len(), 2);
        assert!(setup.options.admission.runs("NodeRestriction"));
        assert_eq!(setup.options.tokens.issuers, ["x"]);
        let warnings = &setup.component.warnings[..];
        let [flag, plugin] = warnings else { panic!("{warnings:?}") };
        assert!(plugin.contains("=AlwaysAdmit has no effect"), "{plugin}");
        assert!(flag.contains("--profiling has no effect"), "{flag}");
    }

    #[test]
    fn compaction_interval_flag_is_parsed_as_a_go_duration() {
        let interval = |text: &str| {
            let line = format!("--etcd-servers=a --etcd-compaction-interval={text}");
            read(&line).map(|setup| setup.options.compaction_interval.map(|it| it.as_secs()))
        };
        for (text, seconds) in [("5m0s", Some(300)), ("1.5h", Some(5400)), ("0", None)] {
            assert_eq!(interval(text).expect(text), seconds);
        }
        for text in ["x", "5", "-5m"] {
            assert!(interval(text).is_err(), "{text}");
        }
    }

    #[test]
    fn missing_or_invalid_apiserver_flags_are_rejected() {
        assert!(read("").is_err());
        for flag in ["goaway-chance=NaN", "goaway-chance=0.1", "endpoint-reconciler-type=no"] {
            assert!(read(&format!("--etcd-servers=a --{flag}")).is_err(), "{flag}");
        }
        let line = "--etcd-servers=a --encryption-provider-config=/no/such/file";
        let message = "error opening encryption provider configuration file \"/no/such/file\"";
        assert!(read(line).expect_err("rejected").to_string().contains(message));
        assert!(read("--etcd-servers=a --tls-cert-file=x").is_err());
        assert!(read("--etcd-servers=a --secure-port=x").is_err());
    }
}
