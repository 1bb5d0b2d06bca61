//! A server's folder, and the state in its `server.json`.
//!
//! Invariants: `server.json` is written before the other files and removed after them, so files
//! without it are not Engram's; only the holder of the folder's lock writes it.

use std::fs::{self, File, TryLockError};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use member::repair::CONTACTS_FILE;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use system::exec;

use super::config_file::GivenSettings;
use super::keys::{CaName, PkiPaths, ServerNames, write_pki};
use super::management::client;
use super::records::StoreClient;
use super::settings::{ClusterSettings, ServerRecord};

/// The default folder of root.
pub(crate) const SYSTEM_FOLDER: &str = "/var/lib/engram/cluster";
const STATE_FILE: &str = "server.json";
const STATE_VERSION: u64 = 1;
/// The files that `init` and `join` create before the store member exists, in the order of removal.
const SETUP_FILES: [&str; 5] = [CONTACTS_FILE, "kubeconfig", "pki", "keyring.json", STATE_FILE];

/// The absolute path of a server's folder, which need not exist.
#[derive(Debug, Clone)]
pub(crate) struct ServerFolder(pub(crate) PathBuf);

impl ServerFolder {
    pub(crate) fn new(given: Option<PathBuf>) -> Result<Self> {
        let is_root = rustix::process::geteuid().is_root();
        let default = if is_root { SYSTEM_FOLDER } else { "engram-cluster" };
        let path = std::path::absolute(given.unwrap_or_else(|| default.into()))?;
        // The paths of certificates are passed to flags that take comma-separated lists.
        let is_plain = path.to_str().is_some_and(|text| !text.contains(','));
        ensure!(is_plain, "--data-dir needs a path in UTF-8 without a comma, unlike {path:?}");
        Ok(Self(path))
    }

    /// Returns the folder that a command without `--data-dir` uses.
    pub(crate) fn from_environment() -> Result<Self> {
        Self::new(
            std::env::var_os("ENGRAM_CLUSTER_DIR").filter(|it| !it.is_empty()).map(Into::into),
        )
    }

    /// Returns the data directory of the store member.
    pub(crate) fn store_dir(&self) -> PathBuf {
        self.0.join("store")
    }

    pub(crate) fn raft_dir(&self) -> PathBuf {
        self.store_dir().join("member/raft")
    }

    /// Returns whether the store member has got its identity.
    pub(crate) fn has_member(&self) -> bool {
        self.raft_dir().join("identity").exists()
    }

    pub(crate) fn pki(&self) -> PkiPaths {
        PkiPaths::new(&self.0)
    }

    /// Replaces this process with `engram cluster run` for this folder, which releases the locks
    /// and ports of this process. Returns only if that fails.
    pub(crate) fn exec_server(&self) -> std::io::Error {
        let command = ["cluster", "run", "--data-dir"].map(std::ffi::OsStr::new);
        exec::replace_process(command.into_iter().chain([self.0.as_os_str()]), None)
    }

    /// Creates the folder if necessary, and locks it until the result is dropped.
    pub(crate) fn lock(&self) -> Result<FolderLock> {
        let is_new = !self.0.exists();
        let opened = self.0.parent().map_or(Ok(()), fs::create_dir_all);
        let opened = opened.and_then(|()| durable::make_folder(&self.0));
        let file = opened.and_then(|()| File::open(&self.0));
        let file = file.with_context(|| format!("cannot open {self}"))?;
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => bail!("the server in {self} is already running"),
            locked => locked.with_context(|| format!("cannot lock {self}"))?,
        }
        let is_private = file.metadata()?.mode() & 0o002 == 0;
        ensure!(is_private, "every user can write to {self}: choose another --data-dir");
        if is_new && let Some(Ok(parent)) = self.0.parent().map(File::open) {
            parent.sync_all()?;
        }
        Ok(FolderLock { created: is_new.then(|| self.0.clone()), _file: file })
    }

    /// Reads the server of this folder, if there is one.
    pub(crate) fn find_server(&self) -> Result<Option<LocalServer>> {
        let path = self.0.join(STATE_FILE);
        let state = read_state(&path).with_context(|| format!("cannot read {}", path.display()))?;
        Ok(state.map(|state| LocalServer { folder: self.clone(), state }))
    }

    pub(crate) fn read_server(&self) -> Result<LocalServer> {
        self.find_server()?.with_context(|| {
            format!(
                "{self} holds no server: check --data-dir, or run `engram cluster init` or `join`"
            )
        })
    }

    /// Reads the server for a command, and renews the certificates with which commands connect.
    pub(crate) fn open(&self) -> Result<LocalServer> {
        let local = self.read_server()?;
        write_pki(&self.0, &local.names())?;
        Ok(local)
    }

    /// Rejects a folder without a server in which a new server would overwrite a file.
    pub(crate) fn ensure_unused(&self) -> Result<()> {
        for name in SETUP_FILES.into_iter().chain(["store"]) {
            let exists = self.0.join(name).symlink_metadata().is_ok();
            ensure!(!exists, "{self} holds {name}, but no server: choose another --data-dir");
        }
        Ok(())
    }

    /// Removes a server that never became a member.
    pub(crate) fn discard_setup(&self) -> Result<()> {
        ensure!(!self.has_member(), "{self} holds the data of a store member");
        let paths = ["store"].into_iter().chain(SETUP_FILES).map(|name| self.0.join(name));
        for path in paths.filter(|path| path.exists()) {
            let removed =
                if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            removed.with_context(|| format!("cannot remove {}", path.display()))?;
        }
        Ok(())
    }
}

