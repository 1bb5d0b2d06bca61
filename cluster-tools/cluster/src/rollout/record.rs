//! The record of the cluster's settings, which is encrypted with the cluster's key for Secrets.
//!
//! Invariant: a value is recorded only if all voters run with it. The record therefore never
//! chooses between servers, and it is first written when all of them support it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use serde::{Deserialize, Serialize};

use super::report::{UNSHARED_ADVICE, collect_reports};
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
/// If a server has reloaded one of their files, the joiner gets the new content.
pub(crate) async fn select_for_joiner(context: &ServerContext) -> Result<SharedSettings> {
    let store = context.store()?;
    update(&context.local, &store, &context.settings.running.shared()).await?;
    let voters = list_voters(&store).await?.unwrap_or_default();
    let reports = voters.iter().zip(collect_reports(&context.local, &voters).await);
    let reports = Vec::from_iter(reports.filter_map(|(server, it)| Some((server, it.ok()?))));
    let live = reports.iter().filter(|it| it.1.is_settled).map(|it| it.1.running.clone());
    let chosen = select_started(context, live.collect()).await?;
    let servers =
        reports.iter().map(|(server, it)| (&*server.name, &it.running, it.shared_in_use()));
    follow_reloads(chosen, servers)
}

/// Selects among the settings with which the `live` servers have started.
async fn select_started(
    context: &ServerContext,
    mut live: Vec<SharedSettings>,
) -> Result<SharedSettings> {
    let running = context.settings.running.shared();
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

/// Replaces the files that a server has reloaded, so that no joiner gets a removed token or CA.
/// Each server has its name, the settings of its start, and those in use.
fn follow_reloads<'a>(
    started: SharedSettings,
    servers: impl Iterator<Item = (&'a str, &'a SharedSettings, &'a SharedSettings)>,
) -> Result<SharedSettings> {
    let mut reloaded = SharedSettings::default();
    for (server, running, in_use) in servers {
        for (name, new) in &in_use.0 {
            let old = running.0.get(name);
            if old == Some(new) || old != started.0.get(name) {
                continue;
            }
            ensure!(
                reloaded.0.insert(name.clone(), new.clone()).is_none_or(|other| other == *new),
                "{server} and another server have reloaded different files for {name}: make them \
                 equal"
            );
        }
        reloaded.check_complete().map_err(|it| anyhow!("on {server}, {it}. {UNSHARED_ADVICE}"))?;
    }
    Ok(started.overlay(reloaded))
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

#[cfg(test)]
mod tests {
    use super::*;

    fn with_value(value: &str) -> SharedSettings {
        SharedSettings::capture(&[("store-arg".to_owned(), vec![format!("a={value}")])].into())
    }

    fn select(started: &str, servers: &[[&str; 2]]) -> Result<SharedSettings> {
        let all = Vec::from_iter(servers.iter().map(|it| it.map(with_value)));
        follow_reloads(with_value(started), all.iter().map(|[old, new]| ("s1", old, new)))
    }

    #[test]
    fn a_reload_replaces_only_the_content_with_which_that_server_started() {
        assert_eq!(select("a", &[["a", "a"], ["a", "b"], ["a", "b"]]).unwrap(), with_value("b"));
        assert_eq!(select("a", &[["a", "a"], ["other", "b"]]).unwrap(), with_value("a"));
    }

    #[test]
    fn no_winner_is_chosen_among_different_reloads() {
        assert!(select("a", &[["a", "b"], ["a", "c"]]).is_err());
    }
}
