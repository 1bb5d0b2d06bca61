//! `engram cluster join`: the new server's side of a join.
//!
//! Order: the cluster's checks → this machine's checks → a learner is added → its identity is
//! saved. Until that last step, a repeated join starts afresh and replaces the abandoned learner.
//! After it, a repeated join only runs the server, and needs neither the token nor a quorum.
//!
//! Invariant: the server never runs in the process image that was given the token.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::{ArgMatches, Args};
use futures::future::try_join_all;
use hyper::Uri;
use raft::log::{LogFiles as _, RealLogFiles};
use raft::{ClusterId, DataMark, Identity};
use serde::de::DeserializeOwned;
use server::version::ENGRAM_VERSION;
use store::MemberId;
use system::confirm::ConfirmFlags;
use system::exec::JOIN_TOKEN_VARIABLE;
use system::help;

use super::admission::{ADD_CALL, CHECK_CALL, JoinGrant, JoinOffer, JoinRequest};
use super::config_file::GivenSettings;
use super::flags::{SetupFlags, parse_server_name};
use super::folder::{LocalServer, ServerFolder, ServerPhase, ServerState};
use super::maintenance::replace::{self, Membership};
use super::maintenance::workspace;
use super::management::{CallError, client};
use super::parts::ServerParts;
use super::probe::ServerPorts;
use super::settings::ServerRecord;
use super::setup::{ServerLaunch, find_running, report_unchanged};
use super::token::ServerToken;

const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How long a join waits for a server that is not listening yet.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a join waits for a server that responds, but cannot add a member yet.
const BUSY_TIMEOUT: Duration = Duration::from_secs(90);

#[derive(Args)]
pub(crate) struct JoinCommand {
    /// The API port of any server of the cluster, such as https://192.0.2.1:6443
    #[arg(value_name = "URL", value_parser = parse_server_url)]
    server: String,
    /// The token that `engram cluster token server` printed; needed only the first time
    #[arg(long, env = JOIN_TOKEN_VARIABLE, hide_env_values = true)]
    token: Option<String>,
    /// Take the place of this dead server, whose name and address this machine may have
    #[arg(long, value_name = "NAME", value_parser = parse_server_name)]
    replace: Option<String>,
    /// Keep trying for this long, for a cluster whose machines are still booting
    #[arg(long, value_name = "DURATION", value_parser = go_text::duration::parse_unsigned)]
    wait: Option<Duration>,
    #[command(flatten)]
    confirm: ConfirmFlags,
    #[command(flatten)]
    setup: SetupFlags,
}

impl JoinCommand {
    pub(crate) async fn run(self, folder: ServerFolder, matches: &ArgMatches) -> Result<()> {
        let given = GivenSettings::new(&self.setup, matches)?;
        let token = self.token.as_deref().map(str::parse::<ServerToken>).transpose()?;
        if let Some(local) = find_running(&folder, &given)? {
            let is_member = match &token {
                Some(token) => {
                    replace::find_membership(&local, &self.server, token).await
                        == Membership::Member
                }
                None => true,
            };
            ensure!(
                is_member && !local.state.join_peer_urls.is_empty(),
                "the server in {folder} is already running, and has not joined that cluster"
            );
            return report_unchanged(&local).await;
        }
        let mut launch = ServerLaunch::new(&folder, self.setup.foreground)?;
        launch.may_have_token = true;
        let existing = launch.find_existing(&given)?;
        let membership = match (&existing, &token) {
            (Some(local), Some(token)) => {
                replace::find_membership(local, &self.server, token).await
            }
            _ => Membership::Member,
        };
        if let (Some(local), Membership::Member) = (existing.clone(), membership) {
            ensure!(
                !local.state.join_peer_urls.is_empty(),
                "{folder} holds the first server of a cluster: start it with `engram cluster run`, \
                 or join with another --data-dir"
            );
            return launch.start_existing(local, self.confirm).await;
        }
        let token = token.context("--token is required: see `engram cluster token server`")?;
        let (server, given) = match existing {
            Some(old) => (given.read()?.new_server_after(&old.state.server)?, old.state.given),
            None => (given.read()?.new_server()?, given),
        };
        let joiner = Joiner {
            address: self.server,
            token,
            server,
            replace: self.replace,
            wait: self.wait.unwrap_or_default(),
            has_foreign_data: membership == Membership::Foreign,
        };
        let ports = ServerPorts::open(&joiner.server)?;
        let joined = tokio::select! {
            joined = joiner.join(&launch, &folder, given, self.confirm) => joined,
            () = ports.reply(&joiner.server.id) => unreachable!("it replies until it is dropped"),
        };
        let local = joined.with_context(|| format!("cannot join https://{}", joiner.address))?;
        let Some(local) = local else { return Ok(()) };
        launch.ports = Some(ports);
        launch.start(local).await
    }
}

struct Joiner {
    /// The host and port of the server through which this server joins.
    address: String,
    token: ServerToken,
    server: ServerRecord,
    replace: Option<String>,
    wait: Duration,
    has_foreign_data: bool,
}

