//! `util snapshot restore` and `util import`: create a member's data directory from etcd's database
//! file.
//!
//! Invariants: every revision, version, lease, user, role and limit is preserved; the files that a
//! member needs to start are written last, so that an incomplete directory cannot start; members
//! that are restored from the same file with the same initial cluster have identical state. Must
//! not know: the rows of the state or the pages of the file.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};

use bbolt::etcd::{Contents, HistoryChange};
use clap::Args;
use raft::log::RealLogFiles;
use raft::{InitialMember, PeerUrl, RestorePlan};
use store::{Import, ImportedHead, LeaseId, LeaseInfo, LogId, Revision, StorageError};
use tonic::codegen::http::Uri;

use super::replay::replay;
use super::source::{CheckedDatabase, History};
use super::{StateOpeners, folder, line, source};
use crate::ToolError;

/// The identity of the restored member. The flag names match etcdutl's.
#[derive(Debug, Args)]
pub struct RestoreIdentity {
    /// Human-readable name for this member.
    #[arg(long, default_value = "default")]
    name: String,
    /// Initial cluster configuration for the restored cluster, as name=URL,name=URL.
    #[arg(long, default_value = "default=http://localhost:2380")]
    initial_cluster: String,
    /// Initial cluster token for the restored cluster.
    #[arg(long, default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// List of this member's peer URLs to advertise to the rest of the cluster.
    #[arg(long, default_value = "http://localhost:2380")]
    initial_advertise_peer_urls: String,
    /// Path to the output data directory; defaults to name.etcd.
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Path to the Raft log's directory; defaults to a directory inside the data directory.
    #[arg(long)]
    wal_dir: Option<PathBuf>,
}

/// Options that increase the revision, or the time that leases have left, during a restore.
#[derive(Debug, Args)]
pub(super) struct Bump {
    /// How much to increase the latest revision after restore.
    #[arg(long, default_value_t = 0)]
    bump_revision: u64,
    /// Mark the latest revision after restore as the point of scheduled compaction (required if
    /// --bump-revision > 0, disallowed otherwise).
    #[arg(long)]
    mark_compacted: bool,
    /// Give every lease at least this much time, such as 1h, so that none expires before `ctl
    /// migrate` runs.
    #[arg(long, value_parser = parse_grace)]
    lease_grace: Option<std::time::Duration>,
}

fn parse_grace(text: &str) -> Result<std::time::Duration, &'static str> {
    go_text::duration::parse_unsigned(text).map_err(|_| "expected a duration such as 1h")
}

/// Restores a snapshot to a new data directory.
#[derive(Debug, Args)]
pub(super) struct Restore {
    /// The snapshot file.
    file: PathBuf,
    #[command(flatten)]
    identity: RestoreIdentity,
    #[command(flatten)]
    bump: Bump,
    /// Ignore the snapshot's checksum (required if copied from a data directory).
    #[arg(long)]
    skip_hash_check: bool,
    /// Accepted for compatibility. It has no effect, because Engram does not memory-map the file.
    #[arg(long, default_value_t = 0, hide = true)]
    initial_memory_map_size: u64,
}

/// Imports the data of an etcd member.
#[derive(Debug, Args)]
pub(super) struct ImportFrom {
    /// A snapshot file, or the data directory of a stopped etcd.
    from: PathBuf,
    #[command(flatten)]
    identity: RestoreIdentity,
    #[command(flatten)]
    bump: Bump,
    /// Ignore the snapshot's checksum.
    #[arg(long)]
    skip_hash_check: bool,
    /// Path to the WAL directory of the imported etcd, if it is not inside its data directory.
    #[arg(long)]
    from_wal_dir: Option<PathBuf>,
}

impl Restore {
    pub(super) fn run(&self, states: StateOpeners) -> Result<(), ToolError> {
        let open = || source::open_snapshot(&self.file, self.skip_hash_check).map(History::from);
        restore(states, &self.identity, &self.bump, open)
    }
}

impl ImportFrom {
    pub(super) fn run(&self, states: StateOpeners) -> Result<(), ToolError> {
        let open = || match self.from.is_dir() {
            true => source::open_data_dir(&self.from, self.from_wal_dir.as_deref()),
            false => source::open_snapshot(&self.from, self.skip_hash_check).map(History::from),
        };
        restore(states, &self.identity, &self.bump, open)
    }
}

fn restore(
    states: StateOpeners,
    identity: &RestoreIdentity,
    bump: &Bump,
    open: impl FnOnce() -> Result<History, ToolError>,
) -> Result<(), ToolError> {
    if (bump.bump_revision > 0) != bump.mark_compacted {
        let text = "--mark-compacted required if --revision-bump > 0";
        return Err(ToolError::Usage(text.to_owned()));
    }
    let plan = identity.plan()?;
    let history = open()?;
    if bump.bump_revision > 0 && !history.later.commands.is_empty() {
        let text = "--bump-revision: etcd's database is behind its log: import without the flag, save \
                    a snapshot, and restore it with the flag";
        return Err(ToolError::Usage(text.to_owned()));
    }
    create_member(states, identity, &plan, |import, applied| {
        let store =
            replay(import_database(import, &history.database, bump)?, applied, &history.later)?;
        // A closed output must not undo the import.
        drop(history.later.print_remarks());
        Ok(store)
    })
}

