//! Collects the settings of the running servers, and compares them. This needs no quorum.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use server::limits::QUOTA_BYTES_DEFAULT;
use tokio::task::block_in_place;
use tokio::time::timeout;

use super::origins::describe_ignored;
use crate::config_file::SettingsInUse;
use crate::context::{ServerContext, StartStage};
use crate::folder::LocalServer;
use crate::management::CONNECT_TIMEOUT;
use crate::roster::join_names;
use crate::settings::ServerRecord;
use crate::shared_settings::SharedSettings;

pub(crate) const REPORT_CALL: &str = "v1/settings";
/// The file in `pki/` with the reason why the last trial failed.
pub(super) const FAILURE_FILE: &str = "trial-failure";
pub(super) const UNSHARED_ADVICE: &str =
    "Put such a file at the same path on every server, and restart each";

#[derive(Serialize, Deserialize)]
pub(crate) struct SettingsReport {
    server_id: String,
    pub(super) run_id: u64,
    /// Whether the server serves clients, has saved its settings, and plans no restart.
    pub(super) is_settled: bool,
    pub(crate) running: SharedSettings,
    /// It differs from `running` in the files that the server has reloaded.
    pub(crate) in_use: Option<SettingsInUse>,
    /// The shared settings of the next start, or the reason why they cannot be read.
    pub(super) pending: Result<SharedSettings, String>,
    /// Whether any setting or policy file has changed since the start.
    pub(crate) is_edited: bool,
    /// The reason why this run, or the last trial, did not become ready.
    pub(super) failure: Option<String>,
    ignored: Vec<String>,
    /// The original paths of the files whose copies have been edited.
    #[serde(default)]
    edited_copies: Vec<String>,
    stored_bytes: u64,
}

impl SettingsReport {
    /// Serves [`REPORT_CALL`].
    pub(crate) fn new(context: &ServerContext) -> Self {
        let ServerContext { local, settings, .. } = context;
        let pending = block_in_place(|| local.state.given.resolve());
        let has_leader = context.member.get().is_some_and(|it| it.leadership().leader.is_some());
        let failure = std::fs::read_to_string(local.folder.pki().pki_folder().join(FAILURE_FILE));
        Self {
            server_id: local.state.server.id.clone(),
            run_id: settings.id,
            is_settled: context.has_reached(StartStage::Ready)
                && has_leader
                && !context.shutdown.is_cancelled()
                && settings.changing.try_lock().is_ok(),
            running: settings.running.shared(),
            in_use: Some(block_in_place(|| settings.running.read_in_use())),
            is_edited: pending.as_ref().is_ok_and(|it| *it != settings.running),
            pending: pending.map(|it| it.shared()).map_err(|error| format!("{error:#}")),
            failure: failure.ok().or(settings.failure.get().cloned()),
            stored_bytes: context.member.get().map_or(0, |it| it.reader().sizes().in_use_bytes),
            ignored: block_in_place(|| describe_ignored(&local.state)),
            edited_copies: block_in_place(|| {
                settings.running.received.list_edited_copies(&local.folder.pki().policy_files())
            }),
        }
    }

    pub(crate) async fn fetch(local: &LocalServer, server: &ServerRecord) -> Result<Self> {
        let fetching = async {
            let call = local.call::<Self>(server.api_address(), REPORT_CALL, &());
            let report = timeout(2 * CONNECT_TIMEOUT, call).await??;
            (report.server_id == server.id).then_some(report).context("it has been replaced")
        };
        fetching.await.with_context(|| format!("cannot read the settings of {}", server.name))
    }

    /// Returns the shared settings, with the files that the server has reloaded.
    pub(crate) fn shared_in_use(&self) -> &SharedSettings {
        self.in_use.as_ref().map_or(&self.running, |it| &it.shared)
    }

    /// Returns whether the server has started with these settings, and has reloaded no others.
    pub(super) fn has_only(&self, settings: &SharedSettings) -> bool {
        self.running == *settings && self.shared_in_use() == settings
    }

    /// Rejects a target that would cancel an edit on this server, such as a removed token.
    pub(super) fn check_edits_survive(&self, name: &str, target: &SharedSettings) -> Result<()> {
        let Ok(pending) = &self.pending else { return Ok(()) };
        for edited in pending.list_differences(&self.running) {
            let is_removed = self.running.0.contains_key(edited) && !target.0.contains_key(edited);
            ensure!(
                is_removed || target.0.get(edited) == pending.0.get(edited),
                "nothing was changed, because {edited} has been edited on {name}: apply or undo \
                 that edit first"
            );
        }
        Ok(())
    }

