//! `engram cluster recover`: continues with one survivor after the quorum is lost.
//!
//! Invariant: a recovery is rejected while the running servers could form a quorum, or while one of
//! them has a newer log. It leaves no flag behind, so it takes effect once.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use system::confirm::ConfirmFlags;
use system::help;

use super::refound::{NewStore, PreparedFolder};
use super::survey::{Contact, Survey};
use super::workspace::Workspace;
use crate::deny_list::ServerDenyList;
use crate::folder::{LocalServer, ServerFolder, ServerPhase};
use crate::keys::Keyring;
use crate::roster::{join_names, majority};
use crate::settings::ServerRecord;

/// How long a recovery waits for a survivor that is still opening its data.
const OPENING_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Args)]
pub(crate) struct RecoverCommand {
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
        let (own, survey) = (&local.state.server, survey_survivors(&local).await?);
        if !resumes && survey.roster.voters == 1 && is_voter(&local, &survey) {
            drop(workspace);
            let step =
                format!("Start {}, which is the only server and needs no recovery.", own.name);
            let starts = self.confirm.confirm(&[step])?;
            return Ok(starts.then_some(PreparedFolder::Stopped { foreground: self.foreground }));
        }
        help::print_stdout(&check(&local, &survey)?);
        let mut state = local.state.clone();
        (state.phase, state.server.id) = (ServerPhase::Member, ServerRecord::new_id());
        let staged = workspace.stage(state, &Keyring::load(&folder.0)?)?;
        if !self.confirm.confirm(&describe_plan(&local, &survey))? {
            return Ok(None);
        }
        if !self.confirm.yes {
            // The quorum may have come back while the user was reading the plan.
            check(&local, &survey_survivors(&local).await?)?;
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

fn is_voter(local: &LocalServer, survey: &Survey) -> bool {
    local.state.phase != ServerPhase::Removed
        && survey.voters().any(|it| it.server.id == local.state.server.id)
}

/// Rejects a recovery that is not needed or belongs on another server. Otherwise returns a list of
/// the survivors' logs.
fn check(local: &LocalServer, survey: &Survey) -> Result<String> {
    let own = &local.state.server;
    ensure!(
        !survey.has_quorum(),
        "the cluster has a quorum, and needs no recovery: `engram cluster status` shows what to do"
    );
    let is_later =
        |it: &&Contact| it.reply.as_ref().is_ok_and(|it| it.roster.supersedes(&survey.roster));
    if let Some(Contact { server, .. }) = survey.contacts.iter().find(is_later) {
        bail!("{} has been recovered or restored already: join it, or stop it first", server.name);
    }
    let others: Vec<_> =
        survey.voters().filter(|it| it.has_survived() && it.server.id != own.id).collect();
    let (alive, voters) =
        (others.len() + usize::from(is_voter(local, survey)), survey.roster.voters);
    ensure!(
        alive < majority(voters),
        "{alive} of {voters} servers are left, which is enough for a quorum: start this server if \
         it is stopped, and check the clocks and the connections between the peer ports"
    );
    let mut logs = vec![(&own.name, read_last_entry(local, survey)?)];
    for Contact { server, reply, .. } in others {
        match reply {
            Ok(report) => logs.push((&server.name, report.last_entry)),
            Err(cause) => {
                bail!("cannot compare the log of {}, which is running: {cause}", server.name)
            }
        }
    }
    // The sort is stable, so the local server wins a tie.
    logs.sort_by_key(|(_, last)| std::cmp::Reverse(*last));
    let lines =
        logs.iter().map(|(name, (term, index))| format!("\n  {name}: term {term}, index {index}"));
    let (text, best) =
        (format!("The survivors' logs end at:{}", lines.collect::<String>()), logs[0].0);
    ensure!(*best == own.name, "{best} has newer data: run `engram cluster recover` there. {text}");
    Ok(text + "\n")
}

fn read_last_entry(local: &LocalServer, survey: &Survey) -> Result<(u64, u64)> {
    let mut reports = survey.contacts.iter().filter_map(Contact::report);
    if let Some(report) = reports.find(|it| it.id == local.state.server.id) {
        return Ok(report.last_entry);
    }
    let log = raft::log::verify(&local.folder.raft_dir());
    let last =
        log.context("cannot read this server's log: use another server, or restore a backup")?.last;
    Ok((last.term, last.index))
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
