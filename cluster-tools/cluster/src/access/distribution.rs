//! Changes the keyring on all servers.
//!
//! Order: every server saves a proposed keyring beside its own. A conditional write of its digest
//! to the store then commits it, which only one of several commands can do. Then the servers
//! install it. Any server can therefore continue the work of a command that was interrupted.
//!
//! Invariants: a server installs only the committed keyring, and never one that lacks any of its
//! encryption keys. Keys are sent to the recorded servers, and no call here returns a key.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use api_storage::encryption::EncryptionConfiguration;
use futures::future::try_join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, from_value, to_value};
use tokio::task::block_in_place;

use super::rotation_plan::{
    KeyringRecord, KeyringState, KeyringView, RotationRejection, check_successor, check_voters,
};
use super::secrets;
use crate::context::{ServerContext, StartStage};
use crate::folder::LocalServer;
use crate::keys::{Keyring, RotationTarget, write_pki};
use crate::management::reject;
use crate::records::StoreClient;
use crate::settings::ServerRecord;

const STATE_CALL: &str = "v1/keyring-state";
const PROPOSE_CALL: &str = "v1/propose-keyring";
const INSTALL_CALL: &str = "v1/install-keyring";
/// The management calls that [`serve_call`] handles.
pub(crate) const CALLS: [&str; 4] = [STATE_CALL, PROPOSE_CALL, INSTALL_CALL, secrets::REWRITE_CALL];
const RECORD: &str = "keyring";
const PROPOSAL_PREFIX: &str = "keyring-proposed-";

/// A command's view of the committed keyring.
pub(super) struct CommittedKeyring<'a> {
    local: &'a LocalServer,
    pub(super) keyring: Keyring,
    pub(super) rotating: Option<RotationTarget>,
    /// The revision of the record, or 0 if there is none.
    revision: i64,
}

impl<'a> CommittedKeyring<'a> {
    /// Finds the committed keyring, and changes nothing. *Errors*: a server does not respond.
    pub(super) async fn read(local: &'a LocalServer, target: RotationTarget) -> Result<Self> {
        let store = local.store().await?;
        let record =
            store.get::<KeyringRecord>(RECORD).await.context("the cluster has no quorum")?;
        let servers = list_all_servers(&store).await?;
        let states: Vec<KeyringState> = call_all(local, &servers, STATE_CALL, &()).await?;
        let revision = record.as_ref().map_or(0, |it| it.revision);
        let record = record.map(|it| it.value);
        let installed = Keyring::load(&local.folder.0)?;
        let pending = record.as_ref().filter(|it| it.generation > installed.generation);
        let path = pending.map(|it| proposal_path(&local.folder.0, &it.digest));
        let proposal = path.filter(|it| it.exists()).map(|it| Keyring::read(&it)).transpose()?;
        let states = servers.into_iter().map(|it| it.name).zip(states).collect();
        let (keyring, rotating) =
            KeyringView { record, installed, proposal, states }.decide(target)?;
        Ok(Self { local, keyring, rotating, revision })
    }

    /// Gives the next generation to all servers, which do not use it before [`Self::commit`].
    pub(super) async fn propose(&mut self, target: RotationTarget) -> Result<()> {
        let next = self.keyring.advance(target)?;
        let servers = list_all_servers(&self.local.store().await?).await?;
        call_all::<()>(self.local, &servers, PROPOSE_CALL, &next).await?;
        (self.keyring, self.rotating) = (next, Some(target));
        Ok(())
    }

    /// Writes the record, unless it is up to date. *Errors*: another command has changed it.
    pub(super) async fn commit(&mut self) -> Result<()> {
        let (store, digest, rotating) =
            (self.local.store().await?, self.keyring.digest(), self.rotating);
        let record = KeyringRecord { generation: self.keyring.generation, digest, rotating };
        let find_revision = async || {
            let stored = store.get::<KeyringRecord>(RECORD).await?;
            let is_same =
                |it: &KeyringRecord| it.digest == record.digest && it.rotating == rotating;
            anyhow::Ok(stored.filter(|it| is_same(&it.value)).map(|it| it.revision))
        };
        if find_revision().await?.is_none() {
            store.put_if(RECORD, &record, self.revision).await?;
        }
        self.revision = find_revision()
            .await?
            .map_or_else(|| reject(RotationRejection::Conflict.to_string()), Ok)?;
        Ok(())
    }

