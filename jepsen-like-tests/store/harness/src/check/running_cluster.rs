//! Checks a running cluster that others use, without injecting faults.
//!
//! Invariants: requests write only below the prefix, which was empty before. The prefix is removed
//! however the check ends. History is not compacted, and no member's hash is requested.
//!
//! Must not know: how a checker decides.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use checkers::finding::Promise;
use proto::etcdserverpb::{AuthenticateRequest, DeleteRangeRequest, RangeRequest};
use rand::RngExt as _;
use services::etcdserverpb::auth_client::AuthClient;
use services::etcdserverpb::kv_client::KvClient;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use super::arguments::CheckArguments;
use super::judge;
use super::leader_track::LeaderTrack;
use super::lock_clients::LockPlan;
use super::report::{CheckReport, RoundReport};
use super::site::Site;
use super::traffic::{Traffic, TrafficPlan};
use super::watch_stream::{prefix_range, range_bytes};
use crate::access::ClientAccess;
use crate::pause;
use crate::trust::Trust;

/// The number of clients that read and write, and each client's delay between requests. Together
/// they send a few hundred requests per second.
const CLIENTS: (usize, Duration) = (4, Duration::from_millis(10));
/// The clients of a check with outages, whose single history can last many minutes.
const CLIENTS_WITH_OUTAGES: (usize, Duration) = (6, Duration::from_millis(200));
/// The default duration of the check.
const SECONDS: u64 = 10;
/// The maximum duration of one round.
const ROUND_SECONDS_MAX: u64 = 10;
/// How long the removal of the prefix is retried.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout of the setup and cleanup requests.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long after a client has stopped its last request may still take effect.
const LATE_REQUEST: Duration = Duration::from_secs(3);

/// Checks the cluster behind the endpoints.
///
/// *Errors*: an endpoint cannot be used, or the prefix is in use.
pub(super) async fn run(arguments: &CheckArguments, report: &mut CheckReport) -> Result<()> {
    let (sites, prefix) = prepare(arguments).await?;
    let seconds = duration_seconds(arguments);
    report.subject = format!("the running cluster at {}", arguments.endpoints.join(","));
    println!(
        "{}\n  The check writes only under {prefix:?} for {seconds} s, and then deletes those \
         keys. It injects no faults and does not compact. Ctrl-C ends it early.",
        report.subject
    );
    let interrupted = interrupts(&prefix)?;
    run_and_clean_up(&sites, &prefix, arguments, interrupted, report).await
}

fn duration_seconds(arguments: &CheckArguments) -> u64 {
    arguments.seconds.unwrap_or(SECONDS).max(1)
}

/// Connects to the endpoints, and returns them with a prefix that no key uses.
pub(super) async fn prepare(arguments: &CheckArguments) -> Result<(Vec<Site>, String)> {
    let prefix = arguments.prefix.clone().unwrap_or_else(|| {
        let number: u32 = rand::rng().random();
        format!("engram-check/{number:08x}/")
    });
    ensure!(!prefix.is_empty(), "--prefix is empty: all keys would be below it");
    ensure!(prefix.is_ascii(), "--prefix must contain only ASCII characters");
    let sites = connect_endpoints(arguments).await?;
    let present = count(&sites[0], &prefix).await?;
    ensure!(
        present == 0,
        "{present} keys begin with {prefix:?} already: choose an unused --prefix, because its \
         keys are deleted at the end"
    );
    Ok((sites, prefix))
}

/// Runs clients against the cluster for some seconds or until interrupted, then removes the prefix.
pub(super) async fn run_and_clean_up(
    sites: &[Site],
    prefix: &str,
    arguments: &CheckArguments,
    mut interrupted: watch::Receiver<bool>,
    report: &mut CheckReport,
) -> Result<()> {
    let used = run_clients(sites, prefix, arguments, &mut interrupted, report).await;
    if used.is_err() {
        pause::pause(LATE_REQUEST).await;
    }
    let removed = remove(sites, prefix).await;
    used?;
    removed
}

async fn run_clients(
    sites: &[Site],
    prefix: &str,
    arguments: &CheckArguments,
    interrupted: &mut watch::Receiver<bool>,
    report: &mut CheckReport,
) -> Result<()> {
    let clock = Instant::now();
    let leaders = LeaderTrack::start(sites.to_vec(), clock);
    let seconds = duration_seconds(arguments);
    // A round starts and ends with a write through every endpoint.
    let (rounds, clients) = if arguments.outages {
        (1, CLIENTS_WITH_OUTAGES)
    } else {
        (seconds.div_ceil(ROUND_SECONDS_MAX), CLIENTS)
    };
    for number in 0..rounds {
        if *interrupted.borrow() {
            break;
        }
        let traffic = Traffic::start(TrafficPlan {
            sites: sites.to_vec(),
            clock,
            prefix: prefix.to_owned(),
            seed: arguments.seed,
            round: number,
            clients,
            is_exclusive: false,
            compacts: false,
            has_crowd: false,
            locks: LockPlan::ONE,
        })
        .await?;
        let load = Arc::clone(&traffic.load);
        let began_ns = load.now_ns();
        let time = Duration::from_secs(seconds) / u32::try_from(rounds)?;
        // The round ends normally both on timeout and on an interrupt.
        let _ = tokio::time::timeout(time, interrupted.wait_for(|interrupted| *interrupted)).await;
        let evidence = traffic.finish().await?;
        let gap_ns = report.count(&evidence);
        report.plot_errors(&load);
        // The endpoints may belong to etcd, which does not give this guarantee.
        let applies = |promise: &Promise| *promise != Promise::WatchBeginsAfterCreation;
        report.checked.extend(judge::checked_promises(&evidence).filter(applies));
        let mut findings = judge::findings(evidence);
        findings.retain(|finding| applies(&finding.promise));
        let round = RoundReport {
            name: format!("part {}", number + 1),
            action: "clients at work".to_owned(),
            span_ns: (began_ns, load.now_ns()),
            gap_ns,
            findings: findings.len(),
            ..RoundReport::default()
        };
        report.add(round, findings);
        report.leaders = leaders.changes();
    }
    ensure!(report.counts.completed > 0, "no client got a response, so nothing was checked");
    Ok(())
}

