//! A server's copy of the deny-list, and the way in which entries reach all servers.
//!
//! A command gives an entry to each server directly, which needs neither a quorum nor space in the
//! store. The store brings it to the servers that were away, to new servers and into backups.
//!
//! Invariant: copies are only merged, so deleting a record or a file never restores access.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use apiserver::rest::DenyList;
use futures::future::join_all;
use serde_json::{Value, from_value, to_value};
use server::Member;
use tokio::sync::watch;
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

use super::folder::{LocalServer, ServerFolder};
use super::keys::write_if_changed;
use super::records::StoreClient;
use super::revocation::{HolderKind, Revocation, Revocations};
use super::roster::{list_known_servers, read_records};
use super::settings::ServerRecord;

/// The management call that merges entries into a server's copy, and returns that copy.
pub(crate) const REVOCATIONS_CALL: &str = "v1/revocations";
pub(crate) const NODE_USER_PREFIX: &str = "system:node:";
const RECORDS: &str = "revoked/";
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// The deny-list that a running server enforces.
#[derive(Debug)]
pub(crate) struct ServerDenyList {
    entries: watch::Sender<Revocations>,
    /// The lock keeps an older copy from overwriting a newer one.
    path: Mutex<PathBuf>,
}

impl ServerDenyList {
    /// Reads the server's file. A damaged file must not cost the quorum, so the store replaces it.
    pub(crate) fn load(folder: &ServerFolder) -> Self {
        let entries = read_file(folder).unwrap_or_else(|error| {
            tracing::error!(error = format!("{error:#}"), "the deny-list is taken from the store");
            Revocations::default()
        });
        Self { entries: watch::Sender::new(entries), path: Mutex::new(path_in(folder)) }
    }

    /// Returns whether the certificates of a user of the store are revoked.
    pub(crate) fn denies_store_user(&self, user: &str) -> bool {
        let Some((name, _)) = user.split_once('@') else { return false };
        self.entries.borrow().denies(HolderKind::Application, name, user)
    }

    pub(crate) fn list_workers(&self) -> Vec<String> {
        let entries = self.entries.borrow();
        let workers = entries.iter().filter(|it| it.kind == HolderKind::Worker && !it.is_undone);
        workers.map(|it| it.name.clone()).collect()
    }

    /// Adopts the records that the member has applied, which needs no quorum.
    pub(crate) fn adopt_records(&self, member: &Member) -> Result<()> {
        read_records(member.reader(), RECORDS).map(|entries| self.merge(entries))
    }

    /// Serves [`REVOCATIONS_CALL`]. *Durability*: the entries are in the server's file.
    pub(crate) fn serve_call(&self, body: Value) -> Result<Value> {
        self.merge(from_value(body)?);
        block_in_place(|| self.save())?;
        Ok(to_value(self.list())?)
    }

    /// Adopts the entries of another running server.
    pub(crate) async fn adopt_copy(&self, local: &LocalServer, other: &ServerRecord) -> Result<()> {
        call_server(local, other, &[]).await.map(|entries| self.merge(entries))
    }

    /// Saves the entries for the server that takes this server's place in a recovery.
    pub(crate) fn save_in(self, folder: &ServerFolder) -> Result<()> {
        Self { path: Mutex::new(path_in(folder)), ..self }.save()
    }

    fn list(&self) -> Vec<Revocation> {
        self.entries.borrow().iter().cloned().collect()
    }

    fn merge(&self, entries: Vec<Revocation>) {
        for entry in entries {
            if self.entries.borrow().contains(&entry) {
                continue;
            }
            self.entries.send_modify(|all| all.merge([entry.clone()]));
            if self.entries.borrow().contains(&entry) {
                let Revocation { kind, name, is_undone, .. } = entry;
                tracing::info!(kind = kind.as_str(), name, is_undone, "the deny-list has changed");
            }
        }
    }

    fn save(&self) -> Result<()> {
        let path = self.path.lock().unwrap_or_else(PoisonError::into_inner);
        let entries = self.list();
        if entries.is_empty() && !path.exists() {
            return Ok(());
        }
        write_if_changed(&path, &(serde_json::to_string_pretty(&entries)? + "\n"))
    }
}

impl DenyList for ServerDenyList {
    fn denies_certificate(&self, user: &str, digest: &str) -> bool {
        match user.strip_prefix(NODE_USER_PREFIX) {
            Some(node) => self.denies_node(node),
            None => self.entries.borrow().denies(HolderKind::User, user, digest),
        }
    }

    fn denies_node(&self, node: &str) -> bool {
        self.entries.borrow().find(HolderKind::Worker, node).is_some()
    }
}