    /// Describes everything that a restart with the target changes.
    pub(super) fn describe_changes(&self, target: &SharedSettings) -> Vec<String> {
        let mut names = target.list_differences(&self.running);
        names.extend(target.list_differences(self.shared_in_use()));
        let changes = names.into_iter().map(|name| {
            let is_started = self.running.0.get(name) == target.0.get(name);
            let old = if is_started { self.shared_in_use() } else { &self.running };
            format!("{name}: {} -> {}", old.describe(name), target.describe(name))
        });
        let undone = self.edited_copies.iter().map(|it| format!("its copy of {it} loses an edit"));
        changes.chain(undone).collect()
    }

    /// Rejects a new quota with which the server would be ready, but accept no writes.
    pub(super) fn check_quota(&self, target: &SharedSettings) -> Result<()> {
        let [old, new] = [&self.running, target].map(read_quota);
        ensure!(
            old == new || new.is_none_or(|bytes| bytes > self.stored_bytes),
            "the quota must exceed the {} bytes in use",
            self.stored_bytes
        );
        Ok(())
    }

    /// Describes the local settings that do not apply, or that other servers cannot get.
    pub(crate) fn describe_warnings(&self, name: &str) -> Vec<String> {
        let mut warnings = self.ignored.clone();
        let edited = self.pending.iter().flat_map(|it| it.list_differences(&self.running));
        let edited = Vec::from_iter(edited).join(", ");
        if !edited.is_empty() {
            warnings.push(format!(
                "{edited} has been edited on {name} since its start. To change all servers, run \
                 `engram cluster settings apply` on {name}."
            ));
        }
        warnings.extend(self.edited_copies.iter().map(|original| {
            format!(
                "The copy of {original} on {name} has been edited, and its next start undoes that. \
                 Edit the original instead, and apply the settings on the server that has it."
            )
        }));
        let incomplete = self.shared_in_use().check_complete().err();
        warnings.extend(incomplete.map(|error| format!("On {name}, {error}. {UNSHARED_ADVICE}.")));
        warnings
    }
}

/// Returns the store's quota in bytes, or `None` if it is turned off or invalid.
fn read_quota(settings: &SharedSettings) -> Option<u64> {
    const NAME: &str = "store-arg=quota-backend-bytes";
    let bytes = settings.0.get(NAME).map_or(Ok(0), |_| settings.describe(NAME).parse::<u64>());
    bytes.ok().map(|it| if it == 0 { QUOTA_BYTES_DEFAULT } else { it })
}

/// Returns the reports of these servers, in their order.
pub(crate) async fn collect_reports(
    local: &LocalServer,
    servers: &[ServerRecord],
) -> Vec<Result<SettingsReport>> {
    join_all(servers.iter().map(|server| SettingsReport::fetch(local, server))).await
}

/// Describes each setting that differs between the servers.
pub(crate) fn describe_differences(all: &[(&ServerRecord, SharedSettings)]) -> Vec<String> {
    let names = BTreeSet::from_iter(all.iter().flat_map(|it| it.1.list_differences(&all[0].1)));
    let describe = |name: &str| {
        let mut rest = Vec::from_iter(all);
        let mut groups = Vec::new();
        while let Some(&(_, first)) = rest.first().as_ref() {
            let value = first.describe(name);
            let setting = first.0.get(name).cloned();
            let equal = rest.extract_if(.., |it| it.1.0.get(name) == setting.as_ref());
            groups.push(format!("{value} on {}", join_names(equal.map(|it| it.0))));
        }
        format!("{name} differs: {}.", groups.join("; "))
    };
    names.into_iter().map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_flag(flag: &str) -> SharedSettings {
        SharedSettings::capture(&[("store-arg".to_owned(), vec![flag.to_owned()])].into())
    }

    #[test]
    fn return_to_the_default_quota_is_rejected_if_the_data_exceeds_it() {
        let running = with_flag("quota-backend-bytes=8000000000");
        let report = SettingsReport {
            server_id: String::new(),
            run_id: 0,
            is_settled: true,
            pending: Ok(running.clone()),
            running,
            in_use: None,
            is_edited: false,
            failure: None,
            ignored: Vec::new(),
            edited_copies: Vec::new(),
            stored_bytes: QUOTA_BYTES_DEFAULT + 1,
        };
        for (flag, is_allowed) in [
            ("max-txn-ops=1", false),
            ("quota-backend-bytes=0", false),
            ("quota-backend-bytes=-1", true),
            ("quota-backend-bytes=4000000000", true),
        ] {
            assert_eq!(report.check_quota(&with_flag(flag)).is_ok(), is_allowed, "{flag}");
        }
    }
}
