//! The cluster's side of a join: checks a new server, and adds it as a learner.
//!
//! Invariants: nothing is changed before all checks have passed; the quorum is not affected,
//! because the new server promotes itself once it runs; both calls can be repeated.

mod plan;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use apiserver::rest::DenyList as _;
use controllers::joining::ClusterApi;
use futures::future::join_all;
use jiff::Timestamp;
use proto::etcdserverpb as pb;
use serde::{Deserialize, Serialize};
use server::version::ENGRAM_VERSION;

use self::plan::{JoinPlan, JoinRejection, JoinSite, JoinView, VoterProbe, find_conflict};
use super::context::{ServerContext, StartStage};
use super::keys::Keyring;
use super::maintenance::{replace, was_removed};
use super::management::reject;
use super::records::{StoreClient, find_member, server_key, unpack};
use super::rollout::record;
use super::settings::{ClusterSettings, ServerRecord};
use super::shared_settings::SharedSettings;
use super::{probe, token};

pub(crate) const CHECK_CALL: &str = "v1/check-join";
pub(crate) const ADD_CALL: &str = "v1/join";
/// How long the ports of a joining server may be closed while it restarts without its token.
const RESTART_GRACE: Duration = Duration::from_secs(3);
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    /// The secret of the token.
    pub(crate) secret: String,
    pub(crate) server: ServerRecord,
    /// The name of the dead server that this server replaces.
    pub(crate) replace: Option<String>,
    pub(crate) version: String,
    /// The joining server's clock. *Units*: Unix time in seconds.
    pub(crate) now_s: i64,
    /// Whether the joining server waits for servers that are down.
    #[serde(default)]
    pub(crate) waits: bool,
}

/// The data that a server needs to make its own checks before it joins.
#[derive(Serialize, Deserialize)]
pub(crate) struct JoinOffer {
    pub(crate) cluster: ClusterSettings,
    pub(crate) keyring: Keyring,
    /// The voters that are running.
    pub(crate) voters: Vec<ServerRecord>,
    /// The server that the join will remove.
    pub(crate) replaced: Option<ServerRecord>,
    /// The settings that the new server takes unless it is given others.
    #[serde(default)]
    pub(crate) settings: SharedSettings,
}

/// The identity of the learner that was added.
#[derive(Serialize, Deserialize)]
pub(crate) struct JoinGrant {
    pub(crate) cluster_id: u64,
    pub(crate) member_id: u64,
    pub(crate) keyring: Keyring,
    /// They replace those of the offer. A server of 0.3.0 sends none.
    pub(crate) settings: Option<SharedSettings>,
}

/// Runs the checks, and changes nothing.
pub(crate) async fn offer(
    context: &ServerContext,
    request: &JoinRequest,
    remote: IpAddr,
) -> Result<JoinOffer> {
    let JoinPlan { running_voters: voters, replaced, .. } =
        check(context, request, CHECK_CALL, remote).await?;
    let keyring = Keyring::load(&context.local.folder.0)?;
    let settings = record::select_for_joiner(context).await?;
    Ok(JoinOffer {
        cluster: context.local.state.cluster.clone(),
        keyring,
        voters,
        replaced,
        settings,
    })
}

/// Runs the checks again, and adds the server.
pub(crate) async fn add(
    context: &ServerContext,
    request: &JoinRequest,
    remote: IpAddr,
) -> Result<JoinGrant> {
    let plan = check(context, request, ADD_CALL, remote).await?;
    let (store, server) = (context.store()?, &request.server);
    // Order: the learners go first, because a learner that returns soon gets a vote.
    for (old, learner) in &plan.abandoned {
        if let Some(id) = learner {
            store.remove_member(*id).await?;
        }
        store.delete_server(old).await?;
    }
    if let Some(old) = &plan.replaced {
        replace::remove_replaced(context, old).await?;
    }
    let member_id = add_learner(&store, server, plan.is_recorded).await?;
    if !plan.is_recorded {
        let written = store.put_if(&server_key(&server.name), server, 0).await;
        if !matches!(written, Ok(true)) {
            store.remove_member(member_id).await?;
        }
        ensure!(written?, "another machine is joining with the name {:?}", server.name);
    }
    tracing::info!(name = server.name, address = %server.address, "a server is joining");
    // Order: the keyring is read after the record is written, so a rotation misses no server.
    let keyring = Keyring::load(&context.local.folder.0)?;
    let cluster_id = context.member.get().context("the member has not started")?.ids().cluster_id;
    // Order: a change of settings that ends after this read sees the new member.
    let settings = Some(record::select_for_joiner(context).await?);
    Ok(JoinGrant { cluster_id, member_id, keyring, settings })
}

