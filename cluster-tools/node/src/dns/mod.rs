//! The node's resolver, which follows the ConfigMap `coredns` and serves the Service `kube-dns`.
//!
//! Invariant: a CoreDNS that serves is stopped only after its successor listens, or together with
//! the pods.

mod corefile;
pub(super) mod process;

use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, TcpListener};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use controllers::joining::ClusterApi;
use controllers::network::ip_range::IpRange;
use credentials::digest::sha256_hex;
use serde_json::{Value, json};
use tokio::process::Child;
use tokio::time::{sleep, timeout};

use self::corefile::CorefileSite;
pub(super) use self::corefile::DEFAULT_COREFILE;
use super::agent::node_api;
use super::files::{KUBECONFIG, OWNER_FILE};
use super::host::{NodeHost, write_private};
use super::interfaces::DNS_ADDRESS;
use super::programs::{self, run_line};
use super::versions::Version;

pub(super) const SERVICES: &str = "/api/v1/namespaces/kube-system/services";
pub(super) const CONFIG_MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
/// kube-proxy ignores a Service with this label, so each node can have the Service's address.
pub(super) const PROXY_LABEL: &str = "service.kubernetes.io/service-proxy-name";
pub(super) const MANAGER_LABEL: &str = "app.kubernetes.io/managed-by";
const WORKING_FILE: &str = "/run/engram/dns.json";
const ADDRESS_MARK: &str = "dev lo label lo:engram";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const FETCH_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The cluster's part of the resolver's configuration.
#[derive(Clone, PartialEq, serde::Serialize, serde::Deserialize)]
struct DnsSettings {
    service_address: Option<IpAddr>,
    /// The data of the ConfigMap.
    files: BTreeMap<String, String>,
}

pub(super) struct Resolver<'a> {
    host: &'a NodeHost,
    api: ClusterApi,
    /// The settings that have worked last, or else the defaults.
    working: DnsSettings,
    /// The settings before those, in case that CoreDNS fails after its start.
    previous: DnsSettings,
    /// The settings that have failed last, and the time of the next attempt, if there is one.
    rejected: Option<(DnsSettings, Option<Instant>)>,
    /// The serving process, unless an earlier run of the node has started it.
    child: Option<Child>,
}

impl<'a> Resolver<'a> {
    pub(super) fn new(host: &'a NodeHost, api: ClusterApi) -> Self {
        let saved = serde_json::from_slice(&fs::read(WORKING_FILE).unwrap_or_default());
        let working: DnsSettings = saved.unwrap_or_default();
        Self { host, api, previous: working.clone(), working, rejected: None, child: None }
    }