    /// Installs the keyring on all servers, and returns for how long they all have had it.
    pub(super) async fn install(&self) -> Result<Duration> {
        let store = self.local.store().await?;
        let servers = list_all_servers(&store).await?;
        let states: Vec<KeyringState> =
            call_all(self.local, &servers, INSTALL_CALL, &self.keyring).await?;
        // A server that is recorded after this check gets its keyring from one of these servers.
        ensure!(
            self.local.store().await?.servers().await? == servers,
            "a server has joined or left"
        );
        Ok(Duration::from_secs(states.iter().map(|state| state.age_s).min().unwrap_or(0)))
    }
}

/// Lists the servers. *Errors*: a voter is not among them, so that new CAs would cut it off.
async fn list_all_servers(store: &StoreClient) -> Result<Vec<ServerRecord>> {
    let (members, servers) = (store.members().await?, store.servers().await?);
    check_voters(&members, &servers)?;
    Ok(servers)
}

async fn call_all<T: DeserializeOwned>(
    local: &LocalServer,
    servers: &[ServerRecord],
    call: &str,
    body: &impl Serialize,
) -> Result<Vec<T>> {
    let calls = servers.iter().map(|server| async move {
        local.call(server.api_address(), call, body).await.with_context(|| {
            format!("a rotation needs the server {:?}, unless you remove it", server.name)
        })
    });
    try_join_all(calls).await
}

/// Serves one of [`CALLS`].
pub(crate) async fn serve_call(context: &ServerContext, call: &str, body: Value) -> Result<Value> {
    ensure!(context.has_reached(StartStage::Ready), "it is still starting");
    let folder = &context.local.folder.0;
    let read_keyring = || Keyring::parse(&body.to_string());
    match call {
        secrets::REWRITE_CALL => {
            return Ok(to_value(secrets::rewrite_page(context, from_value(body)?).await?)?);
        }
        PROPOSE_CALL => {
            let keyring = read_keyring()?;
            block_in_place(|| keyring.write(&proposal_path(folder, &keyring.digest())))?;
            return Ok(Value::Null);
        }
        INSTALL_CALL => {
            let keyring = read_keyring()?;
            let record = context.store()?.get::<KeyringRecord>(RECORD).await?;
            if record.is_none_or(|record| record.value.digest != keyring.digest()) {
                return reject(RotationRejection::Conflict.to_string());
            }
            block_in_place(|| install_locally(context, &keyring))?;
        }
        _ => {}
    }
    let keyring = Keyring::load(folder)?;
    let age_s =
        Keyring::path(folder).metadata()?.modified()?.elapsed().unwrap_or_default().as_secs();
    Ok(to_value(KeyringState { generation: keyring.generation, digest: keyring.digest(), age_s })?)
}

fn install_locally(context: &ServerContext, new: &Keyring) -> Result<()> {
    /// Keeps a delayed call from overwriting the keyring of a later call.
    static INSTALLING: std::sync::Mutex<()> = std::sync::Mutex::new(());
    let _installing = INSTALLING.lock();
    let folder = &context.local.folder.0;
    let old = Keyring::load(folder)?;
    if old.digest() != new.digest() {
        check_successor(&old, new).or_else(|rejection| reject(rejection.to_string()))?;
        new.save(folder)?;
        tracing::info!(generation = new.generation, "installed a new keyring");
    }
    write_pki(folder, &context.local.names())?;
    // The API server would reload its file too, but the caller must know that it has the keys.
    if let Some(storage) = context.encrypted_storage.get() {
        storage.set_configuration(EncryptionConfiguration::parse(&new.encryption_configuration())?);
    }
    for entry in std::fs::read_dir(folder)?.flatten() {
        if entry.file_name().to_string_lossy().starts_with(PROPOSAL_PREFIX)
            && Keyring::read(&entry.path()).is_ok_and(|it| it.generation <= new.generation)
        {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn proposal_path(folder: &Path, digest: &str) -> PathBuf {
    folder.join(format!("{PROPOSAL_PREFIX}{digest}.json"))
}
