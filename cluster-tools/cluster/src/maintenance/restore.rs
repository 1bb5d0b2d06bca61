//! `engram cluster restore`: makes this machine the first server of a cluster from a backup.
//!
//! Invariant: a running server that the backup or this machine knows either stops by itself
//! afterwards, or the restore is rejected.

use anyhow::{Context as _, Result, ensure};
use clap::{ArgMatches, Args};
use components::backup::point::PointFlags;
use member::wiring::STATE_OPENERS;
use system::confirm::ConfirmFlags;

use super::archived::fetch_cluster;
use super::backup::Manifest;
use super::refound::{NewStore, PreparedFolder};
use super::survey::Contact;
use super::workspace::Workspace;
use crate::clock::format_time;
use crate::config_file::GivenSettings;
use crate::flags::SetupFlags;
use crate::folder::{LocalServer, ServerFolder, ServerPhase, ServerState};
use crate::keys::Keyring;
use crate::probe::ServerPorts;
use crate::roster::{Roster, distinct_addresses, join_names};
use crate::settings::ServerRecord;
use crate::shared_settings::drop_shared;

/// The settings that a new machine takes from the backup. The others describe the old machine.
const INHERITED: [&str; 10] = [
    "api-port",
    "apiserver-arg",
    "backup-public-key",
    "backup-url",
    "certificate-lifetime",
    "client-port",
    "controllers-arg",
    "peer-port",
    "store-arg",
    "tls-san",
];

#[derive(Args)]
pub(crate) struct RestoreCommand {
    /// An archive (a folder, or s3://BUCKET/PREFIX), or a file that `engram backup save` wrote
    source: std::path::PathBuf,
    #[command(flatten)]
    point: PointFlags,
    #[command(flatten)]
    confirm: ConfirmFlags,
    #[command(flatten)]
    setup: SetupFlags,
}

impl RestoreCommand {
    pub(super) async fn run(
        self,
        folder: &ServerFolder,
        matches: &ArgMatches,
    ) -> Result<Option<PreparedFolder>> {
        let source = self.source.to_string_lossy();
        let name = if source.contains(":/") { "the archive" } else { &source };
        let failed = || format!("cannot restore {name}");
        let (backup, past) = match self.point.find_file(&source)? {
            Some(_) => (Manifest::read(&self.source).with_context(failed)?, None),
            None => {
                let fetched =
                    tokio::task::block_in_place(|| fetch_cluster(&source, &self.point, folder));
                fetched.map(|(manifest, state)| (manifest, Some(state))).with_context(failed)?
            }
        };
        let workspace = Workspace::open(folder)?;
        let present = folder.find_server().with_context(|| format!("first move {folder} away"))?;
        let resumes = workspace.has_running_server();
        if present.is_none() {
            folder.ensure_unused()?;
        }
        let state =
            build_state(&backup, present.as_ref(), GivenSettings::new(&self.setup, matches)?)?;
        let keys = Keyring::load(&folder.0).ok();
        let is_foreign = keys.as_ref().is_some_and(|it| !it.is_related_to(&backup.keyring));
        // Nodes and kubeconfigs have followed the rotations since the backup, so those are kept.
        let newer_keys = keys.filter(|it| it.descends_from(&backup.keyring));
        let staged = workspace.stage(state, newer_keys.as_ref().unwrap_or(&backup.keyring))?;
        let server = &staged.state.server;
        if resumes {
            let keeps_ports =
                present.as_ref().is_some_and(|it| it.state.server.ports() == server.ports());
            ensure!(
                keeps_ports,
                "stop the server before you restore it with another address or port"
            );
        } else {
            ServerPorts::open(server)?;
        }
        let roster = Roster::load(folder);
        let former = roster.iter().flat_map(Roster::with_former).chain(backup.servers.clone());
        let contacts = contact_all(&staged, former.collect()).await;
        let former = contacts.iter().map(|it| it.server.clone()).collect();
        let present = present.as_ref().map(|it| &it.state.server);
        let running = RestoreSite { present, roster: roster.as_ref(), new: server }
            .list_running(&contacts)?;

        let mut plan = describe_plan(&backup, server, is_foreign);
        plan.extend(describe_backup_url(&staged.state.given)?);
        plan.extend(present.map(|_| format!("Set the present data aside, in {folder}.")));
        if !running.is_empty() {
            plan.push(format!("Stop {}. They can then join again.", join_names(running)));
        }
        if !self.confirm.confirm(&plan)? {
            return Ok(None);
        }
        let revisions =
            contacts.iter().filter_map(|it| it.reply.as_ref().ok()).map(|it| it.revision);
        let known_revision =
            revisions.chain(roster.map(|it| it.epoch.revision)).fold(backup.revision, i64::max);
        NewStore { staged: &staged, former, known_revision }
            .fill_from_backup(|plan| match past {
                Some(state) => plan.import_past(STATE_OPENERS, &state),
                None => plan.import_snapshot(STATE_OPENERS, &self.source),
            })
            .with_context(failed)?;
        workspace.commit().await?;
        Ok(Some(PreparedFolder::new(resumes, self.setup.foreground)))
    }
}

/// Calls the known servers, and then those that they know.
async fn contact_all(local: &LocalServer, known: Vec<ServerRecord>) -> Vec<Contact> {
    let mut contacts = Contact::make_all(local, distinct_addresses(known)).await;
    let reports = contacts.iter().filter_map(|it| it.reply.as_ref().ok());
    let mut learned = distinct_addresses(reports.flat_map(|it| it.roster.records().cloned()));
    learned.retain(|new| contacts.iter().all(|it| it.server.api_address() != new.api_address()));
    contacts.extend(Contact::make_all(local, learned).await);
    contacts
}

