//! Runs all checks of a cluster: those of its servers, its settings, Kubernetes and the store.

use anyhow::Result;
use cluster_tools::ctl::{Diagnosis, StoreAccess, examine_store};
use serde::Serialize;
use serde_json::Value;

use super::advice;
use super::findings::Findings;
use super::kubernetes_checks::{KubernetesStatus, NodeStatus};
use super::server_status::ServerStatus;
use super::survey::{Contact, Survey};
use crate::folder::LocalServer;
use crate::keys::CaName;
use crate::rollout::{collect_reports, describe_differences, trial};
use crate::roster::majority;
use crate::settings::ServerRecord;

/// The verdict of `status`. Its value is the exit code, which the command returns as its error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ClusterHealth {
    Healthy = 0,
    Degraded = 3,
    NoQuorum = 4,
}

impl std::fmt::Display for ClusterHealth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::NoQuorum => "no quorum",
        })
    }
}

#[derive(Serialize)]
pub(super) struct ClusterStatus {
    pub(super) health: ClusterHealth,
    pub(super) voters: usize,
    pub(super) ready_voters: usize,
    pub(super) failures_tolerated: usize,
    pub(super) store_leader: Option<String>,
    pub(super) controllers_leader: Option<String>,
    pub(super) servers: Vec<ServerStatus>,
    /// `None` without Kubernetes, or if no API server responds.
    pub(super) nodes: Option<Vec<NodeStatus>>,
    /// The server to upgrade next, if that is safe now.
    upgrade_next: Option<String>,
    pub(super) advice: Vec<String>,
    #[serde(skip)]
    pub(super) diagnosis: Diagnosis,
}

impl ClusterStatus {
    /// Examines the cluster. A comparison of hashes makes each member read all its data.
    pub(super) async fn collect(local: &LocalServer, with_hashes: bool) -> Result<Self> {
        let survey = &Survey::collect(local).await?;
        let applied = survey.voters().filter_map(Contact::report).map(|it| it.applied_index).max();
        let describe = |(entry, contact)| ServerStatus::new(entry, contact, applied.unwrap_or(0));
        let servers: Vec<_> = survey.servers().map(describe).collect();
        let mut findings = Findings::default();
        advice::add_problems(local, survey, &servers, &mut findings);
        let ((), kubernetes, (store, details)) = tokio::join!(
            check_settings(local, survey, &mut findings),
            KubernetesStatus::collect(local, survey),
            Box::pin(check_store(local, survey, with_hashes)),
        );
        findings.0.extend(kubernetes.findings.0);
        // Compat: the store's own checks, such as that of its disks, do not change the exit code.
        let health = match (survey.has_quorum(), findings.0.iter().any(|it| it.verdict == "bad")) {
            (false, _) => ClusterHealth::NoQuorum,
            (true, true) => ClusterHealth::Degraded,
            (true, false) => ClusterHealth::Healthy,
        };
        let voters = survey.roster.voters;
        let ready_voters = servers.iter().filter(|it| it.is_voter() && it.is_ready()).count();
        findings.pass("servers", format!("{ready_voters} of {voters} servers are ready"));
        advice::add_warnings(local, survey, &mut findings);
        // The servers' own findings on backups have the cause, which the store's metrics lack.
        let has_backup_finding = findings.has("backup");
        findings
            .0
            .extend(store.0.into_iter().filter(|it| it.check != "backup" || !has_backup_finding));
        findings.localize(local, survey);
        let (upgrade_next, text) = match findings.has("startup") {
            true => (None, "Fix the settings before you restart a server.".to_owned()),
            false if survey.backup_problems().next().is_some() => {
                (None, "Repair the backup before you upgrade a server.".to_owned())
            }
            false => advice::plan_upgrade(&servers, kubernetes.controllers_leader.as_deref()),
        };
        let mut advice = findings.list_advice();
        advice.extend(survey.has_quorum().then_some(text));
        Ok(Self {
            health,
            voters,
            ready_voters,
            failures_tolerated: ready_voters.saturating_sub(majority(voters)),
            store_leader: servers.iter().find(|it| it.role == "leader").map(|it| it.name.clone()),
            controllers_leader: kubernetes.controllers_leader,
            servers,
            nodes: kubernetes.nodes,
            upgrade_next,
            advice,
            diagnosis: Diagnosis { findings: findings.0, details },
        })
    }
}

async fn check_settings(local: &LocalServer, survey: &Survey, findings: &mut Findings) {
    let running = survey.voters().filter(|it| it.report().is_some());
    let servers = Vec::from_iter(running.map(|it| it.server.clone()));
    let mut all = Vec::new();
    for (server, report) in servers.iter().zip(collect_reports(local, &servers).await) {
        let checking = async {
            let report = report?;
            findings.warn("settings", report.describe_warnings(&server.name));
            all.push((server, report.shared_in_use().clone()));
            match report.is_edited {
                true => local.call(server.api_address(), trial::CHECK_CALL, &()).await,
                false => Ok(None::<String>),
            }
        };
        let name = &server.name;
        match checking.await {
            Ok(mistake) => {
                let text = mistake.map(|it| format!("{name} would not start again: {it}"));
                findings.fail(
                    "startup",
                    text.filter(|it| survey.setting_problems().all(|known| known != it)),
                );
            }
            Err(error) => {
                let text =
                    format!("The settings of {name} are not checked: {}.", error.root_cause());
                findings.warn("settings", [text]);
            }
        }
    }
    let mut differences = describe_differences(&all);
    let advice = format!(
        "If the settings of {} are right, run `engram cluster settings apply` here. Otherwise, use \
         that command on another server. Its flag --recorded returns to the last common settings, \
         and only --unset removes a tls-san.",
        local.state.server.name
    );
    differences.extend((!differences.is_empty()).then_some(advice));
    findings.warn("settings", differences);
    if !all.is_empty() {
        findings.pass("settings", format!("{} servers have the same shared settings", all.len()));
    }
}

/// Returns the store's findings, and its sections of a bundle.
async fn check_store(local: &LocalServer, survey: &Survey, is_thorough: bool) -> (Findings, Value) {
    let mut findings = Findings::default();
    // Without a leader, the tests take several timeouts, and add little.
    let is_useful = |it: &&Contact| it.report().is_some_and(|it| it.has_leader || is_thorough);
    let store = describe_access(local, survey.voters().filter(is_useful).map(|it| &it.server));
    if store.endpoints.is_empty() {
        findings.add("store", "skipped", "no member could be checked".to_owned());
        return (findings, Value::Null);
    }
    let store = examine_store(store, is_thorough).await.unwrap_or_else(|error| {
        findings.warn("store", [format!("The store is not checked: {error}.")]);
        Diagnosis::default()
    });
    let members = store.details["members"].as_array().into_iter().flatten();
    let sizes = members.flat_map(|it| [&it["quota_bytes"], &it["used_bytes"]]);
    findings.add_store(store.findings, sizes.filter_map(Value::as_i64).max());
    (findings, store.details)
}

pub(super) fn describe_access<'a>(
    local: &LocalServer,
    servers: impl Iterator<Item = &'a ServerRecord>,
) -> StoreAccess {
    let pki = local.folder.pki();
    let endpoints = servers.map(ServerRecord::client_url).collect();
    StoreAccess { endpoints, ca: pki.ca(CaName::Store), identity: pki.store_admin().key }
}
