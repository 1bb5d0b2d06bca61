//! Asks every server for its state. This needs neither a quorum nor a running local server.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use components::controllers::health::describe_faults;
use controllers::joining::ClusterApi;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use server::version::ENGRAM_VERSION;
use server::{Member, RepairProgress};
use tokio::time::timeout;

use crate::context::{ServerContext, StartStage};
use crate::folder::{LocalServer, ServerState};
use crate::folder_flag::quote;
use crate::management::{CONNECT_TIMEOUT, CallError};
use crate::roster::{Roster, RosterEntry};
use crate::settings::ServerRecord;
use crate::{access, keys, probe};

const BACKUP_GAP_MAX: Duration = Duration::from_secs(30);

/// The management call that returns a [`ServerReport`].
pub(crate) const CALL: &str = "v1/report";

/// The state of a running server.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ServerReport {
    pub(super) id: String,
    pub(super) version: String,
    /// The server's folder, for the commands to run there. A server of 0.3.0 reports none.
    pub(super) folder: Option<String>,
    pub(super) now_s: i64,
    pub(super) is_ready: bool,
    pub(super) certificate_expiry_s: Option<i64>,
    /// Unfinished rotations, CAs that expire soon, and a failing renewal.
    pub(super) key_warnings: Vec<String>,
    pub(super) manifest_problems: Vec<String>,
    /// Mistakes in the settings, despite which the server runs. Compat: they include the
    /// `backup_problems`, because `status` of 0.3.0 reads only this list.
    #[serde(default)]
    pub(super) setting_problems: Vec<String>,
    /// Archives that are far behind, or cannot be restored.
    #[serde(default)]
    pub(super) backup_problems: Vec<String>,
    #[serde(default)]
    pub(super) backup_warnings: Vec<String>,
    /// The reason why the controllers or the scheduler make no progress.
    pub(super) controllers_stall: Option<String>,
    /// The reason why they were restarted within the last day.
    pub(super) controllers_restart: Option<String>,
    /// The resources that the controllers cannot watch, each with the cause.
    pub(super) watch_faults: Option<String>,
    pub(super) roster: Roster,
    pub(super) has_leader: bool,
    pub(super) is_leader: bool,
    /// The term and the index of the last log entry, by which Raft orders logs.
    pub(super) last_entry: (u64, u64),
    pub(super) applied_index: u64,
    pub(super) revision: i64,
    /// The member's alarms, any damage to its files, and a lack of space on its disk.
    pub(super) faults: Vec<String>,
    /// The problems of the whole store, which only the leader reports.
    #[serde(default)]
    pub(super) store_problems: Vec<String>,
}

/// Serves [`CALL`].
pub(crate) fn report(context: &ServerContext) -> Result<ServerReport> {
    let repair = context.repair.borrow().clone();
    if let RepairProgress::Waiting(details) = repair {
        return Err(CallError::for_repair(&details).into());
    }
    let member = context.member.get().context("it is still opening its data")?;
    let (folder, leadership) = (&context.local.folder.0, member.leadership());
    let last = member.consensus().last_log_id().max(member.reader().applied());
    let mut key_warnings = keys::Keyring::load(folder)
        .map_or_else(|it| vec![format!("{it:#}")], |it| it.describe_warnings());
    key_warnings.extend(context.renewal_failure.borrow().as_ref().map(|cause| {
        format!("{} cannot renew its certificates: {cause}", context.local.state.server.name)
    }));
    let backup_problems = list_backup_problems(&context.local.state.server, member);
    Ok(ServerReport {
        id: context.local.state.server.id.clone(),
        version: ENGRAM_VERSION.to_owned(),
        folder: Some(context.local.folder.to_string()),
        now_s: jiff::Timestamp::now().as_second(),
        is_ready: context.has_reached(StartStage::Ready) && !context.shutdown.is_cancelled(),
        certificate_expiry_s: access::certificate_expiry_s(folder),
        key_warnings,
        manifest_problems: context.manifest_problems.borrow().clone(),
        roster: Roster::read(member, Roster::load(&context.local.folder).as_ref())?,
        setting_problems: [list_setting_problems(context, member), backup_problems.clone()]
            .concat(),
        backup_problems,
        backup_warnings: member.archivers().iter().filter_map(describe_backup_warning).collect(),
        controllers_stall: context.watchdog.stall(),
        watch_faults: describe_faults(context.watchdog.health().watch_faults().into_iter()),
        controllers_restart: context.watchdog.recent_restart(),
        has_leader: leadership.leader.is_some(),
        is_leader: leadership.is_leader,
        last_entry: (last.term, last.index),
        applied_index: member.reader().applied_index(),
        revision: member.reader().revision().0,
        faults: list_faults(member),
        store_problems: if leadership.is_leader { list_store_problems(member) } else { Vec::new() },
    })
}

