//! A server's side of a change of settings: it checks them, and restarts with them on trial.
//!
//! Invariant: new settings are saved only after the server was ready with them. A start removes the
//! trial's file first, so the start after a failure or a crash has the earlier settings.

use std::mem::ManuallyDrop;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use controllers::joining::ClusterApi;
use futures::TryFutureExt as _;
use serde::{Deserialize, Serialize};
use system::signals;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use super::record::list_voters;
use super::report::{FAILURE_FILE, collect_reports};
use crate::config_file::ReceivedSettings;
use crate::context::{ServerContext, StartStage};
use crate::folder::{LocalServer, NeedsOperator, RestartRequested, ServerFolder, update_state};
use crate::parts::ServerParts;
use crate::shared_settings::SharedSettings;

pub(crate) const CHECK_CALL: &str = "v1/check-settings";
pub(crate) const TRY_CALL: &str = "v1/try-settings";
pub(super) const READY_TIMEOUT: Duration = Duration::from_secs(300);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const TRIAL_FILE: &str = "trial.json";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases?limit=1";

#[derive(Serialize, Deserialize)]
pub(crate) struct TrialRequest {
    /// The run for which the change was planned. A repeated or late request has no effect.
    pub(super) run_id: u64,
    /// The settings of the next start that the plan has seen. A later edit must not be cancelled.
    pub(super) pending: SharedSettings,
    pub(super) settings: SharedSettings,
}

/// Serves [`CHECK_CALL`]: returns the reason why the server would not start with these settings,
/// or with its own. A child process parses them, so that the running parts are not affected.
pub(crate) async fn find_mistake(
    folder: &ServerFolder,
    settings: Option<SharedSettings>,
) -> Result<Option<String>> {
    let mut command = tokio::process::Command::new("/proc/self/exe");
    command.arg0("engram").args(["cluster", "settings", "check", "--data-dir"]).arg(&folder.0);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn().context("cannot check the settings")?;
    if let Some(mut input) = child.stdin.take() {
        // A child that exits without its input reports the reason itself.
        drop(input.write_all(&serde_json::to_vec(&settings)?).await);
    }
    let output = child.wait_with_output().await?;
    let code = output.status.code().context("the check of the settings was killed")?;
    let message = String::from_utf8_lossy(&output.stderr);
    Ok((code != 0).then(|| message.trim().trim_start_matches("engram: ").to_owned()))
}

/// Runs in the child process of [`find_mistake`].
pub(super) fn check(mut local: LocalServer) -> Result<()> {
    if let Some(settings) = serde_json::from_reader(std::io::stdin().lock())? {
        local.state.given.enforce(settings)?;
    }
    ServerParts::configure(&local, local.state.given.resolve()?).map(drop)
}

/// Serves [`TRY_CALL`]: restarts the server with new settings, if all other voters are ready.
pub(crate) async fn begin(context: &ServerContext, request: TrialRequest) -> Result<()> {
    let local = &context.local;
    // Order: the server reports its restart before it reads the others' reports. Of two servers
    // that two commands restart at once, at least one therefore sees the other.
    let changing = timeout(Duration::from_secs(1), context.settings.changing.lock()).await;
    let changing = changing.ok().context("another command is changing its settings")?;
    ensure!(request.run_id == context.settings.id, "it has restarted since the plan was made");
    let mut others = list_voters(&context.store()?).await?.context("a voter is not a server")?;
    others.retain(|it| it.id != local.state.server.id);
    for (server, report) in others.iter().zip(collect_reports(local, &others).await) {
        ensure!(report?.is_settled, "{} is not ready", server.name);
    }
    ensure!(!context.shutdown.is_cancelled(), "it is stopping");
    let mut given = local.state.given.clone();
    given.enforce(request.settings)?;
    // Order: an edit after `enforce` takes effect, and this check finds any edit before it.
    let pending = local.state.given.resolve()?.shared();
    ensure!(pending == request.pending, "its files have been edited since the plan was made");
    // The file is usually missing.
    drop(std::fs::remove_file(path_of(&local.folder, FAILURE_FILE)));
    durable::replace(
        &path_of(&local.folder, TRIAL_FILE),
        &serde_json::to_string(&given.received)?,
    )?;
    std::mem::forget(changing);
    signals::mark_restarting();
    let restart = RestartRequested(local.folder.clone(), "with new settings");
    // If the queue is full, a failure already stops the server.
    drop(context.failures.try_send(anyhow::Error::msg(restart)));
    Ok(())
}

