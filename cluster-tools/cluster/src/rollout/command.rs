//! `engram cluster settings`: shows the settings of a server, and applies them to all servers.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand};
use serde_json::json;
use system::confirm::ConfirmFlags;
use system::help;

use super::origins::{describe_ignored, list_settings};
use super::record;
use super::report::{SettingsReport, collect_reports};
use super::trial::{self, TrialRequest};
use crate::config_file;
use crate::flags::OutputFormat;
use crate::folder::{LocalServer, ServerFolder};
use crate::management::CallError;
use crate::settings::ServerRecord;
use crate::shared_settings::{FlagValues, SharedSettings, split_shared};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a restarting server may not respond at all.
const SILENCE_MAX: Duration = Duration::from_secs(60);

#[derive(Args)]
pub(crate) struct SettingsCommand {
    /// The output format
    #[arg(long, short, value_name = "FORMAT", default_value = "table", ignore_case = true)]
    output: OutputFormat,
    #[command(subcommand)]
    action: Option<SettingsAction>,
}

#[derive(Subcommand)]
enum SettingsAction {
    /// Give all servers the shared settings of this server, and restart them one at a time
    Apply(ApplySettings),
    /// Validate the settings on standard input, for the running server
    #[command(hide = true)]
    Check,
}

#[derive(Args)]
struct ApplySettings {
    /// Change a setting, as in --set apiserver-arg=audit-log-maxage=7
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Remove a setting, as in --unset apiserver-arg=audit-log-maxage
    #[arg(long, value_name = "KEY[=NAME]")]
    unset: Vec<String>,
    /// Start from each setting's last value that all servers had, instead of this server's
    #[arg(long)]
    recorded: bool,
    #[command(flatten)]
    confirm: ConfirmFlags,
}

impl SettingsCommand {
    pub(crate) async fn run(self, folder: &ServerFolder) -> Result<()> {
        match self.action {
            None => show(&folder.open()?, self.output).await,
            Some(SettingsAction::Apply(command)) => command.run(&folder.open()?).await,
            Some(SettingsAction::Check) => trial::check(folder.read_server()?),
        }
    }
}

async fn show(local: &LocalServer, format: OutputFormat) -> Result<()> {
    let rows = list_settings(&local.state)?;
    let mut notes = describe_ignored(&local.state);
    if let Ok(report) = SettingsReport::fetch(local, &local.state.server).await {
        notes = report.describe_warnings(&local.state.server.name);
        let note = "These are the settings of the next start. The running server has others.";
        notes.extend(report.is_edited.then(|| note.to_owned()));
    }
    if let OutputFormat::Json = format {
        help::print_stdout(&format!("{:#}\n", json!({"settings": rows, "notes": notes})));
        return Ok(());
    }
    let mut text = format!("{:<22}{:<9}{:<11}VALUE\n", "SETTING", "SCOPE", "ORIGIN");
    for row in rows {
        let scope = if row.shared { "cluster" } else { "machine" };
        text += &format!("{:<22}{scope:<9}{:<11}{}\n", row.name, row.origin, row.value);
    }
    text.extend(notes.iter().map(|note| format!("- {note}\n")));
    help::print_stdout(&text);
    Ok(())
}

impl ApplySettings {
    async fn run(self, local: &LocalServer) -> Result<()> {
        let mut servers = survey(local).await.context(
            "a change needs all servers; without them, edit the configuration file of each server \
             and restart it",
        )?;
        let target = self.choose_target(local, &servers).await?;
        servers.retain(|(_, report)| !report.has_only(&target));
        // The local server comes last, because no trial can undo an edit of its files.
        servers.sort_by_key(|(it, report)| (report.is_settled, it.id == local.state.server.id));
        let mut plan = Vec::new();
        for (server, report) in &servers {
            report.check_quota(&target)?;
            // Otherwise, the target has the edits of this server already.
            if self.recorded || server.id != local.state.server.id {
                report.check_edits_survive(&server.name, &target)?;
            }
            let mistake: Option<String> =
                local.call(server.api_address(), trial::CHECK_CALL, &target).await?;
            if let Some(mistake) = mistake {
                bail!("nothing was changed, because {} would not start: {mistake}", server.name);
            }
            let changes = report.describe_changes(&target).join("\n       ");
            plan.push(format!("Restart {} with:\n       {changes}", server.name));
        }
        if !plan.is_empty() && !self.confirm.confirm(&plan)? {
            return Ok(());
        }
        for (server, report) in &servers {
            restart(local, server, report, &target).await.map_err(|error| {
                anyhow::anyhow!(
                    "the change stopped at {}: {error:#}. Fix the cause and repeat the command, or \
                     undo your edits of files, and then the change with `engram cluster settings \
                     apply --recorded`",
                    server.name
                )
            })?;
            help::print_stdout(&format!("{} is ready with the new settings.\n", server.name));
        }
        // Order: a learner that gets its vote after this check is in the survey.
        ensure!(
            local.store().await?.members().await?.iter().all(|it| !it.is_learner),
            "a joining server may have other settings: repeat the command once it has joined, or \
             is removed"
        );
        for (server, report) in survey(local).await? {
            ensure!(report.has_only(&target), "{} has got other settings meanwhile", server.name);
            // An interrupted command may have left the server on trial, so the plan has skipped it.
            ensure!(
                report.is_settled,
                "{} is not ready, and may return to its earlier settings: repeat the command once \
                 it is ready",
                server.name
            );
            report.describe_warnings(&server.name).iter().for_each(|it| help::print_error(it));
        }
        if !self.confirm.dry_run
            && let Err(error) = record::update(local, &local.store().await?, &target).await
        {
            help::print_error(&format!("the leader will record the settings later: {error:#}"));
        }
        help::print_stdout("All servers have the same settings.\n");
        Ok(())
    }