fn describe_plan(backup: &Manifest, server: &ServerRecord, is_foreign: bool) -> Vec<String> {
    let time = format_time(backup.created_s);
    vec![
        match is_foreign {
            true => format!(
                "Replace all data and keys with those of ANOTHER cluster ({}), from {time}.",
                join_names(&backup.servers)
            ),
            false => format!("Go back to the data of {time}. Every later write is lost."),
        },
        "Delete all join tokens. Other access that you revoked since then works again: later \
         revocations are lost, so repeat `engram cluster revoke`."
            .to_owned(),
        format!("Make this machine the only server, as {} at {}.", server.name, server.api_url()),
        "Raise the revision, so that all clients list their data again.".to_owned(),
    ]
}

/// Warns that a restored cluster writes to the archive of the original.
fn describe_backup_url(given: &GivenSettings) -> Result<Option<String>> {
    let url = given.read()?.backup_url.filter(|url| !["", "none"].contains(&url.as_str()));
    Ok(url.map(|url| format!("Write backups to {url}. For a trial, add --backup-url=none.")))
}

/// Returns the new server. The command line takes precedence over the settings of the folder's
/// present server or, without one, over those in the backup.
fn build_state(
    backup: &Manifest,
    present: Option<&LocalServer>,
    mut given: GivenSettings,
) -> Result<ServerState> {
    let server = match present {
        Some(present) => {
            given = present.state.given.overlay(given);
            given.read()?.new_server_after(&present.state.server)?
        }
        None => {
            given.inherited.clone_from(&backup.flags);
            given.inherited.retain(|name, _| INHERITED.contains(&name.as_str()));
            if let Some(settings) = &backup.settings {
                // Compat: the admission plugins of the command line add to the inherited plugins.
                given.inherited =
                    drop_shared(&given.inherited, |it| !it.ends_with("-admission-plugins"));
                given.receive(settings)?;
            }
            given.read()?.new_server()?
        }
    };
    let mut state = ServerState::new(ServerPhase::Member, server, backup.cluster.clone(), given);
    state.join_peer_urls = present.map(|it| it.state.join_peer_urls.clone()).unwrap_or_default();
    Ok(state)
}

/// The machine on which the restore runs.
#[derive(Clone, Copy)]
struct RestoreSite<'a> {
    /// The server that the folder has now.
    present: Option<&'a ServerRecord>,
    /// The roster of that server.
    roster: Option<&'a Roster>,
    new: &'a ServerRecord,
}

impl RestoreSite<'_> {
    /// Returns the other servers that run, and that will stop when they find the restored server.
    fn list_running(self, contacts: &[Contact]) -> Result<Vec<&ServerRecord>> {
        let mut running = Vec::new();
        for Contact { server, reply, .. } in
            contacts.iter().filter(|it| it.is_running || it.reply.is_ok())
        {
            if self.present.is_some_and(|it| it.api_address() == server.api_address()) {
                continue;
            }
            ensure!(
                reply.as_ref().is_ok_and(|it| self.may_stop(server, &it.roster, it.has_leader)),
                "the server {:?} at {} still runs, so a restore here would create a second \
                 cluster: stop that server first, restore there, or use `engram cluster join` \
                 instead",
                server.name,
                server.address
            );
            running.push(server);
        }
        Ok(running)
    }

    /// Returns whether a restore here can and may stop `server`, which has the roster `theirs`.
    ///
    /// Only one of its own servers may roll a working cluster back. A server that has just done so
    /// has a new ID, while the others keep their leader until they notice.
    fn may_stop(self, server: &ServerRecord, theirs: &Roster, has_leader: bool) -> bool {
        let is_retired = self.roster.is_some_and(|own| own.retires(server, theirs));
        let is_own = |it| theirs.contains(it) || is_retired && theirs.has_address_of(it);
        theirs.has_address_of(self.new) && (!has_leader || self.present.is_some_and(is_own))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn server(id: &str, api_port: u16) -> ServerRecord {
        let record = json!({"name": id, "id": id, "address": "127.0.0.1", "api_port": api_port,
            "client_port": 1, "peer_port": 2, "tls_sans": []});
        from_value(record).expect("a record")
    }

    fn roster(epoch: i64, servers: &[&ServerRecord], former: &[&ServerRecord]) -> Roster {
        let servers =
            Vec::from_iter(servers.iter().map(|it| json!({"server": it, "is_voter": true})));
        let roster = json!({"version": 1, "cluster_id": epoch, "voters": servers.len(),
            "servers": servers, "epoch": {"revision": epoch, "former": former}});
        from_value(roster).expect("a roster")
    }

    #[test]
    fn second_restore_may_stop_only_servers_that_the_first_has_retired() {
        let (first, other) = (&server("first", 10), &server("other", 20));
        let (restored, elsewhere) = (&server("restored", 10), &server("elsewhere", 30));
        let theirs = roster(5, &[first, other], &[]);
        let cases = [
            ("a server of the cluster", first, theirs.clone(), true),
            ("after a restore", restored, roster(9, &[restored], &[first, other]), true),
            ("the restore missed the server", restored, roster(9, &[restored], &[first]), false),
            ("an earlier epoch", restored, roster(3, &[restored], &[first, other]), false),
            ("another address", elsewhere, roster(9, &[elsewhere], &[first, other]), false),
        ];
        for (case, present, own, expected) in cases {
            let site = RestoreSite { present: Some(present), roster: Some(&own), new: restored };
            assert_eq!(site.may_stop(other, &theirs, true), expected, "{case}");
            assert!(site.may_stop(other, &theirs, false), "{case}");
            assert!(
                !RestoreSite { new: elsewhere, ..site }.may_stop(other, &theirs, false),
                "{case}"
            );
        }
    }
}
