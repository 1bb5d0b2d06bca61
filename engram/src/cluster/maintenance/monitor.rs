//! The tasks through which a running server takes part in a recovery or a restore.
//!
//! Invariant: a server stops for good only if a server of its own roster has begun a later epoch. A
//! restore on an unrelated machine, such as a trial of a backup, therefore stops no server.

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};

use super::replace::is_alive;
use super::roster::Roster;
use super::survey::Contact;
use super::workspace;
use crate::cluster::context::{ServerContext, StartStage};
use crate::cluster::folder::{LocalServer, ServerPhase};
use crate::cluster::process::{NeedsOperator, save_phase};
use crate::system::signals;

const LOCAL_INTERVAL: Duration = Duration::from_millis(250);
/// How often a server calls the other servers while it has no leader.
const LEADERLESS_INTERVAL: Duration = Duration::from_secs(1);
const PEERS_INTERVAL: Duration = Duration::from_secs(5);

/// The error with which a server stops, so that a command can exchange the data in this folder.
#[derive(Debug)]
pub(crate) struct PauseRequested(PathBuf);

impl std::fmt::Display for PauseRequested {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the server restarts for `engram cluster recover` or `restore`")
    }
}

impl PauseRequested {
    /// Replaces this process with a new run of the server, which first waits for the command.
    /// Returns only if that fails.
    pub(crate) fn restart(&self) -> std::io::Error {
        // The binary's path is gone if a package upgrade has replaced the file.
        let program = std::env::current_exe().ok().filter(|path| path.exists());
        let mut command = Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()));
        command.args(["cluster", "run", "--data-dir"]).arg(&self.0).exec()
    }
}

pub(crate) fn start(context: &Arc<ServerContext>) {
    context.spawn(follow_folder(Arc::clone(context)));
    context.spawn(follow_peers(Arc::clone(context)));
}

/// Saves the roster before the server is ready, so that `recover` works however soon it stops.
pub(crate) async fn save_first_roster(context: &ServerContext) {
    save_roster(context, &mut None).await;
}

/// Keeps the copy of the roster current, and stops the server when a command asks for a pause.
async fn follow_folder(context: Arc<ServerContext>) -> Result<()> {
    let (folder, mut saved) = (&context.local.folder, None);
    while !workspace::is_pause_requested(folder) {
        // Before the member has had a quorum, its state may be older than the copy.
        if context.has_reached(StartStage::StoreReady) && !save_roster(&context, &mut saved).await {
            sleep(PEERS_INTERVAL).await;
        }
        sleep(LOCAL_INTERVAL).await;
    }
    signals::mark_restarting();
    bail!(PauseRequested(folder.0.clone()))
}

/// Saves the member's roster unless it equals `saved`, and returns whether that succeeded.
async fn save_roster(context: &ServerContext, saved: &mut Option<Roster>) -> bool {
    let saving = async {
        let roster = Roster::read(context.member.get().context("the member has not started")?)?;
        if saved.as_ref() != Some(&roster) {
            let (copy, folder) = (roster.clone(), context.local.folder.clone());
            tokio::task::spawn_blocking(move || copy.save(&folder)).await??;
            *saved = Some(roster);
        }
        anyhow::Ok(())
    };
    let Err(error) = saving.await else { return true };
    tracing::warn!(error = format!("{error:#}"), "cannot save the list of servers");
    false
}

async fn follow_peers(context: Arc<ServerContext>) -> Result<()> {
    loop {
        let (began, member) = (Instant::now(), context.member.get());
        let current = member.and_then(|member| Roster::read(member).ok());
        let current = current.filter(|roster| roster.servers.len() >= roster.voters.max(1));
        if let Some(roster) = current.or_else(|| Roster::load(&context.local.folder)) {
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
        let is_later = contact.reply.as_ref().is_ok_and(|it| it.roster.supersedes(roster));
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