/// Creates a member's data directory with the state that `fill` imports at the given log entry.
pub(super) fn create_member(
    states: StateOpeners,
    identity: &RestoreIdentity,
    plan: &RestorePlan,
    fill: impl FnOnce(Import, LogId) -> Result<store::Store, ToolError>,
) -> Result<(), ToolError> {
    let restored = build_state(plan)?;
    let data_dir = identity.data_dir();
    let locked = folder::create(&data_dir, identity.wal_dir.clone())?;
    let imported = (states.write)(&locked.state()).map_err(damaged_error).and_then(|engine| {
        let import = Import::new(engine, restored.applied, restored.membership.clone());
        fill(import.map_err(damaged_error)?, restored.applied)
    });
    let store = match imported {
        Ok(store) => store,
        Err(error) => {
            locked.abandon(&data_dir);
            return Err(error);
        }
    };
    // Order: the log is bound to the member's identity only after the state is durable.
    let log = RealLogFiles::open(&locked.log())?;
    raft::bind_restored(&log, &restored, plan.seed)
        .map_err(|error| ToolError::Damaged(error.to_string()))?;
    locked.finish()?;
    let reader = store.reader();
    line(format_args!(
        "restored revision {}, compacted {}, {} keys, {} leases",
        reader.revision(),
        reader.compacted_revision(),
        reader.key_count(),
        reader.leases().len()
    ))?;
    let wal_flag = identity.wal_dir.as_ref().map(|path| format!(" --wal-dir {}", path.display()));
    line(format_args!(
        "member {} of cluster {} is in {}; start it: engram server --name {} --data-dir {}{}",
        restored.member_id,
        restored.cluster_id,
        data_dir.display(),
        plan.name,
        data_dir.display(),
        wal_flag.unwrap_or_default()
    ))
}

/// Copies a validated database file into an import, finishes the import and returns the store.
pub(super) fn import_database(
    mut import: Import,
    database: &CheckedDatabase,
    bump: &Bump,
) -> Result<store::Store, ToolError> {
    let mut contents = bbolt::etcd::contents(database)?;
    if let Some(grace) = bump.lease_grace {
        contents
            .leases
            .iter_mut()
            .for_each(|it| it.remaining_ttl_s = it.ttl_s.max(grace.as_secs().cast_signed()));
    }
    // A restored or promoted store can have a revision above that of its last row.
    let mut newest = contents.compacted().unwrap_or(0);
    bbolt::etcd::each_change(database, &mut |change: HistoryChange<'_>| {
        newest = newest.max(change.main);
        import.change(change.name, change.value).map_err(damaged_error)
    })?;
    let mut head = imported_head(&contents);
    if bump.bump_revision > 0 {
        let bumped = i64::try_from(bump.bump_revision).ok().and_then(|by| newest.checked_add(by));
        let bumped = bumped.ok_or_else(|| {
            ToolError::Usage("--bump-revision raises the revision above its maximum".to_owned())
        })?;
        import.change(&marker_name(bumped), b"").map_err(damaged_error)?;
        head.compacted = Some(Revision(bumped));
    }
    import_leases_alarms_and_auth(&mut import, &contents).map_err(damaged_error)?;
    import.finish(head).map_err(damaged_error)
}