    /// Keeps CoreDNS running and current. CoreDNS continues when the future is dropped.
    pub(super) async fn run(mut self) -> ! {
        let log = self.host.path("logs/coredns.log");
        let mut wanted = None;
        let mut fetch_at = Instant::now();
        loop {
            if Instant::now() >= fetch_at {
                match async { timeout(FETCH_INTERVAL, DnsSettings::fetch(&self.api)).await? }.await
                {
                    Ok(settings) => wanted = Some(settings),
                    Err(error) => tracing::info!(%error, "cannot read the settings of DNS"),
                }
                fetch_at = Instant::now() + FETCH_INTERVAL;
            }
            let exit = self.child.as_mut().and_then(|it| it.try_wait().ok().flatten());
            if let Some(status) = exit {
                self.child = None;
                let text =
                    format!("coredns exited ({status}); its log is {log}; it will be restarted");
                self.warn("ProgramEnded", text);
                // The plugin `loop` exits only after CoreDNS has begun to listen.
                if status.code() == Some(1) && self.previous != self.working {
                    let failed = std::mem::replace(&mut self.working, self.previous.clone());
                    self.rejected = Some((failed, None));
                    self.warn("CorefileRejected", format!("coredns has failed; its log is {log}"));
                }
            }
            self.follow(wanted.clone(), &log).await;
            process::rotate_log(&log);
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn follow(&mut self, wanted: Option<DnsSettings>, log: &str) {
        let rejected =
            self.rejected.as_ref().filter(|it| it.1.is_none_or(|at| Instant::now() < at));
        let is_new =
            |it: &DnsSettings| *it != self.working && rejected.is_none_or(|old| old.0 != *it);
        if let Some(wanted) = wanted.filter(is_new) {
            self.working.service_address = wanted.service_address;
            match self.switch_to(&wanted, log).await {
                Ok(()) => {
                    self.previous = std::mem::replace(&mut self.working, wanted);
                    self.rejected = None;
                }
                Err(error) => {
                    if self.rejected.as_ref().is_none_or(|it| it.0 != wanted) {
                        self.warn("CorefileRejected", format!("{error:#}; its log is {log}"));
                    }
                    self.rejected = Some((wanted, Some(Instant::now() + RETRY_INTERVAL)));
                }
            }
        }
        let saved = write_private(WORKING_FILE, &json!(self.working).to_string());
        if let Err(error) = self.switch_to(&self.working.clone(), log).await.and(saved) {
            tracing::error!(error = format!("{error:#}"), "cannot start CoreDNS");
        }
    }

    /// Makes a CoreDNS with these settings the only one, unless it does not start.
    async fn switch_to(&mut self, settings: &DnsSettings, log: &str) -> Result<()> {
        let kubeconfig = self.host.path(KUBECONFIG);
        let upstream = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
        let extra = settings.service_address.map(|it| it.to_string());
        let mut site = CorefileSite {
            addresses: format!("{DNS_ADDRESS} {}", extra.as_deref().unwrap_or_default()),
            api_options: format!("kubeconfig \"{kubeconfig}\" node"),
            has_upstream: upstream.lines().any(|line| line.starts_with("nameserver")),
        };
        let corefile = settings.files.get("Corefile").context("the ConfigMap has no Corefile")?;
        let program = programs::find("coredns").context("coredns is missing")?.metadata()?;
        let inputs = json!([
            site.adapt(corefile)?,
            settings.files,
            upstream,
            fs::read_to_string(&kubeconfig)?,
            program.len(),
            program.modified()?,
        ]);
        let folder =
            format!("{}/{:.16}", process::FOLDER, sha256_hex(inputs.to_string().as_bytes()));
        if process::is_serving(Path::new(&folder)) {
            process::stop(|it| it != Path::new(&folder)).await;
            return Ok(());
        }
        process::stop(|it| !process::is_serving(it)).await;
        // Otherwise, the successor would listen after 5 s even if it knows no Services yet.
        if process::is_any_serving() && Version::query("coredns").await >= Some(Version(1, 13)) {
            site.api_options += "\nstartup_timeout 24h";
        }
        for (name, text) in &settings.files {
            ensure!(
                !name.contains('/') && name != "pid",
                "the ConfigMap must not have the key {name}"
            );
            write_private(&format!("{folder}/{name}"), text)?;
        }
        let corefile = site.adapt(&corefile.replace("/etc/coredns/", &format!("{folder}/")))?;
        write_private(&format!("{folder}/Corefile"), &corefile)?;
        run_line(&format!("ip address replace {DNS_ADDRESS}/32 dev lo scope host")).await?;
        set_service_address(extra.as_deref()).await?;
        self.child = Some(process::start(&folder, log).await?);
        process::stop(|it| it != Path::new(&folder)).await;
        Ok(())
    }

    fn warn(&self, reason: &'static str, message: String) {
        tracing::warn!(reason, detail = message, "the node has a fault");
        let api = self.api.clone();
        let node = self.host.name.clone();
        tokio::spawn(async move { api.warn(&node, reason, &message).await });
    }
}

impl Default for DnsSettings {
    fn default() -> Self {
        let files = [("Corefile".to_owned(), DEFAULT_COREFILE.to_owned())].into();
        Self { service_address: None, files }
    }
}

impl DnsSettings {
    async fn fetch(api: &ClusterApi) -> Result<Self> {
        let mut settings = Self::default();
        let service = api.find(&format!("{SERVICES}/kube-dns")).await?;
        let service = service.filter(is_built_in).unwrap_or_default();
        let address = service["spec"]["clusterIP"].as_str().and_then(|it| it.parse().ok());
        settings.service_address = address.filter(IpAddr::is_ipv4);
        if let Some(map) = api.find(&format!("{CONFIG_MAPS}/coredns")).await?
            && (!service.is_null() || map["metadata"]["labels"][MANAGER_LABEL] == "engram")
        {
            settings.files = serde_json::from_value(map["data"].clone()).unwrap_or_default();
        }
        Ok(settings)
    }
}

pub(super) fn is_built_in(service: &Value) -> bool {
    service["metadata"]["labels"][PROXY_LABEL] == "engram" && service["spec"]["selector"].is_null()
}

/// Returns the address that `kube-dns` has in most clusters: the tenth of the range for Services.
pub(super) fn usual_address(ranges: &[IpRange]) -> Option<IpAddr> {
    ranges.iter().find(|it| !it.is_v6())?.hosts().nth(9)
}

async fn set_service_address(address: Option<&str>) -> Result<()> {
    let present = run_line(&format!("ip -4 -oneline address show {ADDRESS_MARK}")).await?;
    if address.is_some_and(|it| present.contains(&format!(" {it}/32 "))) {
        return Ok(());
    }
    run_line(&format!("ip -4 address flush {ADDRESS_MARK}")).await?;
    let Some(address) = address else { return Ok(()) };
    run_line(&format!("ip address replace {address}/32 scope host {ADDRESS_MARK}")).await.map(drop)
}

/// Serves the pods of the previous run while the node waits for its cluster.
pub(super) async fn serve_adopted_pods(host: &NodeHost) -> ! {
    // A node usually reaches its cluster by then, and starts a resolver that knows its Services.
    sleep(CHECK_INTERVAL).await;
    let had_resolver =
        Path::new(OWNER_FILE).exists() && TcpListener::bind((DNS_ADDRESS, 0)).is_ok();
    match node_api(host).await {
        Ok(api) if had_resolver => Resolver::new(host, api).run().await,
        _ => std::future::pending().await,
    }
}

/// Stops the resolver, and removes its addresses.
pub(super) async fn remove() -> Result<()> {
    process::stop(|_| true).await;
    set_service_address(None).await?;
    run_line(&format!("ip address flush dev lo to {DNS_ADDRESS}/32")).await.map(drop)
}