/// Keeps the server's copy, its file and the store's records equal, until the future is dropped.
pub(crate) async fn follow(
    list: &Arc<ServerDenyList>,
    local: &LocalServer,
    member: &Arc<Member>,
) -> Result<()> {
    loop {
        sleep(FOLLOW_INTERVAL).await;
        if let Err(error) = synchronize(Arc::clone(list), local, Arc::clone(member)).await {
            tracing::warn!(error = format!("{error:#}"), "cannot save the deny-list");
            sleep(RETRY_INTERVAL).await;
        }
    }
}

async fn synchronize(
    list: Arc<ServerDenyList>,
    local: &LocalServer,
    member: Arc<Member>,
) -> Result<()> {
    let store = StoreClient::in_process(&member);
    let reading = tokio::task::spawn_blocking(move || {
        let mut stored = Revocations::default();
        stored.merge(read_records(member.reader(), RECORDS)?);
        list.merge(stored.iter().cloned().collect());
        let mut missing = list.list();
        missing.retain(|entry| !stored.contains(entry));
        anyhow::Ok((missing, list.save()))
    });
    let (missing, saved) = reading.await??;
    for entry in &missing {
        if let Err(error) = write_record(&store, entry).await {
            // A store that is full cannot bring the entries to a server that has returned.
            exchange(local, &missing).await;
            return Err(error);
        }
    }
    saved
}

/// Merges an entry into its record. Needs a quorum.
pub(crate) async fn write_record(store: &StoreClient, entry: &Revocation) -> Result<()> {
    let key = format!("{RECORDS}{}", entry.kind.key_of(&entry.name));
    let writing = async {
        loop {
            let stored = store.get::<Revocation>(&key).await?;
            let mut merged = entry.clone();
            if let Some(stored) = &stored {
                merged.merge(stored.value.clone());
                if merged == stored.value {
                    return Ok(());
                }
            }
            if store.put_if(&key, &merged, stored.map_or(0, |it| it.revision)).await? {
                return Ok(());
            }
        }
    };
    timeout(CALL_TIMEOUT, writing).await.context("the store did not respond in time")?
}

/// The responses of all servers to [`REVOCATIONS_CALL`].
#[derive(Default)]
pub(crate) struct ServerCopies {
    pub(crate) merged: Revocations,
    /// The names of the servers that enforce the entries.
    pub(crate) enforcing: Vec<String>,
    /// A line for each of the other servers, with the cause.
    pub(crate) failures: Vec<String>,
}

/// Gives entries to all servers, and collects their copies.
pub(crate) async fn exchange(local: &LocalServer, entries: &[Revocation]) -> ServerCopies {
    let calls = list_known_servers(local).await.into_iter().map(|server| async move {
        let reply = call_server(local, &server, entries).await;
        (server.name, reply)
    });
    let mut copies = ServerCopies::default();
    for (name, reply) in join_all(calls).await {
        match reply {
            Ok(entries) => {
                copies.merged.merge(entries);
                copies.enforcing.push(name);
            }
            Err(error) => copies.failures.push(format!("NOT ENFORCED by {name}: {error:#}\n")),
        }
    }
    copies
}

async fn call_server(
    local: &LocalServer,
    server: &ServerRecord,
    entries: &[Revocation],
) -> Result<Vec<Revocation>> {
    let call = local.call(server.api_address(), REVOCATIONS_CALL, &entries);
    timeout(CALL_TIMEOUT, call).await.map_err(|_| anyhow!("it did not respond in time"))?
}

/// Reads the entries of the local server and of the store. Needs a quorum.
pub(crate) async fn read(local: &LocalServer, store: &StoreClient) -> Result<Revocations> {
    let mut entries = read_file(&local.folder)?;
    entries.merge(store.list(RECORDS, false).await?);
    Ok(entries)
}

/// Exempts a new credential from the revocation of its name, if there is one.
pub(crate) async fn exempt(
    local: &LocalServer,
    store: &StoreClient,
    revocation: Option<&Revocation>,
    credential: &str,
) -> Result<()> {
    let Some(mut entry) = revocation.cloned() else { return Ok(()) };
    if entry.reissued.insert(credential.to_owned()) {
        write_record(store, &entry).await?;
        // A server that misses this call reads the record.
        exchange(local, &[entry]).await;
    }
    Ok(())
}

fn read_file(folder: &ServerFolder) -> Result<Revocations> {
    let path = path_in(folder);
    let failed = || format!("cannot read {}", path.display());
    let mut entries = Revocations::default();
    if let Some(text) = durable::read_if_present(&path).with_context(failed)? {
        entries.merge(serde_json::from_str::<Vec<_>>(&text).with_context(failed)?);
    }
    Ok(entries)
}

/// Returns the path of the file, which is in `store/` so that it moves with the data.
fn path_in(folder: &ServerFolder) -> PathBuf {
    folder.store_dir().join("revoked.json")
}
