//! Configures the parts of a server through the flags of their own commands.
//!
//! Invariant: a user's flag can replace a default, but not a flag on which the server's identity,
//! its keys or the authentication of its ports depends.

use std::collections::BTreeMap;
use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use apiserver::past::PastSource;
use components::apiserver::ApiServerSetup;
use components::controllers::{CalledAs, ControllersSetup};
use node::ranges::RangeList;
use node::{HostFlags, NodeHost};
use server::config::{self, Resolution};

use super::config_file::ResolvedSettings;
use super::flags::SettingFlags;
use super::folder::{LocalServer, ServerPhase, ServerState};
use super::keys::{discard_privileged_kubelet_client, write_pki};
use super::shared_settings::name_of;

/// The flags that a user cannot pass to a part, in addition to those that the server sets.
const FORBIDDEN: [&str; 16] = [
    "client-cert-allowed-cn",
    "client-cert-allowed-hostname",
    "config-file",
    "discovery-endpoints",
    "discovery-srv",
    "etcd-prefix",
    "force-new-cluster",
    "import-etcd-data",
    "leader-elect",
    "listen-client-http-urls",
    "master",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
    "sim-nodes",
    "spare",
    "wal-dir",
];
/// The flag whose values are added to the default instead of replacing it.
const ADDITIVE: &str = "enable-admission-plugins";

/// The validated configuration of a server's parts.
pub(crate) struct ServerParts {
    pub(crate) settings: ResolvedSettings,
    pub(crate) store: Resolution,
    pub(crate) kubernetes: Option<KubernetesParts>,
}

pub(crate) struct KubernetesParts {
    pub(crate) apiserver: ApiServerSetup,
    pub(crate) controllers: ControllersSetup,
    /// Whether the user has configured the leader election, whose periods then apply as given.
    pub(crate) has_election_flags: bool,
    pub(crate) node: Option<HostFlags>,
}

impl ServerParts {
    /// Reads the settings into `local`, brings the certificates up to date, and configures the
    /// parts. Nothing is started.
    pub(crate) fn read(local: &mut LocalServer) -> Result<Self> {
        let state = &mut local.state;
        let settings = state.given.resolve()?;
        state.given.forget_edited(&settings);
        let flags = settings.parse_for(&state.server, None)?;
        flags.check(&state.server, &state.cluster)?;
        state.server.tls_sans.clone_from(&flags.tls_san);
        let node_name = settings.local.get("node-name").and_then(|all| all.last().cloned());
        state.server.node = flags.node.then(|| node_name.unwrap_or(state.server.name.clone()));
        state.certificate_lifetime_s = flags.certificate_lifetime.map(|it| it.as_secs());
        discard_privileged_kubelet_client(&local.folder.0)?;
        write_pki(&local.folder.0, &local.names())?;
        settings.received.reset_files(&local.folder.pki().policy_files())?;
        Self::configure(local, settings)
    }

    /// Configures the parts with the present certificates. This sets the egress proxies of the
    /// process, so a running server must not call it.
    pub(crate) fn configure(local: &LocalServer, settings: ResolvedSettings) -> Result<Self> {
        let copies = local.folder.pki().policy_files();
        let flags = settings.parse_for(&local.state.server, Some(&copies))?;
        flags.check(&local.state.server, &local.state.cluster)?;
        settings.received.write_files(&copies)?;
        let store = read_store(local, &flags).context("--store-arg")?;
        if local.state.cluster.store_only {
            return Ok(Self { settings, store, kubernetes: None });
        }
        let mut apiserver =
            read_apiserver(local, &flags.apiserver_arg).context("--apiserver-arg")?;
        if let Some(archive) = store.config.backup.archives.iter().find(|archive| archive.is_local)
        {
            let source =
                PastSource::new(archive.url.clone(), Default::default(), local.folder.0.clone());
            apiserver.options.past.get_or_insert(source);
        }
        let mut controllers =
            read_controllers(local, &flags.controllers_arg).context("--controllers-arg")?;
        for name in flags.disable.iter().filter_map(|part| part.controller()) {
            controllers.options.controllers.remove(name);
        }
        let node = flags.node.then_some(flags.host);
        let has_election_flags =
            flags.controllers_arg.iter().any(|flag| name_of(flag).starts_with("leader-elect-"));
        let parts = KubernetesParts { apiserver, controllers, has_election_flags, node };
        Ok(Self { settings, store, kubernetes: Some(parts) })
    }

    /// Does the same as [`Self::read`], and checks that this machine can run the server's node.
    pub(crate) fn check_with_node(local: &mut LocalServer) -> Result<()> {
        let node = Self::read(local)?.kubernetes.and_then(|parts| parts.node);
        node.map_or(Ok(()), |flags| NodeHost::claim(&local.folder.0, flags).map(drop))
    }
}