fn list_setting_problems(context: &ServerContext, member: &Member) -> Vec<String> {
    let ServerState { given, server, cluster, .. } = &context.local.state;
    let flags = given.resolve().and_then(|it| it.parse_for(server, None));
    let error = flags.and_then(|flags| flags.check(server, cluster)).err();
    let mut problems =
        Vec::from_iter(error.map(|it| format!("{} would not start again: {it:#}", server.name)));
    let is_open = context.has_reached(StartStage::StoreReady) && !member.reader().auth_enabled();
    if is_open && member.leadership().is_leader {
        let text = "Every client of the store can change all keys: run `engram ctl auth enable`.";
        problems.push(text.to_owned());
    }
    problems
}

fn list_backup_problems(server: &ServerRecord, member: &Member) -> Vec<String> {
    let mut problems = Vec::new();
    for archiver in member.archivers() {
        let (status, url) = (archiver.status(), &archiver.settings().url);
        if status.head.rehearsal_failed {
            problems.push(format!(
                "The last rehearsal could not restore {url}: see the log of {}.",
                server.name
            ));
        } else if is_behind(archiver, status.gap) && member.leadership().leader.is_some() {
            let cause = status.error.unwrap_or(format!("{url} is slow"));
            problems.push(format!(
                "The backup of {} lacks the last {} s: {cause}",
                server.name,
                status.gap.as_secs()
            ));
        }
    }
    problems
}

fn is_behind(archiver: &archive::Archiver, gap: Duration) -> bool {
    gap > BACKUP_GAP_MAX + archiver.settings().upload_interval
}

fn describe_backup_warning(archiver: &archive::Archiver) -> Option<String> {
    let (status, settings) = (archiver.status(), archiver.settings());
    if status.error.is_some() && !is_behind(archiver, status.gap) {
        return status.error;
    }
    let problem = if status.head.damaged_files > 0 {
        let source = quote(&settings.url.to_string());
        &format!("has damaged files: `engram backup verify {source}` names them")
    } else if status.lacks_keys {
        "lacks the cluster's keys: set --backup-public-key"
    } else if status.is_shortened() && !settings.is_local {
        "has less than its retention, because of --backup-max-bytes or deleted files"
    } else {
        return None;
    };
    Some(format!("{} {problem}", settings.url))
}

fn list_faults(member: &Member) -> Vec<String> {
    let alarms = member.reader().alarms().into_iter();
    let alarms = alarms.filter(|it| it.member_id == member.ids().member_id);
    let alarms = alarms.map(|it| format!("the store has the alarm {}", it.alarm().as_str_name()));
    let is_short = member.consensus().shortage().of_member;
    let space = member.full_disk().or(is_short.then_some("its disk is short of space"));
    alarms.chain(member.reader().damage()).chain(space.map(str::to_owned)).collect()
}

/// Lists the alarms of other members too, because the member that raised one may be gone.
fn list_store_problems(leader: &Member) -> Vec<String> {
    let mut problems = Vec::new();
    for alarm in leader.reader().alarms() {
        let (kind, id) = (alarm.alarm().as_str_name(), alarm.member_id);
        if id != leader.ids().member_id {
            problems.push(format!("The store has the alarm {kind} of member {id:x}."));
        }
    }
    if leader.consensus().shortage().of_cluster {
        let text = "No running majority has disk space, so new data is rejected. Writes resume \
                    when there is space.";
        problems.push(text.to_owned());
    }
    problems
}

/// The result of calling the address of a server.
#[derive(Debug, Clone)]
pub(super) struct Contact {
    pub(super) server: ServerRecord,
    /// The report of whichever server has the address now, or the reason why there is none.
    pub(super) reply: Result<ServerReport, String>,
    /// Whether this very server runs, even if it cannot be authenticated.
    pub(super) is_running: bool,
    pub(super) awaits_repair: bool,
    /// How far the server's clock is ahead of this machine's.
    pub(super) clock_skew_s: i64,
}

impl Contact {
    pub(super) async fn make(local: &LocalServer, server: ServerRecord) -> Self {
        let (address, began) = (server.api_address(), tokio::time::Instant::now());
        let reply = timeout(CONNECT_TIMEOUT, local.call::<ServerReport>(address, CALL, &())).await;
        let reply =
            reply.unwrap_or_else(|_| Err(anyhow!("no response within {CONNECT_TIMEOUT:?}")));
        let (is_running, clock_skew_s) = match &reply {
            Ok(it) => {
                (it.id == server.id, it.now_s.saturating_sub(jiff::Timestamp::now().as_second()))
            }
            Err(_) if began.elapsed() >= CONNECT_TIMEOUT => (false, 0),
            Err(_) => (probe::probe(address, &server.id).await.is_ok(), 0),
        };
        Self {
            server,
            awaits_repair: reply
                .as_ref()
                .is_err_and(|it| it.downcast_ref().is_some_and(CallError::awaits_repair)),
            reply: reply.map_err(|it| it.root_cause().to_string()),
            is_running,
            clock_skew_s,
        }
    }

