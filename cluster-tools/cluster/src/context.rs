//! The state that the management service and the background tasks of a running server share.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context as _, Result};
use api_storage::encryption::EncryptedStorage;
use api_storage::storage::Storage;
use components::controllers::watchdog::Watchdog;
use server::Member;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::config_file::ResolvedSettings;
use super::deny_list::ServerDenyList;
use super::folder::LocalServer;
use super::records::StoreClient;

pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// How far a server has got with its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StartStage {
    Starting,
    /// The member is a voter, has had a quorum, and requires authentication.
    StoreReady,
    /// The API server is ready too, if there is one.
    Ready,
}

/// The settings of one run of a server's process.
pub(crate) struct SettingsRun {
    /// A random number, by which a command tells that the server has restarted.
    pub(crate) id: u64,
    pub(crate) running: ResolvedSettings,
    /// Locked while the server prepares a restart, and until it has saved new settings.
    pub(crate) changing: Arc<tokio::sync::Mutex<()>>,
    /// The reason why Kubernetes did not start in this run.
    pub(crate) failure: OnceLock<String>,
}

impl SettingsRun {
    pub(crate) fn new(running: ResolvedSettings) -> Self {
        Self { id: rand::random(), running, changing: Arc::default(), failure: OnceLock::new() }
    }
}

pub(crate) struct ServerContext {
    pub(crate) local: LocalServer,
    pub(crate) settings: SettingsRun,
    pub(crate) deny_list: Arc<ServerDenyList>,
    /// The store member, as soon as it has opened its data. It may have no quorum.
    pub(crate) member: OnceLock<Arc<Member>>,
    /// The storage of the API server, once that has started.
    pub(crate) encrypted_storage: OnceLock<EncryptedStorage>,
    /// The cluster's store, which may have older Secrets, and any separate store for Secrets.
    pub(crate) secret_stores: OnceLock<Vec<Arc<dyn Storage>>>,
    pub(crate) repair: watch::Sender<server::RepairProgress>,
    pub(crate) stage: watch::Sender<StartStage>,
    /// The manifests that are not applied, each with its file and the cause.
    pub(crate) manifest_problems: watch::Sender<Vec<String>>,
    /// The reason why the last renewal of the server's certificates has failed.
    pub(crate) renewal_failure: watch::Sender<Option<String>>,
    pub(crate) watchdog: Watchdog,
    /// Cancelled when the server begins to stop.
    pub(crate) shutdown: CancellationToken,
    pub(crate) failures: mpsc::Sender<anyhow::Error>,
}

impl ServerContext {
    /// Returns a client of this server's member. *Errors*: the member has not opened its data yet.
    pub(crate) fn store(&self) -> Result<StoreClient> {
        self.member.get().map(StoreClient::in_process).context("the server is still starting")
    }

    pub(crate) fn has_reached(&self, stage: StartStage) -> bool {
        *self.stage.borrow() >= stage
    }

    pub(crate) async fn wait_for(&self, stage: StartStage) {
        // The wait cannot fail, because `self` holds the sender.
        drop(self.stage.subscribe().wait_for(|reached| *reached >= stage).await);
    }

    /// Runs a background task until the server stops. An error or a panic stops the server.
    pub(crate) fn spawn(&self, task: impl Future<Output = Result<()>> + Send + 'static) {
        let running = tokio::spawn(self.shutdown.clone().run_until_cancelled_owned(task));
        let failures = self.failures.clone();
        tokio::spawn(async move {
            if let Ok(Some(Err(error))) | Err(error) = running.await.context("a task panicked") {
                // If the queue is full, an earlier failure already stops the server.
                drop(failures.try_send(error));
            }
        });
    }
}