impl Joiner {
    /// Returns the new server, or `None` after a dry run.
    async fn join(
        &self,
        launch: &ServerLaunch,
        folder: &ServerFolder,
        given: GivenSettings,
        confirm: ConfirmFlags,
    ) -> Result<Option<LocalServer>> {
        let began = Instant::now();
        let offer = loop {
            let offer: JoinOffer = self.call(CHECK_CALL).await?;
            match try_join_all(offer.voters.iter().map(check_reachable)).await {
                Ok(_) => break offer,
                Err(error) if began.elapsed() >= self.wait => return Err(error),
                Err(error) => help::print_error(&format!("waiting: {error:#}")),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        };
        let mut plan = Vec::from_iter(self.has_foreign_data.then(|| {
            format!("Set aside the server in {folder}, which belongs to another cluster or CA.")
        }));
        plan.extend(replace::describe_join(offer.replaced.as_ref(), &self.server));
        let shows_plan = offer.replaced.is_some() || self.has_foreign_data || confirm.dry_run;
        if shows_plan && !confirm.confirm(&plan)? {
            return Ok(None);
        }
        workspace::set_aside(folder)?;
        launch.discard_on_error(self.enter(launch, offer, given).await).map(Some)
    }

    async fn enter(
        &self,
        launch: &ServerLaunch,
        offer: JoinOffer,
        given: GivenSettings,
    ) -> Result<LocalServer> {
        let mut state =
            ServerState::new(ServerPhase::Joining, self.server.clone(), offer.cluster, given);
        state.given.receive(&offer.settings)?;
        state.join_peer_urls = offer.voters.iter().map(ServerRecord::peer_url).collect();
        let mut local = launch.create(state, &offer.keyring)?;
        let grant: JoinGrant = self.call(ADD_CALL).await?;
        grant.keyring.save(&local.folder.0)?;
        if let Some(settings) = grant.settings.as_ref().filter(|it| **it != offer.settings) {
            local.state.given.receive(settings)?;
            ServerParts::check_with_node(&mut local).with_context(|| {
                format!(
                    "the cluster's settings have just changed, so the join is unfinished (repeat \
                     it with other flags, or run `engram cluster remove {}` on a server)",
                    self.server.name
                )
            })?;
            local.save()?;
        }
        save_identity(&local.folder, &grant).context("cannot create the store's folder")?;
        Ok(local)
    }

    /// Makes a call, and repeats it for a while after errors that may pass.
    async fn call<T: DeserializeOwned>(&self, call: &str) -> Result<T> {
        let (began, mut reported) = (Instant::now(), String::new());
        loop {
            let request = serde_json::to_value(JoinRequest {
                secret: self.token.secret.clone(),
                server: self.server.clone(),
                replace: self.replace.clone(),
                waits: !self.wait.is_zero(),
                version: ENGRAM_VERSION.to_owned(),
                now_s: jiff::Timestamp::now().as_second(),
            })?;
            let error = match client::call_pinned(
                &self.address,
                &self.token.ca_digest,
                call,
                request,
            )
            .await
            {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let timeout = match error.downcast_ref::<CallError>() {
                Some(CallError { is_final: true, .. }) => return Err(error),
                Some(_) => BUSY_TIMEOUT,
                None => UNREACHABLE_TIMEOUT,
            };
            if began.elapsed() > timeout.max(self.wait) {
                return Err(error);
            }
            if reported != error.to_string() {
                reported = error.to_string();
                help::print_error(&format!("waiting: {error:#}"));
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

async fn check_reachable(voter: &ServerRecord) -> Result<()> {
    // The client port is left out, because a server opens it only after it has become a voter.
    let [api, peer, _] = voter.ports();
    for (flag, address) in [api, peer] {
        client::connect(address).await.with_context(|| {
            format!("this machine cannot reach the server {:?} at {address} ({flag})", voter.name)
        })?;
    }
    Ok(())
}

/// Gives the member its IDs. Otherwise it would look itself up in a list of all members, which a
/// concurrent join makes out of date.
fn save_identity(folder: &ServerFolder, grant: &JoinGrant) -> std::io::Result<()> {
    let identity = Identity {
        cluster_id: ClusterId(grant.cluster_id),
        member_id: MemberId(grant.member_id),
        data_mark: DataMark(rand::random()),
    };
    durable::make_folder(&folder.raft_dir())?;
    for parent in [&folder.0, &folder.store_dir()] {
        std::fs::File::open(parent)?.sync_all()?;
    }
    RealLogFiles::open(&folder.raft_dir())?.write_file("identity", &identity.encode())
}

/// Returns the `host:port` of a URL.
fn parse_server_url(text: &str) -> Result<String> {
    let url =
        server::config::guard_credentials("url", text.trim())?.to_lowercase().parse::<Uri>().ok();
    let url = url.filter(|url| url.scheme_str() == Some("https") && url.path() == "/");
    let address = url.and_then(|url| Some(format!("{}:{}", url.host()?, url.port_u16()?)));
    address.context("a URL with a port, such as https://192.0.2.1:6443")
}