    pub(super) async fn make_all(local: &LocalServer, servers: Vec<ServerRecord>) -> Vec<Self> {
        join_all(servers.into_iter().map(|server| Self::make(local, server))).await
    }

    /// Returns the report, if it comes from the expected server.
    pub(super) fn report(&self) -> Option<&ServerReport> {
        self.reply.as_ref().ok().filter(|_| self.is_running)
    }

    /// Returns whether the server runs, and has data with which it can be part of a quorum.
    pub(super) fn has_survived(&self) -> bool {
        self.is_running && !self.awaits_repair
    }

    /// Returns whether the server is part of a quorum, and serves clients.
    pub(super) fn is_serving(&self) -> bool {
        self.report().is_some_and(|it| it.has_leader && it.is_ready)
    }

    /// Describes a server that runs outside the cluster of `roster`.
    pub(super) fn describe_stray(&self, roster: &Roster) -> Option<String> {
        let ServerRecord { name, address, .. } = &self.server;
        let is_stray = match &self.reply {
            Ok(report) if report.roster.supersedes(roster) => {
                return Some(format!(
                    "{name} at {address} runs a second cluster, from a later recovery or restore. \
                     Stop the servers of one cluster, and join them to the other."
                ));
            }
            Ok(report) => report.roster.cluster_id != roster.cluster_id,
            // After a rotation of the CAs, a former server cannot be authenticated.
            Err(_) => self.is_running && roster.epoch.former.contains(&self.server),
        };
        is_stray.then(|| format!(
            "The former server {name} at {address} runs a second cluster with other data. Stop it, \
             and then run `engram cluster join` on it."
        ))
    }
}

/// The state of all servers.
pub(super) struct Survey {
    /// The newest roster that any server has.
    pub(super) roster: Roster,
    /// *Shape*: includes a contact for each server of the roster.
    pub(super) contacts: Vec<Contact>,
}

impl Survey {
    /// Calls the servers that the local server knows, and then those that they know.
    pub(super) async fn collect(local: &LocalServer) -> Result<Self> {
        let (own, saved) = (&local.state.server, Roster::load(&local.folder));
        let known = saved.as_ref().map_or_else(|| vec![own.clone()], Roster::with_former);
        let mut contacts = Contact::make_all(local, known).await;
        // A former server is not part of this cluster, whatever it reports.
        let current =
            contacts.iter().filter(|it| saved.as_ref().is_none_or(|all| all.contains(&it.server)));
        let reports = current.filter_map(|it| it.reply.as_ref().ok());
        let is_related = |roster: &Roster| {
            roster.has_former(own)
                || saved.as_ref().is_none_or(|it| it.cluster_id == roster.cluster_id)
        };
        let reports = reports.filter(|it| !it.roster.servers.is_empty() && is_related(&it.roster));
        let newest =
            reports.max_by_key(|it| (it.roster.epoch.revision, it.is_leader, it.applied_index));
        let roster = newest.map(|it| it.roster.clone()).or(saved).with_context(|| {
            format!(
                "the server {:?} knows no servers yet: start it with `engram cluster run`",
                own.name
            )
        })?;
        let mut missing = roster.with_former();
        missing.retain(|server| contacts.iter().all(|it| it.server.id != server.id));
        contacts.extend(Contact::make_all(local, missing).await);
        Ok(Self { roster, contacts })
    }

    pub(super) fn servers(&self) -> impl Iterator<Item = (&RosterEntry, &Contact)> {
        self.roster.servers.iter().filter_map(|entry| {
            Some((entry, self.contacts.iter().find(|it| it.server.id == entry.server.id)?))
        })
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &Contact> {
        self.servers().filter(|(entry, _)| entry.is_voter).map(|(_, contact)| contact)
    }

    /// Returns whether a server follows or is a leader. The leader may be unreachable from here.
    pub(super) fn has_quorum(&self) -> bool {
        self.voters().filter_map(Contact::report).any(|it| it.has_leader)
    }

    pub(super) fn setting_problems(&self) -> impl Iterator<Item = &String> {
        self.voters().filter_map(Contact::report).flat_map(|report| {
            report.setting_problems.iter().filter(|it| !report.backup_problems.contains(it))
        })
    }

    pub(super) fn backup_problems(&self) -> impl Iterator<Item = &String> {
        self.voters().filter_map(Contact::report).flat_map(|it| &it.backup_problems)
    }

    /// Returns the servers that serve clients, with the leader first.
    pub(super) fn serving(&self) -> Vec<&ServerRecord> {
        let mut all: Vec<_> = self.voters().filter(|it| it.is_serving()).collect();
        all.sort_by_key(|it| !it.report().is_some_and(|it| it.is_leader));
        all.into_iter().map(|it| &it.server).collect()
    }
}

/// Returns an administrator's client for the Kubernetes API of any server.
pub(super) async fn open_api(local: &LocalServer, server: &ServerRecord) -> Result<ClusterApi> {
    Ok(ClusterApi::open(&local.folder.pki().admin_kubeconfig(), Some(&server.api_url())).await?)
}