/// Returns a flag that becomes true on the first SIGINT or SIGTERM. On the second signal, the
/// program exits immediately.
fn interrupts(prefix: &str) -> Result<watch::Receiver<bool>> {
    let (sender, interrupted) = watch::channel(false);
    let (mut int, mut term) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let prefix = prefix.to_owned();
    tokio::spawn(async move {
        let mut next = async || tokio::select! { _ = int.recv() => (), _ = term.recv() => () };
        next().await;
        eprintln!("ending; then {prefix:?} is removed");
        sender.send_replace(true);
        next().await;
        eprintln!("Error: stopped; this removes what is left: etcdctl del --prefix '{prefix}'");
        std::process::exit(super::COULD_NOT_RUN.into());
    });
    Ok(interrupted)
}

/// Connects to each endpoint, and logs in if a user is given.
async fn connect_endpoints(arguments: &CheckArguments) -> Result<Vec<Site>> {
    let trust = trust(arguments);
    let mut accesses = Vec::new();
    for endpoint in &arguments.endpoints {
        let scheme =
            if trust.cacert.is_some() || trust.identity.is_some() { "https://" } else { "http://" };
        let url = match endpoint.split_once("://") {
            Some(("http" | "https", _)) => endpoint.clone(),
            Some((other, _)) => bail!("{endpoint}: {other} is neither http nor https"),
            None => format!("{scheme}{endpoint}"),
        };
        let access = if url.starts_with("https://") {
            ClientAccess::with_tls(&url, trust.client_config()?)
        } else {
            ClientAccess::plain(&url)
        };
        access.dial().await.map_err(|error| unreachable(endpoint, &error))?;
        accesses.push(if arguments.outages { access.with_keepalive() } else { access });
    }
    if let Some(user) = &arguments.user {
        let (name, password) = match (user.split_once(':'), &arguments.password) {
            (_, Some(password)) => (user.as_str(), password.as_str()),
            (Some((name, password)), None) => (name, password),
            (None, None) => bail!("--user {user} needs a password: --password, or --user name:…"),
        };
        let token = log_in(&accesses[0], name, password).await?;
        accesses = accesses.into_iter().map(|it| it.as_user(&token)).collect::<Result<_>>()?;
    }
    let named = arguments.endpoints.iter().zip(accesses);
    Ok(named.map(|(name, access)| Site { name: name.clone(), access }).collect())
}

/// Builds the error for an unreachable endpoint from the root cause, which is the most informative:
/// `Connection refused` rather than `transport error`.
fn unreachable(endpoint: &str, error: &anyhow::Error) -> anyhow::Error {
    anyhow::anyhow!("{endpoint} cannot be reached: {}", error.root_cause())
}

async fn log_in(access: &ClientAccess, name: &str, password: &str) -> Result<String> {
    let request = AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
    match AuthClient::new(access.dial().await?).authenticate(with_timeout(request)).await {
        Ok(response) => Ok(response.into_inner().token),
        Err(status) => bail!("{} rejected the user {name}: {}", access.url(), status.message()),
    }
}

/// Returns the TLS settings from the command-line flags.
fn trust(arguments: &CheckArguments) -> Trust {
    Trust {
        cacert: arguments.cacert.clone(),
        identity: arguments.cert.clone().zip(arguments.key.clone()),
        skip_verify: arguments.insecure_skip_tls_verify,
    }
}

/// Returns the number of keys with this prefix.
pub(super) async fn count(site: &Site, prefix: &str) -> Result<i64> {
    let (key, range_end) = range_bytes(&prefix_range(prefix));
    let request = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
    match KvClient::new(site.access.dial().await?).range(with_timeout(request)).await {
        Ok(response) => Ok(response.into_inner().count),
        Err(status) => {
            bail!("{} rejected a read below {prefix:?}: {}", site.name, status.message())
        }
    }
}

/// Removes all keys below the prefix.
async fn remove(sites: &[Site], prefix: &str) -> Result<()> {
    let (key, range_end) = range_bytes(&prefix_range(prefix));
    let request = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
    let removed = pause::until("the removal", REMOVAL_TIMEOUT, async || {
        let mut last = String::new();
        for site in sites {
            match delete(site, request.clone()).await {
                Ok(()) => return Ok(()),
                Err(error) => last = error.to_string(),
            }
        }
        Err(last)
    });
    let help = || format!("{prefix:?} was not removed; etcdctl del --prefix '{prefix}' does it");
    removed.await.with_context(help)
}

async fn delete(site: &Site, request: DeleteRangeRequest) -> Result<()> {
    KvClient::new(site.access.dial().await?).delete_range(with_timeout(request)).await?;
    Ok(())
}

fn with_timeout<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(RESPONSE_TIMEOUT);
    request
}