async fn add_learner(store: &StoreClient, server: &ServerRecord, is_recorded: bool) -> Result<u64> {
    match find_member(&store.members().await?, server) {
        Some(member) if !member.is_learner => {
            return reject(format!(
                "a voting member of the store has the URL {}",
                server.peer_url()
            ));
        }
        Some(member) if is_recorded => return Ok(member.id),
        Some(leftover) => store.remove_member(leftover.id).await?,
        None => {}
    }
    let request = pb::MemberAddRequest { peer_urls: vec![server.peer_url()], is_learner: true };
    let added = unpack(store.cluster().member_add(request).await);
    let added =
        added.context("a server is added only when the others have been connected for 5s")?;
    Ok(added.member.context("the store returned no member")?.id)
}

async fn check(
    context: &ServerContext,
    request: &JoinRequest,
    call: &str,
    remote: IpAddr,
) -> Result<JoinPlan> {
    let received_s = Timestamp::now().as_second();
    ensure!(
        context.has_reached(StartStage::StoreReady),
        "the server is starting, or has no quorum"
    );
    let (store, new) = (context.store()?, &request.server);
    let token_id = token::derive_id(&request.secret);
    if let Err(error) = token::verify(&store, &request.secret).await {
        // Anyone can cause a rejection, so at most one is logged in a second.
        static REJECTED_AT_S: AtomicI64 = AtomicI64::new(0);
        if REJECTED_AT_S.swap(received_s, Ordering::Relaxed) != received_s {
            tracing::warn!(token_id, %remote, call, %error, "a server's join token was rejected");
        }
        return Err(error);
    }
    let name = format!("{:.63}", new.name);
    tracing::info!(token_id, %remote, call, name, "a server's join token was used");
    let alarm = context.member.get().and_then(|it| it.reader().alarms().pop());
    let site = JoinSite {
        own: &context.local.state.server,
        store_only: context.local.state.cluster.store_only,
        version: ENGRAM_VERSION,
        now_s: received_s,
        alarm: alarm.map(|it| it.alarm().as_str_name()),
        is_name_revoked: context.deny_list.denies_node(&new.name),
    };
    // Order: only a valid request causes probes.
    site.check(request).or_else(|rejection| reject(rejection.to_string()))?;
    observe(context, request).await?.decide(request).or_else(|rejection| match rejection {
        JoinRejection::Changed => Err(rejection.into()),
        JoinRejection::Quorum(_) if request.waits => Err(rejection.into()),
        _ => reject(rejection.to_string()),
    })
}

async fn observe(context: &ServerContext, request: &JoinRequest) -> Result<JoinView> {
    let store = context.store()?;
    let new = &request.server;
    let mut view = JoinView::default();
    read_membership(&store, &mut view).await?;
    if !context.local.state.cluster.store_only {
        let api = ClusterApi::open(&context.local.folder.pki().admin_kubeconfig(), None).await?;
        view.node_address =
            api.node(&new.name).await?.and_then(|node| node.address).map(Into::into);
    }
    let (replaced, others) = view.split_replaced(request);
    if let Some(old) = replaced
        && !is_reached_by_any(context, &others, &old).await
    {
        view.gone.insert(old.id);
    }
    let (voters, joiners): (Vec<_>, Vec<_>) = others.into_iter().partition(|it| view.is_voter(it));
    for old in joiners {
        if find_conflict(&old, new).is_some() && !is_still_joining(&old, new).await {
            view.gone.insert(old.id);
        }
    }
    let calls = voters.iter().map(|it| context.local.call(it.api_address(), probe::CALL, new));
    let replies: Vec<Result<Option<String>>> = join_all(calls).await;
    for (voter, reply) in voters.into_iter().zip(replies) {
        let probe = match reply {
            Ok(None) => VoterProbe::Reaches,
            Ok(Some(port)) => VoterProbe::ClosedPort(port),
            Err(error) => VoterProbe::Down(format!("{error:#}")),
        };
        view.probes.insert(voter.id, probe);
    }
    // The probes can take seconds, in which a learner may get its vote or lose its name.
    read_membership(&store, &mut view).await?;
    if let Some(name) = &request.replace {
        view.is_replaced_removed = was_removed(&store, name).await?;
    }
    Ok(view)
}

async fn read_membership(store: &StoreClient, view: &mut JoinView) -> Result<()> {
    // Order: the members are read first. While a record is a server's, so is the member.
    view.members = store.members().await?;
    view.servers = store.servers().await?;
    Ok(())
}

async fn is_reached_by_any(
    context: &ServerContext,
    servers: &[ServerRecord],
    old: &ServerRecord,
) -> bool {
    let local = &context.local;
    let calls =
        servers.iter().map(|it| local.call::<bool>(it.api_address(), replace::ALIVE_CALL, old));
    old.id == local.state.server.id || join_all(calls).await.into_iter().flatten().any(|it| it)
}

/// Returns whether the join of `old`, which has no vote yet, is still in progress.
async fn is_still_joining(old: &ServerRecord, new: &ServerRecord) -> bool {
    let began = Instant::now();
    while !replace::is_alive(old).await {
        // The old server cannot come back on a port that the new server holds.
        if old.api_address() == new.api_address() || began.elapsed() > RESTART_GRACE {
            return false;
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
    true
}
