//! The cluster's side of a join: checks a new server, and adds it as a learner.
//!
//! Invariants: nothing is changed before all checks have passed; the quorum is not affected,
//! because the new server promotes itself once it runs; both calls can be repeated.

use std::collections::BTreeMap;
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

use super::clock::CLOCK_SKEW_MAX_S;
use super::context::{ServerContext, StartStage};
use super::flags::parse_server_name;
use super::keys::Keyring;
use super::maintenance::replace;
use super::management::reject;
use super::records::{StoreClient, find_member, server_key, unpack};
use super::settings::{ClusterSettings, ServerRecord};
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
    pub(crate) inherited: BTreeMap<String, Vec<String>>,
}

/// The identity of the learner that was added.
#[derive(Serialize, Deserialize)]
pub(crate) struct JoinGrant {
    pub(crate) cluster_id: u64,
    pub(crate) member_id: u64,
    pub(crate) keyring: Keyring,
}

/// The findings of the checks.
struct JoinPlan {
    members: Vec<pb::Member>,
    running_voters: Vec<ServerRecord>,
    replaced: Option<ServerRecord>,
    /// The abandoned joins that hold the new server's name or address.
    abandoned: Vec<ServerRecord>,
    /// Whether an earlier attempt of this join has written the server's record.
    is_recorded: bool,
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
    let mut inherited = context.local.state.given.merge().unwrap_or_default();
    inherited.retain(|name, _| name.starts_with("backup-"));
    Ok(JoinOffer {
        cluster: context.local.state.cluster.clone(),
        keyring,
        voters,
        replaced,
        inherited,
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
    if let Some(old) = &plan.replaced {
        replace::remove_replaced(context, old).await?;
    }
    for old in &plan.abandoned {
        if let Some(learner) = find_member(&plan.members, old) {
            store.remove_member(learner.id).await?;
        }
        store.delete(&server_key(&old.name)).await?;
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
    Ok(JoinGrant { cluster_id, member_id, keyring })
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
    check_machine(context, request, received_s).or_else(|error| reject(error.to_string()))?;
    if let Some(raised) = context.member.get().and_then(|it| it.reader().alarms().pop()) {
        return reject(format!(
            "the store rejects writes because of the alarm {}: fix its cause or remove its server, \
             and run `engram ctl alarm disarm`",
            raised.alarm().as_str_name()
        ));
    }
    let (mut servers, members) = (store.servers().await?, store.members().await?);
    check_worker_name(context, new, &servers).await?;
    let replaced = replace::take_replaced(context, request, &mut servers).await?;
    let is_voter = |it: &ServerRecord| find_member(&members, it).is_some_and(|it| !it.is_learner);
    let mut abandoned = Vec::new();
    for old in servers.iter().filter(|old| old.id != new.id) {
        let Some((flag, taken)) = find_conflict(old, new) else { continue };
        if is_voter(old) || is_still_joining(old, new).await {
            return reject(format!(
                "{taken} is taken by the server {:?} at {}: choose another {flag}, or add \
                 --replace {} if that server is gone",
                old.name, old.address, old.name
            ));
        }
        abandoned.push(old.clone());
    }
    let voters = servers.iter().filter(|it| is_voter(it)).cloned().collect();
    let running_voters = probe_from_voters(context, voters, new).await?;
    let is_recorded = servers.iter().any(|old| old.id == new.id);
    Ok(JoinPlan { members, running_voters, replaced, abandoned, is_recorded })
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

fn check_machine(context: &ServerContext, request: &JoinRequest, received_s: i64) -> Result<()> {
    let (own, new) = (&context.local.state.server, &request.server);
    parse_server_name(&new.name)?;
    let skew_s = request.now_s.abs_diff(received_s);
    let direction = if request.now_s > received_s { "ahead of" } else { "behind" };
    ensure!(
        skew_s <= CLOCK_SKEW_MAX_S,
        "this machine's clock is {skew_s}s {direction} that of {:?}: synchronize the clocks",
        own.name
    );
    let release = |version: &str| version.split('.').take(2).map(str::to_owned).collect::<Vec<_>>();
    ensure!(
        release(&request.version) == release(ENGRAM_VERSION),
        "this machine has Engram {}, but {:?} has {ENGRAM_VERSION}: install the same minor release",
        request.version,
        own.name
    );
    ensure!(
        own.address.is_loopback() == new.address.is_loopback(),
        "--address is {}, but {:?} has {}: either all servers have loopback addresses, or none",
        new.address,
        own.name,
        own.address
    );
    let has_service = !context.local.state.cluster.store_only && !own.address.is_loopback();
    ensure!(
        !has_service || new.api_port == own.api_port,
        "--api-port must be {} on all servers, because the kubernetes Service has one port",
        own.api_port
    );
    Ok(())
}

/// Rejects the name of a worker on another machine, which has a serving certificate for that name.
async fn check_worker_name(
    context: &ServerContext,
    new: &ServerRecord,
    servers: &[ServerRecord],
) -> Result<()> {
    if context.local.state.cluster.store_only {
        return Ok(());
    }
    if context.deny_list.denies_node(&new.name) {
        return reject(format!("the worker {:?} is revoked: choose another --name", new.name));
    }
    let api = ClusterApi::open(&context.local.folder.pki().admin_kubeconfig(), None).await?;
    match api.node(&new.name).await?.and_then(|node| node.address) {
        Some(address) if servers.iter().chain([new]).all(|it| it.address != address) => {
            reject(format!(
                "the name {:?} is taken by the worker at {address}: choose another --name",
                new.name
            ))
        }
        _ => Ok(()),
    }
}

/// Describes the name or address that two servers share, and returns the flag that sets it.
fn find_conflict(old: &ServerRecord, new: &ServerRecord) -> Option<(&'static str, String)> {
    if old.name == new.name {
        return Some(("--name", format!("the name {:?}", new.name)));
    }
    let (_, shared) = new.ports().into_iter().find(|a| old.ports().iter().any(|b| a.1 == b.1))?;
    Some(("--address", format!("the address {shared}")))
}

/// Has each voter probe the new server's ports, and returns the voters that responded.
async fn probe_from_voters(
    context: &ServerContext,
    voters: Vec<ServerRecord>,
    new: &ServerRecord,
) -> Result<Vec<ServerRecord>> {
    let calls = voters.iter().map(|it| context.local.call(it.api_address(), probe::CALL, new));
    let replies: Vec<Result<Option<String>>> = join_all(calls).await;
    let (mut running, mut down) = (Vec::new(), Vec::new());
    for (voter, reply) in voters.into_iter().zip(replies) {
        match reply {
            Ok(None) => running.push(voter),
            Ok(Some(port)) => reject(format!(
                "the server {:?} cannot reach this machine at {port}; check --address and the \
                 firewall",
                voter.name
            ))?,
            Err(error) => down.push(format!("{:?} ({error:#})", voter.name)),
        }
    }
    // The running voters must form a quorum of the grown cluster without the new server.
    if !down.is_empty() && running.len() <= down.len() + 1 {
        return reject(format!(
            "another server would endanger the quorum: first start, remove or replace {}",
            down.join(" and ")
        ));
    }
    Ok(running)
}
