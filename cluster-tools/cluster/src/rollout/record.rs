//! The record of the cluster's settings, which is encrypted with the cluster's key for Secrets.
//!
//! Invariant: a value is recorded only if all voters run with it. The record therefore never
//! chooses between servers, and it is first written when all of them support it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, Serialize};

use super::report::collect_reports;
use crate::context::{ServerContext, StartStage};
use crate::folder::LocalServer;
use crate::keys::Keyring;
use crate::records::{StoreClient, find_member};
use crate::settings::ServerRecord;
use crate::shared_settings::SharedSettings;

const RECORD: &str = "settings";
const UPDATE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct SealedSettings {
    key: String,
    data: String,
}

impl SealedSettings {
    fn open(&self, keyring: &Keyring) -> Option<SharedSettings> {
        let key = keyring.encryption_keys().find(|it| it.name == self.key)?;
        serde_json::from_slice(&key.open(&self.data)?).ok()
    }
}

/// Reads the record. Needs a quorum.
pub(super) async fn read(
    local: &LocalServer,
    store: &StoreClient,
) -> Result<Option<SharedSettings>> {
    let Some(stored) = store.get::<SealedSettings>(RECORD).await? else { return Ok(None) };
    let settings = stored.value.open(&Keyring::load(&local.folder.0)?);
    settings.context("cannot decrypt the record of the cluster's settings").map(Some)
}

/// Returns the cluster's settings, or `None` if its servers have not agreed on any yet.
pub(crate) async fn find_agreed(context: &ServerContext) -> Result<Option<SharedSettings>> {
    let store = context.store()?;
    match store.members().await?.iter().filter(|it| !it.is_learner).count() {
        1 => Ok(Some(context.settings.running.shared())),
        _ => read(&context.local, &store).await,
    }
}

/// Returns the settings for a joining server: those on which the running voters agree, since a dead
/// voter keeps the record from changing. Otherwise they are those of the running voter that is
/// closest to the record, because a mix of several servers' values may be invalid or less strict.
pub(crate) async fn select_for_joiner(context: &ServerContext) -> Result<SharedSettings> {
    let store = context.store()?;
    let running = context.settings.running.shared();
    update(&context.local, &store, &running).await?;
    let voters = list_voters(&store).await?.unwrap_or_default();
    let mut live = Vec::new();
    for (server, report) in voters.iter().zip(collect_reports(&context.local, &voters).await) {
        let Ok(report) = report else { continue };
        // The joiner must not get a policy, a CA or a token that a server has replaced.
        let in_use = report.in_use.as_ref().map_or(&report.running, |it| &it.shared);
        if let Some(name) = in_use.list_differences(&report.running).first() {
            bail!(
                "a file of {name} has been edited or renewed on {0} since its start: remove any \
                 dead server, and run `engram cluster settings apply` on {0}",
                server.name
            );
        }
        live.extend(report.is_settled.then_some(report.running));
    }
    let is_changing = context.settings.changing.try_lock().is_err();
    ensure!(!live.is_empty() || !is_changing, "the server is trying new settings");
    live.sort_by_key(|it| *it != running);
    if let Some(common) = SharedSettings::find_common(&live) {
        return Ok(common);
    }
    let recorded = find_agreed(context).await?.unwrap_or_else(|| running.clone());
    let closest = live.iter().min_by_key(|it| it.list_differences(&recorded).len());
    let mut chosen = closest.unwrap_or(&running).clone();
    chosen.0.retain(|name, _| {
        let has_name = |settings: &SharedSettings| settings.0.contains_key(name);
        !name.starts_with("tls-san=") || has_name(&recorded) || live.iter().all(has_name)
    });
    Ok(chosen)
}

/// Records the settings on which all voters agree, unless `candidate` is recorded already.
/// Also replaces an outdated encryption key.
pub(super) async fn update(
    local: &LocalServer,
    store: &StoreClient,
    candidate: &SharedSettings,
) -> Result<()> {
    // Order: the record is read first, so that an outdated agreement cannot replace a newer one.
    let stored = store.get::<SealedSettings>(RECORD).await?;
    let (sealed, revision) = stored.map(|it| (it.value, it.revision)).unwrap_or_default();
    let keyring = Keyring::load(&local.folder.0)?;
    let key = keyring.encryption_keys().next().context("the keyring has no encryption key")?;
    let recorded = sealed.open(&keyring);
    let mut agreed = None;
    if recorded.as_ref() != Some(candidate) {
        let all = Option::<Vec<_>>::from_iter(list_running(local, store).await?);
        // One lasting difference must not keep another setting, such as a removed token, recorded.
        agreed = all.and_then(|all| {
            SharedSettings::find_common(&all)
                .or_else(|| recorded.as_ref().map(|it| it.replace_agreed(&all)))
        });
    }
    let Some(settings) = agreed.as_ref().or(recorded.as_ref()) else { return Ok(()) };
    if recorded.as_ref() == Some(settings) && sealed.key == key.name {
        return Ok(());
    }
    let data = key.seal(&serde_json::to_vec(settings)?)?;
    store.put_if(RECORD, &SealedSettings { key: key.name.clone(), data }, revision).await.map(drop)
}

/// Returns the settings of each voter, or `None` for a voter that is not ready.
async fn list_running(
    local: &LocalServer,
    store: &StoreClient,
) -> Result<Vec<Option<SharedSettings>>> {
    let voters = list_voters(store).await?.unwrap_or_default();
    let reports = collect_reports(local, &voters).await.into_iter();
    Ok(reports.map(|it| it.ok().filter(|it| it.is_settled).map(|it| it.running)).collect())
}

/// Lists the servers that vote, or returns `None` if a voter belongs to no server.
pub(super) async fn list_voters(store: &StoreClient) -> Result<Option<Vec<ServerRecord>>> {
    let mut members = store.members().await.context("the cluster has no quorum")?;
    members.retain(|it| !it.is_learner);
    let mut servers = store.servers().await?;
    servers.retain(|it| find_member(&members, it).is_some());
    Ok((servers.len() == members.len()).then_some(servers))
}

/// Keeps the record current while this server leads the store.
pub(crate) async fn maintain(context: Arc<ServerContext>) -> Result<()> {
    context.wait_for(StartStage::Ready).await;
    let running = context.settings.running.shared();
    loop {
        if context.member.get().is_some_and(|it| it.leadership().is_leader)
            && let Err(error) = update(&context.local, &context.store()?, &running).await
        {
            tracing::info!(error = format!("{error:#}"), "cannot record the settings yet");
        }
        tokio::time::sleep(UPDATE_INTERVAL).await;
    }
}
