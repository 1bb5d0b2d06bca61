//! `engram cluster recover`: continues with one survivor after the quorum is lost.
//!
//! Invariant: a recovery leaves no flag behind, so it takes effect once.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use system::confirm::ConfirmFlags;
use system::help;

use super::recovery_plan::{RecoveryPlan, Survivor};
use super::refound::{NewStore, PreparedFolder};
use super::survey::{Contact, Survey};
use super::workspace::Workspace;
use crate::deny_list::ServerDenyList;
use crate::flags::parse_address;
use crate::folder::{LocalServer, ServerFolder, ServerPhase, ServerState};
use crate::keys::Keyring;
use crate::probe::ServerPorts;
use crate::roster::{Roster, RosterEntry, join_names};
use crate::settings::ServerRecord;

/// How long a recovery waits for a survivor that is still opening its data.
const OPENING_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Args)]
pub(crate) struct RecoverCommand {
    /// The new address of this machine; the only server of a cluster moves to it without any loss
    #[arg(long, value_name = "IP", value_parser = parse_address)]
    address: Option<IpAddr>,
    /// Run a stopped server in this process, even if its systemd unit is installed
    #[arg(long)]
    foreground: bool,
    #[command(flatten)]
    confirm: ConfirmFlags,
}

impl RecoverCommand {
    pub(super) async fn run(self, folder: &ServerFolder) -> Result<Option<PreparedFolder>> {
        let mut workspace = Workspace::open(folder)?;
        let (local, resumes) = (folder.open()?, workspace.has_running_server());
        let has_data = folder.has_member() && local.state.phase != ServerPhase::Joining;
        ensure!(
            has_data,
            "{folder} has no copy of the data: use another server, or restore a backup"
        );
        let own = &local.state.server;
        let state = build_state(&local, self.address)?;
        if state.server.address != own.address && find_sole_roster(&local).is_some() {
            return self.move_sole_server(workspace, &local, state).await;
        }
        let mut survey = survey_survivors(&local).await?;
        match observe_local(&local, &survey, resumes).decide(&survey)? {
            RecoveryPlan::StartAlone => {
                ensure!(state.server.address == own.address, "a server is joining or leaving");
                drop(workspace);
                let step =
                    format!("Start {}, which is the only server and needs no recovery.", own.name);
                let starts = self.confirm.confirm(&[step])?;
                return Ok(
                    starts.then_some(PreparedFolder::Stopped { foreground: self.foreground })
                );
            }
            RecoveryPlan::Refound(logs) => {
                help::print_stdout(&format!("{logs}\n"));
            }
        }
        let staged = workspace.stage(state, &Keyring::load(&folder.0)?)?;
        if !self.confirm.confirm(&describe_plan(&local, &survey))? {
            return Ok(None);
        }
        if !self.confirm.yes {
            // The quorum may have come back while the user was reading the plan.
            survey = survey_survivors(&local).await?;
            observe_local(&local, &survey, resumes).check_refounding(&survey)?;
        }
        workspace.pause_server().await?;
        let (former, known_revision) = (survey.roster.with_former(), survey.roster.epoch.revision);
        NewStore { staged: &staged, former, known_revision }
            .fill_from_member(&folder.store_dir())
            .await?;
        collect_revocations(&local, &survey).await.save_in(&staged.folder)?;
        workspace.commit().await?;
        Ok(Some(PreparedFolder::new(resumes, self.foreground)))
    }

    async fn move_sole_server(
        self,
        mut workspace: Workspace,
        local: &LocalServer,
        state: ServerState,
    ) -> Result<Option<PreparedFolder>> {
        let folder = &local.folder;
        let resumes = workspace.has_running_server();
        let staged = workspace.stage(state, &Keyring::load(&folder.0)?)?;
        let server = &staged.state.server;
        let plan = [
            format!("Move {} to {}, with all its data.", server.name, server.address),
            "Raise the revision, so that all clients list their data again.".to_owned(),
            format!("Leave it to you to give workers and users the URL {}.", server.api_url()),
        ];
        if !self.confirm.confirm(&plan)? {
            return Ok(None);
        }
        workspace.pause_server().await?;
        let roster = find_sole_roster(local).context("another server has just joined")?;
        NewStore {
            staged: &staged,
            former: roster.with_former(),
            known_revision: roster.epoch.revision,
        }
        .fill_from_member(&folder.store_dir())
        .await?;
        ServerDenyList::load(folder).save_in(&staged.folder)?;
        workspace.commit().await?;
        Ok(Some(PreparedFolder::new(resumes, self.foreground)))
    }
}