fn read_store(local: &LocalServer, flags: &SettingFlags) -> Result<Resolution> {
    let given = &flags.store_arg;
    let ServerState { server, cluster, phase, join_peer_urls, .. } = &local.state;
    let (name, client, peer) = (&server.name, server.client_url(), server.peer_url());
    // A member that has not received the log yet asks these peers whether it was removed.
    let others = join_peer_urls.iter().filter(|_| *phase == ServerPhase::Joining).zip(1..);
    let others: String = others.map(|(url, number)| format!(",peer_{number}={url}")).collect();
    let state = if *phase == ServerPhase::Creating { "new" } else { "existing" };
    let mut fixed = local.folder.pki().store_flags();
    fixed.extend([
        format!("--name={name}"),
        format!("--data-dir={}", local.folder.store_dir().display()),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--initial-cluster={name}={peer}{others}"),
        format!("--initial-cluster-state={state}"),
        format!("--initial-cluster-token={}", server.id),
        format!("--backup-url={}", flags.backup_url.as_deref().unwrap_or_default()),
        format!("--backup-public-key={}", flags.backup_public_key.as_deref().unwrap_or_default()),
    ]);
    let archive = format!("--local-backup-dir={}/archive", local.folder);
    // Concurrent and abandoned joins each have a learner.
    let mut defaults = vec!["--max-learners=64"];
    defaults.extend(["--auto-repair=true", "--slow-disk-threshold=250ms", &archive]);
    let gives = |prefix: &str| given.iter().any(|flag| name_of(flag).starts_with(prefix));
    // With Kubernetes, the API servers compact the history.
    if cluster.store_only && !gives("auto-compaction-") {
        defaults.extend(["--auto-compaction-mode=periodic", "--auto-compaction-retention=1h"]);
    }
    let log = format!("--log-outputs={}/server.log", local.folder);
    if std::io::stderr().is_terminal() && !gives("log-outputs") {
        let rotation = r#"--log-rotation-config-json={"maxsize": 100, "maxbackups": 3}"#;
        defaults.extend([log.as_str(), "--enable-log-rotation", rotation]);
    }
    Ok(config::read(&merge(fixed, &defaults, given)?, &BTreeMap::new())?)
}

fn read_apiserver(local: &LocalServer, given: &[String]) -> Result<ApiServerSetup> {
    let ServerState { server, cluster, .. } = &local.state;
    let mut fixed = local.folder.pki().apiserver_flags();
    fixed.extend([
        format!("--etcd-servers={}", server.client_url()),
        format!("--bind-address={}", server.api_listen_address().ip()),
        format!("--secure-port={}", server.api_port),
        format!("--advertise-address={}", server.address),
        format!("--service-cluster-ip-range={}", RangeList(cluster.service_ranges.clone())),
    ]);
    let mut defaults = vec![
        "--enable-admission-plugins=NodeRestriction",
        "--enable-bootstrap-token-auth",
        "--kubelet-preferred-address-types=InternalIP",
    ];
    if !given.iter().any(|flag| name_of(flag) == "authorization-config") {
        defaults.push("--authorization-mode=Node,RBAC");
    }
    let mut setup = ApiServerSetup::read(&merge(fixed, &defaults, given)?)?;
    setup.options.kubeconfig = None;
    setup.options.heartbeat = Some(Duration::from_secs(1));
    Ok(setup)
}

fn read_controllers(local: &LocalServer, given: &[String]) -> Result<ControllersSetup> {
    let ServerState { server, cluster, .. } = &local.state;
    let mut fixed = local.folder.pki().controllers_flags(local.names().lifetime);
    fixed.extend([
        format!("--cluster-cidr={}", RangeList(cluster.pod_ranges.clone())),
        format!("--service-cluster-ip-range={}", RangeList(cluster.service_ranges.clone())),
        format!("--load-balancer-range={}", RangeList(cluster.load_balancer_ranges.clone())),
        // The API server's `/metrics` and `/readyz` include the controllers.
        "--secure-port=0".to_owned(),
    ]);
    // The renew deadline outlasts an election in the store, and another server still takes over
    // within 10 s of a power cut.
    let defaults = [
        "--allocate-node-cidrs",
        "--leader-elect-lease-duration=6s",
        "--leader-elect-renew-deadline=5s",
        "--leader-elect-retry-period=500ms",
    ];
    let mut setup = ControllersSetup::read(&merge(fixed, &defaults, given)?, CalledAs::Engram)?;
    components::controllers::use_real_nodes(&mut setup.options);
    // With a fixed identity, a restarted server does not wait for its own lease to expire.
    setup.options.identity = super::campaign::identify(server);
    for election in &mut setup.options.elections {
        election.identity.clone_from(&setup.options.identity);
        // With a longer suspension, the retained caches would show healthy nodes as silent.
        election.suspension_max = Duration::from_secs(15);
    }
    Ok(setup)
}

/// Returns a part's command line. As in k3s, the user may leave out the leading dashes.
fn merge(mut fixed: Vec<String>, defaults: &[&str], given: &[String]) -> Result<Vec<String>> {
    let names: Vec<String> = given.iter().map(|flag| name_of(flag)).collect();
    for (name, flag) in names.iter().zip(given) {
        let is_empty = flag.trim().split_once('=').is_some_and(|(_, value)| value.is_empty());
        // Only the first word is quoted, because the rest may be a secret.
        let word = name.split(' ').next().unwrap_or_default();
        let is_whole = !name.is_empty() && word == name && !is_empty;
        ensure!(is_whole, "the flag {word:?} must have the form --flag=value");
        let is_fixed = fixed.iter().any(|flag| name_of(flag) == *name);
        ensure!(!is_fixed && !FORBIDDEN.contains(&&**name), "`engram cluster` manages --{name}");
    }
    let is_kept = |name: String| name == ADDITIVE || !names.contains(&name);
    fixed.extend(defaults.iter().filter(|it| is_kept(name_of(it))).map(|it| (*it).to_owned()));
    fixed.extend(given.iter().map(|flag| format!("--{}", flag.trim().trim_start_matches('-'))));
    Ok(fixed)
}