impl std::fmt::Display for ServerFolder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.display().fmt(f)
    }
}

/// The lock of a folder. Dropping it removes a folder that was created for it and is still empty.
pub(crate) struct FolderLock {
    created: Option<PathBuf>,
    _file: File,
}

impl Drop for FolderLock {
    fn drop(&mut self) {
        drop(self.created.as_ref().map(fs::remove_dir));
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ServerPhase {
    /// `init` has begun. Only in this phase may a start create a new store.
    Creating,
    /// `join` has begun.
    Joining,
    Member,
    Removed,
}

/// The content of `server.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServerState {
    version: u64,
    pub(crate) phase: ServerPhase,
    pub(crate) server: ServerRecord,
    pub(crate) cluster: ClusterSettings,
    pub(crate) given: GivenSettings,
    /// The value of `--certificate-lifetime` at the last start.
    pub(crate) certificate_lifetime_s: Option<u64>,
    /// The peer URLs of the voters when this server joined.
    pub(crate) join_peer_urls: Vec<String>,
    /// The tokens from `init --keys` that the cluster does not accept yet.
    #[serde(default)]
    pub(crate) prepared_tokens: PreparedTokens,
}

/// The secrets of join tokens that were chosen before the cluster existed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PreparedTokens {
    pub(crate) server: Option<String>,
    pub(crate) node: Option<String>,
}

impl ServerState {
    pub(crate) fn new(
        phase: ServerPhase,
        server: ServerRecord,
        cluster: ClusterSettings,
        given: GivenSettings,
    ) -> Self {
        let (version, join_peer_urls) = (STATE_VERSION, Vec::new());
        Self {
            version,
            phase,
            server,
            cluster,
            given,
            certificate_lifetime_s: None,
            join_peer_urls,
            prepared_tokens: PreparedTokens::default(),
        }
    }
}

/// The server on this machine, whose files authenticate its process and the commands.
#[derive(Debug, Clone)]
pub(crate) struct LocalServer {
    pub(crate) folder: ServerFolder,
    pub(crate) state: ServerState,
}

impl LocalServer {
    /// Writes `server.json`, unless it is up to date. *Durability*: atomic and synced.
    pub(crate) fn save(&self) -> Result<()> {
        let path = self.folder.0.join(STATE_FILE);
        if read_state(&path).is_ok_and(|saved| saved.as_ref() == Some(&self.state)) {
            return Ok(());
        }
        let text = serde_json::to_string_pretty(&self.state)? + "\n";
        durable::replace(&path, &text).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Returns the settings that determine this server's certificates.
    pub(crate) fn names(&self) -> ServerNames {
        let ServerState { server, cluster, certificate_lifetime_s: own_s, .. } = &self.state;
        ServerNames {
            name: server.name.clone(),
            address: server.address,
            sans: server.tls_sans.clone(),
            api_port: server.api_port,
            service_ips: cluster.service_ranges.iter().filter_map(|it| it.hosts().next()).collect(),
            store_only: cluster.store_only,
            lifetime: Duration::from_secs(own_s.unwrap_or(cluster.certificate_lifetime_s)),
        }
    }

    /// Connects to this server's store member.
    pub(crate) async fn store(&self) -> Result<StoreClient> {
        self.store_of(&self.state.server).await
    }

    /// Connects to the store member of any server.
    pub(crate) async fn store_of(&self, server: &ServerRecord) -> Result<StoreClient> {
        let (pki, name, address) = (self.folder.pki(), &server.name, server.client_address());
        let tls = move || client::load_tls(pki.ca(CaName::Store), &pki.store_admin());
        StoreClient::connect(address, tls).await.with_context(|| {
            format!("the server {name:?} is stopped or has no quorum: cannot connect to {address}")
        })
    }

    /// Calls the management service on the API port of any server.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        address: SocketAddr,
        call: &str,
        body: &impl Serialize,
    ) -> Result<T> {
        client::call(&self.folder.pki(), address, call, serde_json::to_value(body)?).await
    }
}

fn read_state(path: &Path) -> Result<Option<ServerState>> {
    let Some(text) = durable::read_if_present(path)? else { return Ok(None) };
    let value: Value = serde_json::from_str(text.trim_start_matches('\u{feff}'))?;
    let version = value.get("version").and_then(Value::as_u64);
    ensure!(version <= Some(STATE_VERSION), "a newer release of Engram wrote it");
    Ok(Some(serde_json::from_value(value)?))
}

/// The error of a server that cannot run until an operator acts, so a restart does not help.
#[derive(Debug)]
pub(crate) struct NeedsOperator(pub(crate) String);

impl std::fmt::Display for NeedsOperator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// The error with which the server of a folder stops in order to start again, and the reason.
#[derive(Debug)]
pub(crate) struct RestartRequested(pub(crate) ServerFolder, pub(crate) &'static str);

impl std::fmt::Display for RestartRequested {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the server restarts {}", self.1)
    }
}

pub(crate) fn save_phase(folder: &ServerFolder, phase: ServerPhase) -> Result<LocalServer> {
    update_state(folder, |state| state.phase = phase)
}

/// Changes `server.json` for one of the tasks of the running server.
pub(crate) fn update_state(
    folder: &ServerFolder,
    change: impl FnOnce(&mut ServerState),
) -> Result<LocalServer> {
    static UPDATING: std::sync::Mutex<()> = std::sync::Mutex::new(());
    let _updating = UPDATING.lock();
    let mut local = folder.read_server()?;
    change(&mut local.state);
    local.save().map(|()| local)
}