/// Returns the saved roster, if the local server is its only voter.
fn find_sole_roster(local: &LocalServer) -> Option<Roster> {
    let is_own = |it: &RosterEntry| it.is_voter && it.server.id == local.state.server.id;
    let roster =
        Roster::load(&local.folder).filter(|_| local.state.phase == ServerPhase::Member)?;
    (roster.voters == 1 && roster.servers.iter().any(is_own)).then_some(roster)
}

/// Returns the server as it is after the recovery. *Errors*: this machine lacks its address.
fn build_state(local: &LocalServer, address: Option<IpAddr>) -> Result<ServerState> {
    let mut state = local.state.clone();
    state.phase = ServerPhase::Member;
    state.server.id = ServerRecord::new_id();
    if let Some(address) = address {
        state.server.address = address;
        if state.given.read()?.address.is_some_and(|it| it != address) {
            state.given.flags.insert("address".to_owned(), vec![address.to_string()]);
        }
    }
    // The running server may have the ports.
    ServerPorts::open(&ServerRecord {
        api_port: 0,
        client_port: 0,
        peer_port: 0,
        ..state.server.clone()
    })?;
    Ok(state)
}

async fn survey_survivors(local: &LocalServer) -> Result<Survey> {
    let began = Instant::now();
    loop {
        let survey = Survey::collect(local).await?;
        let is_complete = survey.voters().all(|it| !it.has_survived() || it.reply.is_ok());
        if is_complete || began.elapsed() > OPENING_TIMEOUT {
            return Ok(survey);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Merges the survivors' deny-lists, because the store lacks the entries made without a quorum.
async fn collect_revocations(local: &LocalServer, survey: &Survey) -> ServerDenyList {
    let (list, own) = (ServerDenyList::load(&local.folder), &local.state.server);
    for (_, other) in survey.servers().filter(|(_, it)| it.is_running && it.server.id != own.id) {
        if let Err(error) = list.adopt_copy(local, &other.server).await {
            let name = &other.server.name;
            help::print_error(&format!("any revocation that only {name} has is lost: {error:#}"));
        }
    }
    list
}

fn observe_local<'a>(local: &'a LocalServer, survey: &Survey, is_running: bool) -> Survivor<'a> {
    let server = &local.state.server;
    let mut reports = survey.contacts.iter().filter_map(Contact::report);
    let last_entry = match reports.find(|it| it.id == server.id) {
        Some(report) => Ok(report.last_entry),
        None => raft::log::verify(&local.folder.raft_dir())
            .map(|log| (log.last.term, log.last.index))
            .map_err(anyhow::Error::from),
    };
    let is_removed = local.state.phase == ServerPhase::Removed;
    Survivor { server, is_running, is_removed, last_entry }
}

fn describe_plan(local: &LocalServer, survey: &Survey) -> Vec<String> {
    let own = &local.state.server;
    let others = join_names(survey.roster.records().filter(|it| it.id != own.id));
    let silent = survey.voters().filter(|it| !it.has_survived() && it.server.id != own.id);
    let silent = join_names(silent.map(|it| &it.server));
    vec![
        format!("Make {} the only server, and keep a copy of its present data.", own.name),
        format!(
            "Lose every write that reached only {silent}. If those servers are merely cut off from \
             this one, that includes all writes that they still accept. Repeat any revocation \
             that reached only them."
        ),
        format!("Stop {others} as soon as they reach {}. They can then join again.", own.name),
        "Raise the revision, so that all clients list their data again.".to_owned(),
    ]
}