/// Returns the settings that the previous run has left for a trial, at most once.
pub(crate) fn take(folder: &ServerFolder) -> Result<Option<ReceivedSettings>> {
    let path = path_of(folder, TRIAL_FILE);
    let Some(text) = durable::read_if_present(&path)? else { return Ok(None) };
    std::fs::remove_file(path)?;
    Ok(serde_json::from_str(&text).ok())
}

/// Saves the settings on trial once the server is ready, or stops a server that takes too long.
pub(crate) fn supervise(context: &Arc<ServerContext>) -> Result<()> {
    let changing = Arc::clone(&context.settings.changing).try_lock_owned()?;
    let own = Arc::clone(context);
    let trial = async move {
        let ready = timeout(READY_TIMEOUT, wait_until_usable(&own)).await;
        ready.ok().context("the server was not ready within five minutes")??;
        save_received(&own.local)
    };
    // Order: the node learns of the restart before it stops, so it leaves its pods running.
    context.spawn(unlock_on_success(changing, trial.inspect_err(|_| signals::mark_restarting())));
    Ok(())
}

/// Keeps the lock for good if the `trial` fails or is cancelled. The server still responds until it
/// has stopped, and must not report settings as saved that it is about to give up.
fn unlock_on_success(
    changing: OwnedMutexGuard<()>,
    trial: impl Future<Output = Result<()>>,
) -> impl Future<Output = Result<()>> {
    let changing = ManuallyDrop::new(changing);
    async move { trial.await.map(|()| drop(ManuallyDrop::into_inner(changing))) }
}

/// Saves which received settings a start without a trial has replaced, once the server is ready.
pub(crate) async fn save_when_ready(context: Arc<ServerContext>) -> Result<()> {
    context.wait_for(StartStage::Ready).await;
    let local = &context.local;
    let is_saved = |it: LocalServer| it.state.given.received == local.state.given.received;
    // A full disk must not stop the server. Its next start tries again.
    if !local.folder.read_server().is_ok_and(is_saved)
        && let Err(error) = save_received(local)
    {
        tracing::warn!(error = format!("{error:#}"), "cannot save the settings");
    }
    Ok(())
}

fn save_received(LocalServer { folder, state }: &LocalServer) -> Result<()> {
    update_state(folder, |saved| saved.given.received = state.given.received.clone()).map(drop)
}

/// Waits until the server is ready, and serves Leases. Without them, the controllers would move to
/// other servers, and stop only when the change has reached the last one.
async fn wait_until_usable(context: &ServerContext) -> Result<()> {
    context.wait_for(StartStage::Ready).await;
    if context.local.state.cluster.store_only {
        return Ok(());
    }
    let api = ClusterApi::open(&context.local.folder.pki().admin_kubeconfig(), None).await?;
    while let Err(error) = api.get(LEASES).await {
        ensure!(error.is_temporary(), "it serves no Leases, which the controllers need: {error}");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}

/// Adds a restart to the error that ended a trial, if the `earlier` settings are still saved.
pub(crate) fn revert(
    folder: &ServerFolder,
    earlier: &ReceivedSettings,
    error: anyhow::Error,
) -> anyhow::Error {
    let is_open = folder.read_server().is_ok_and(|it| it.state.given.received == *earlier);
    if !is_open || error.is::<NeedsOperator>() || error.is::<RestartRequested>() {
        return error;
    }
    let text = format!("{error:#}; it has returned to its earlier settings");
    // Without the file, the command still reports that the settings do not apply.
    drop(durable::replace(&path_of(folder, FAILURE_FILE), &text));
    error.context(RestartRequested(folder.clone(), "with its earlier settings"))
}

fn path_of(folder: &ServerFolder, name: &str) -> PathBuf {
    folder.pki().pki_folder().join(name)
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::FutureExt as _;

    use super::*;

    fn stays_locked_after(trial: impl Future<Output = Result<()>>) -> bool {
        let changing = Arc::new(tokio::sync::Mutex::new(()));
        let guard = Arc::clone(&changing).try_lock_owned().expect("a new lock");
        drop(unlock_on_success(guard, trial).now_or_never());
        changing.try_lock().is_err()
    }

    #[test]
    fn server_does_not_look_settled_after_a_failed_or_cancelled_trial() {
        assert!(stays_locked_after(ready(Err(anyhow::anyhow!("no Leases")))));
        assert!(stays_locked_after(pending()));
        assert!(!stays_locked_after(ready(Ok(()))));
    }
}
