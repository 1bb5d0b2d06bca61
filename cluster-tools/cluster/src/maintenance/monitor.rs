//! The tasks through which a running server keeps its roster, and takes part in a recovery or a
//! restore.
//!
//! Invariant: a server stops for good only if a server of its own roster has begun a later epoch
//! that lists it. A restore that could not check on a server therefore does not stop it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use system::signals;
use tokio::time::{sleep, timeout};

use super::replace::is_alive;
use super::survey::Contact;
use super::workspace;
use crate::context::{ServerContext, StartStage};
use crate::folder::{LocalServer, NeedsOperator, RestartRequested, ServerPhase, save_phase};
use crate::roster::{Roster, rewrite_deleted};

const LOCAL_INTERVAL: Duration = Duration::from_millis(250);
/// How often a server calls the other servers while it has no leader.
const LEADERLESS_INTERVAL: Duration = Duration::from_secs(1);
const RECORDS_INTERVAL: Duration = Duration::from_secs(1);
const PEERS_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) fn start(context: &Arc<ServerContext>) {
    context.spawn(follow_folder(Arc::clone(context)));
    context.spawn(follow_records(Arc::clone(context)));
    context.spawn(follow_peers(Arc::clone(context)));
}

/// Keeps the copy of the roster current, and stops the server when a command asks for a pause.
async fn follow_folder(context: Arc<ServerContext>) -> Result<()> {
    let folder = &context.local.folder;
    while !workspace::is_pause_requested(folder) {
        // Before the member has had a quorum, its state may be older than the copy.
        if context.has_reached(StartStage::StoreReady) && !save_roster(&context).await {
            sleep(PEERS_INTERVAL).await;
        }
        sleep(LOCAL_INTERVAL).await;
    }
    signals::mark_restarting();
    bail!(RestartRequested(folder.clone(), "for a recovery or a restore"))
}

/// Brings the copy of the roster up to date, and returns whether that succeeded.
pub(crate) async fn save_roster(context: &Arc<ServerContext>) -> bool {
    let context = Arc::clone(context);
    let saving = tokio::task::spawn_blocking(move || {
        let member = context.member.get().context("the member has not started")?;
        let saved = Roster::load(&context.local.folder);
        let roster = Roster::read(member, saved.as_ref())?;
        if saved.as_ref() == Some(&roster) { Ok(()) } else { roster.save(&context.local.folder) }
    });
    let Err(error) = async { saving.await? }.await else { return true };
    tracing::warn!(error = format!("{error:#}"), "cannot save the list of servers");
    false
}

async fn follow_records(context: Arc<ServerContext>) -> Result<()> {
    context.wait_for(StartStage::StoreReady).await;
    let member = context.member.get().context("the member has not started")?;
    loop {
        sleep(RECORDS_INTERVAL).await;
        if let Err(error) = rewrite_deleted(member, &context.local.folder).await {
            tracing::warn!(%error, "cannot repair the records of the servers");
            sleep(PEERS_INTERVAL).await;
        }
    }
}

async fn follow_peers(context: Arc<ServerContext>) -> Result<()> {
    loop {
        let (began, member) = (Instant::now(), context.member.get());
        let saved = Roster::load(&context.local.folder);
        let current = member.and_then(|member| Roster::read(member, saved.as_ref()).ok());
        let current = current.filter(|roster| roster.servers.len() >= roster.voters.max(1));
        if let Some(roster) = current.or(saved) {
            check_peers(&context.local, &roster).await?;
        }
        let has_leader = || member.is_some_and(|member| member.leadership().leader.is_some());
        sleep(LEADERLESS_INTERVAL).await;
        while has_leader() && began.elapsed() < PEERS_INTERVAL {
            sleep(LEADERLESS_INTERVAL).await;
        }
    }
}

async fn check_peers(local: &LocalServer, roster: &Roster) -> Result<()> {
    let others = roster.with_former().into_iter().filter(|it| it.id != local.state.server.id);
    let calls = others.map(|server| async move {
        // A server gets a new ID with each epoch, so a probe usually saves the TLS handshake.
        if roster.contains(&server)
            && timeout(LEADERLESS_INTERVAL, is_alive(&server)).await == Ok(true)
        {
            return None;
        }
        Some(Contact::make(local, server).await)
    });
    let mut calls: FuturesUnordered<_> = calls.collect();
    while let Some(contact) = calls.next().await {
        let Some(contact) = contact else { continue };
        let is_later =
            contact.reply.as_ref().is_ok_and(|it| it.roster.retires(&local.state.server, roster));
        if is_later && roster.contains(&contact.server) {
            save_phase(&local.folder, ServerPhase::Removed)?;
            bail!(NeedsOperator(format!(
                "the cluster was recovered or restored without this server; to rejoin, run `engram \
                 cluster join {} --token TOKEN`",
                contact.server.api_url()
            )));
        }
        if let Some(text) = contact.describe_stray(roster) {
            tracing::error!("{text}");
        }
    }
    Ok(())
}