    async fn choose_target(
        &self,
        local: &LocalServer,
        servers: &[(ServerRecord, SettingsReport)],
    ) -> Result<SharedSettings> {
        let own = servers.iter().find(|it| it.0.id == local.state.server.id);
        let (_, own) = own.context("this machine is not a voting server")?;
        let mut target = match self.recorded {
            true => record::read(local, &local.store().await?)
                .await?
                .context("nothing is recorded, because the servers never had equal settings")?,
            false => own.pending.clone().map_err(anyhow::Error::msg)?,
        };
        // Clients may use a name that only another server's certificate has.
        for (name, setting) in servers.iter().flat_map(|(_, report)| &report.running.0) {
            if !self.recorded && name.starts_with("tls-san=") && !own.running.0.contains_key(name) {
                target.0.insert(name.clone(), setting.clone());
            }
        }
        let differences = servers.iter().flat_map(|it| it.1.running.list_differences(&own.running));
        let mut differences = Vec::from_iter(differences.filter(|it| !it.starts_with("tls-san=")));
        for text in &self.unset {
            let (key, entry) = text.split_once('=').unwrap_or((text, ""));
            let (name, _) = split_shared(key, entry)
                .with_context(|| format!("--unset: {text} is not a shared setting"))?;
            let is_meant = |it: &str| it == name || (key == text && it.starts_with(&name));
            differences.retain(|it| !is_meant(it));
            if target.0.extract_if(.., |it, _| is_meant(it)).count() == 0 {
                help::print_error(&format!("{text} is not set"));
            }
        }
        let mut changes = FlagValues::new();
        for text in &self.set {
            let (key, value) = text.split_once('=').context("--set needs KEY=VALUE")?;
            changes.entry(key.to_owned()).or_default().push(value.to_owned());
            config_file::parse(&changes)?;
            ensure!(
                split_shared(key, value).is_some(),
                "this {key} is fixed, or belongs in the configuration file of one machine"
            );
        }
        let changes = SharedSettings::capture(&changes);
        let is_partial = self.set.len() + self.unset.len() > 0 && !self.recorded;
        if let Some(name) =
            differences.iter().find(|it| is_partial && !changes.0.contains_key(**it))
        {
            bail!(
                "the servers also differ in {name}: first run `engram cluster settings apply` on a \
                 server whose settings are right"
            );
        }
        target.0.extend(changes.0);
        target.check_complete().map(|()| target)
    }
}

async fn survey(local: &LocalServer) -> Result<Vec<(ServerRecord, SettingsReport)>> {
    let voters = record::list_voters(&local.store().await?).await?;
    let voters = voters.context("a voter of the store is not a server")?;
    let reports = collect_reports(local, &voters).await;
    voters.into_iter().zip(reports).map(|(server, report)| Ok((server, report?))).collect()
}

/// Restarts a server, and waits until it is ready with the `target` settings.
async fn restart(
    local: &LocalServer,
    server: &ServerRecord,
    planned: &SettingsReport,
    target: &SharedSettings,
) -> Result<()> {
    let run_id = planned.run_id;
    let pending = planned.pending.clone().map_err(anyhow::Error::msg)?;
    let request = TrialRequest { run_id, pending, settings: target.clone() };
    // The server may restart before it has responded, so only its own error ends the change.
    if let Err(error) = local.call::<()>(server.api_address(), trial::TRY_CALL, &request).await
        && error.is::<CallError>()
    {
        return Err(error);
    }
    let began = Instant::now();
    let mut heard_at = began;
    while began.elapsed() < trial::READY_TIMEOUT + SILENCE_MAX {
        tokio::time::sleep(POLL_INTERVAL).await;
        let report = match SettingsReport::fetch(local, server).await {
            Ok(report) => report,
            Err(_) if heard_at.elapsed() < SILENCE_MAX => continue,
            Err(error) => return Err(error.context("it did not start again: see its log")),
        };
        heard_at = Instant::now();
        match report {
            _ if report.run_id == run_id => {}
            SettingsReport { failure: Some(cause), .. } => bail!(cause),
            _ if report.running != *target => bail!(
                "it has started with another {}; if that is an edit of its files, run `engram \
                 cluster settings apply` there, because --recorded would cancel the edit",
                Vec::from_iter(report.running.list_differences(target)).join(", ")
            ),
            _ if report.is_settled => return Ok(()),
            _ => {}
        }
    }
    bail!("it is not ready: see its log")
}