/// Compat: etcdutl marks a raised revision with an empty row that has this name.
pub(super) fn marker_name(revision: i64) -> Vec<u8> {
    [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat()
}

impl Bump {
    /// The options that leave the revision unchanged.
    pub(super) const NONE: Self =
        Self { bump_revision: 0, mark_compacted: false, lease_grace: None };
}

pub(super) fn imported_head(contents: &Contents) -> ImportedHead {
    ImportedHead {
        compacted: contents.compacted().map(Revision),
        finished: contents.finished_compaction.map(Revision),
        auth_enabled: contents.auth_enabled,
        auth_revision: contents.auth_revision,
    }
}

pub(super) fn import_leases_alarms_and_auth(
    import: &mut Import,
    contents: &Contents,
) -> Result<(), StorageError> {
    for lease in &contents.leases {
        import.lease(LeaseInfo {
            id: LeaseId(lease.id),
            granted_ttl_s: lease.ttl_s,
            remaining_ttl_s: lease.remaining_ttl_s,
        })?;
    }
    contents.records.iter().try_for_each(|(name, value)| import.record(name, value))?;
    contents.alarms.iter().try_for_each(|alarm| import.alarm(alarm))?;
    contents.users.iter().try_for_each(|user| import.user(user))?;
    contents.roles.iter().try_for_each(|role| import.role(role))
}

pub(super) fn damaged_error(error: StorageError) -> ToolError {
    ToolError::Damaged(error.to_string())
}

fn build_state(plan: &RestorePlan) -> Result<raft::RestoredState, ToolError> {
    raft::build_restored_state(plan).map_err(|error| ToolError::Usage(error.to_string()))
}

impl RestoreIdentity {
    /// Returns the path of the new data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.data_dir.clone().unwrap_or_else(|| Path::new(&format!("{}.etcd", self.name)).into())
    }

    /// Validates the identity flags and builds the restore plan. *Errors*: the messages are etcd's
    /// where etcd makes the same check.
    pub fn plan(&self) -> Result<RestorePlan, ToolError> {
        let initial_cluster = parse_initial_cluster(&self.initial_cluster)?;
        let own = parse_urls(&self.initial_advertise_peer_urls)?;
        let this = initial_cluster.iter().find(|member| member.name == self.name);
        let listed = this.map(|member| member.peer_urls.clone()).unwrap_or_default();
        if this.is_some() && !resolve_to_same_addresses(&own, &listed) {
            let list = |urls: &[String]| {
                urls.iter().map(|url| format!("{}={url}", self.name)).collect::<Vec<_>>().join(",")
            };
            return Err(ToolError::Usage(format!(
                "--initial-cluster has {} but missing from --initial-advertise-peer-urls={}",
                list(&listed),
                own.join(",")
            )));
        }
        let plan = RestorePlan {
            name: self.name.clone(),
            cluster_token: self.initial_cluster_token.clone(),
            initial_cluster,
            seed: rand::random(),
        };
        build_state(&plan).map(|_| plan)
    }
}

/// Returns whether two lists of URLs refer to the same addresses. Host names are resolved, so that
/// a name in one list can match an IP address in the other.
fn resolve_to_same_addresses(one: &[String], other: &[String]) -> bool {
    let read = |urls: &[String]| PeerUrl::parse_all(urls.iter().map(String::as_str));
    let (one, other) = (read(one), read(other));
    let resolve_all = |urls: &[PeerUrl]| -> Vec<Vec<PeerUrl>> {
        let found = |url: &PeerUrl| {
            let addresses = url.name().and_then(|name| name.to_socket_addrs().ok());
            let at = |address: SocketAddr| url.clone().with_address(address.ip());
            addresses.map_or_else(|| vec![url.clone()], |all| all.map(at).collect())
        };
        urls.iter().map(found).collect()
    };
    one == other || PeerUrl::have_same_endpoints(&resolve_all(&one), &resolve_all(&other))
}

/// Parses `--initial-cluster`, such as `a=http://one:2380,b=http://two:2380`. A repeated name gives
/// a member several URLs.
fn parse_initial_cluster(text: &str) -> Result<Vec<InitialMember>, ToolError> {
    let mut members: Vec<InitialMember> = Vec::new();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        let (name, url) = part.split_once('=').ok_or_else(|| {
            ToolError::Usage(format!("--initial-cluster: {part:?} is not name=URL"))
        })?;
        let url = parse_urls(url)?.remove(0);
        match members.iter_mut().find(|member| member.name == name) {
            Some(member) => member.peer_urls.push(url),
            None => members.push(InitialMember { name: name.to_owned(), peer_urls: vec![url] }),
        }
    }
    Ok(members)
}

/// Parses and validates comma-separated URLs. Compat: etcd requires a scheme, a host and a port,
/// and no path.
fn parse_urls(text: &str) -> Result<Vec<String>, ToolError> {
    let check = |url: &str| {
        let invalid = |problem: &str| ToolError::Usage(format!("{problem}: {url}"));
        let parsed: Uri = url.parse().map_err(|_| invalid("URL cannot be read"))?;
        match parsed.scheme_str() {
            Some("http" | "https") => {}
            _ => return Err(invalid("URL scheme must be http, https, unix, or unixs")),
        }
        if parsed.port().is_none() {
            return Err(invalid("URL address does not have the form \"host:port\""));
        }
        if !matches!(parsed.path(), "" | "/") || url.ends_with('/') {
            return Err(invalid("URL must not contain a path"));
        }
        Ok(url.to_owned())
    };
    text.split(',').map(|url| check(url.trim())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn initial_cluster_groups_urls_by_member_name_and_rejects_invalid_urls() {
        let members =
            parse_initial_cluster("a=http://a:1,b=http://b:2,a=http://a:3").expect("valid");
        let summary: Vec<_> =
            members.iter().map(|m| (m.name.as_str(), m.peer_urls.len())).collect();
        assert_eq!(summary, [("a", 2), ("b", 1)]);
        for wrong in ["a", "a=ftp://a:1", "a=http://a", "a=http://a:1/x", "a=http://a:1/"] {
            assert!(parse_initial_cluster(wrong).is_err(), "{wrong}");
        }
    }
}
