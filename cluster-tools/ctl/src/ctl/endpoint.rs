//! `endpoint status | health | hashkv`. Every endpoint is queried, even if others do not respond.
//!
//! Must not know: which endpoints belong to the same cluster.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use futures::future::join_all;
use go_text::duration;
use proto::etcdserverpb as pb;
use services::etcdserverpb::maintenance_client::MaintenanceClient;
use tonic::Code;

use super::global::Global;
use super::member::names::MemberNames;
use super::show::fields::Fields;
use super::show::table::or_dash;
use super::show::units::bytes;
use super::show::{Doc, MapBuilder, PrintableResponse, Table, json, notice};
use crate::ToolError;

/// Options of `endpoint`.
#[derive(Debug, Args)]
pub(crate) struct EndpointOptions {
    /// Query all members of the cluster, not only the specified endpoints.
    #[arg(long, global = true)]
    cluster: bool,
    #[command(subcommand)]
    verb: EndpointVerb,
}

#[derive(Debug, Subcommand)]
enum EndpointVerb {
    /// Show the member ID, version, database size, leader, term and index of each endpoint.
    Status,
    /// Check that each endpoint serves a linearizable read and has no alarm or storage fault.
    Health,
    /// Show the hash of each endpoint's key-value history.
    Hashkv {
        /// The highest revision to hash; 0 means the latest.
        #[arg(long, default_value_t = 0)]
        rev: i64,
    },
}

pub(crate) async fn run(global: &Global, endpoint: EndpointOptions) -> Result<(), ToolError> {
    let targets = global.targets(endpoint.cluster).await?;
    match endpoint.verb {
        EndpointVerb::Status => status(global, &targets).await,
        EndpointVerb::Health => health(global, &targets).await,
        EndpointVerb::Hashkv { rev } => hash_kv(global, &targets, rev).await,
    }
}

/// Fetches the status of one endpoint.
pub(crate) async fn fetch_status(
    global: &Global,
    endpoint: &str,
) -> Result<pb::StatusResponse, ToolError> {
    let mut client = MaintenanceClient::new(global.channel_to(endpoint).await?);
    Ok(client.status(pb::StatusRequest {}).await?.into_inner())
}

/// Fetches the hash of one endpoint's history up to a revision. Revision 0 means the latest.
pub(crate) async fn fetch_hash(
    global: &Global,
    endpoint: &str,
    revision: i64,
) -> Result<pb::HashKvResponse, ToolError> {
    let mut client = MaintenanceClient::new(global.channel_to(endpoint).await?);
    Ok(client.hash_kv(pb::HashKvRequest { revision }).await?.into_inner())
}

/// The result of a health check of one endpoint.
#[derive(Debug)]
pub(crate) struct Health {
    pub(crate) endpoint: String,
    pub(crate) took: Duration,
    /// The reason why the endpoint is unhealthy, or `None` if it is healthy.
    pub(crate) error: Option<String>,
}

/// Checks the health of one endpoint with a linearizable read and a query for alarms.
pub(crate) async fn check_health(global: &Global, endpoint: &str) -> Health {
    let mut took = Duration::ZERO;
    let error = probe(global, endpoint, &mut took).await.err().map(|error| error.to_string());
    Health { endpoint: endpoint.to_owned(), took, error }
}

async fn probe(global: &Global, endpoint: &str, took: &mut Duration) -> Result<(), ToolError> {
    let wire = global.channel_to(endpoint).await?;
    let began = Instant::now();
    let request = pb::RangeRequest { key: "health".into(), ..pb::RangeRequest::default() };
    let response = global.kv_on(wire.clone()).range(request).await;
    *took = began.elapsed();
    match response {
        // A permission error also proves that the member reached a quorum.
        Err(status) if status.code() != Code::PermissionDenied => return Err(status.into()),
        _ => {}
    }
    let mut maintenance = MaintenanceClient::new(wire);
    // The read touches no file, so storage faults are taken from the status. A failed status
    // request is ignored, because the user may lack the permission for it.
    if let Ok(status) = maintenance.status(pb::StatusRequest {}).await
        && let Some(fault) = status.get_ref().errors.iter().find(|it| it.starts_with("storage: "))
    {
        return Err(ToolError::Unhealthy(fault.clone()));
    }
    let response = maintenance.alarm(pb::AlarmRequest::default()).await;
    let fetch_error = |_| ToolError::Unhealthy("Unable to fetch the alarm list".to_owned());
    let alarms = response.map_err(fetch_error)?.into_inner().alarms;
    if alarms.is_empty() {
        return Ok(());
    }
    let names: String =
        alarms.iter().map(|alarm| format!("{} ", alarm_name(alarm.alarm))).collect();
    Err(ToolError::Unhealthy(format!("Active Alarm(s): {names}")))
}

/// Returns etcd's name for an alarm type.
pub(crate) fn alarm_name(kind: i32) -> &'static str {
    match pb::AlarmType::try_from(kind) {
        Ok(pb::AlarmType::Nospace) => "NOSPACE",
        Ok(pb::AlarmType::Corrupt) => "CORRUPT",
        Ok(pb::AlarmType::None) => "NONE",
        Err(_) => "UNKNOWN",
    }
}

async fn status(global: &Global, targets: &[String]) -> Result<(), ToolError> {
    let all = join_all(targets.iter().map(|endpoint| fetch_status(global, endpoint)));
    let (all, names) = futures::join!(all, MemberNames::for_table(global));
    let mut found = Vec::new();
    let mut failed = 0;
    for (endpoint, response) in targets.iter().zip(all) {
        match response {
            Ok(response) => found.push((endpoint, response)),
            Err(error) => {
                notice(format!("Failed to get the status of endpoint {endpoint} ({error})"));
                failed += 1;
            }
        }
    }
    global.output.show(
        Statuses(&found),
        || {
            let lines = found.iter().map(|(endpoint, response)| status_line(endpoint, response));
            lines.collect::<String>().into()
        },
        || status_table(&found, &names),
    )?;
    unhealthy_unless(failed == 0, failed)
}

/// The status of each endpoint that responded.
struct Statuses<'a>(&'a [(&'a String, pb::StatusResponse)]);

impl PrintableResponse for Statuses<'_> {
    fn document(self, _: bool) -> Doc {
        Doc::list(self.0, |(endpoint, response)| {
            let object = MapBuilder::new().with("Endpoint", *endpoint);
            object.with("Status", json::status(response)).into()
        })
    }

    fn fields(self, fields: &mut Fields, _: bool) {
        self.0.iter().for_each(|(endpoint, response)| fields.status(endpoint, response));
    }
}

/// The health check result of each endpoint.
struct Healths<'a>(&'a [Health]);

impl PrintableResponse for Healths<'_> {
    fn document(self, _: bool) -> Doc {
        Doc::list(self.0, health_document)
    }

    fn fields(self, fields: &mut Fields, _: bool) {
        for health in self.0 {
            fields.quoted("Endpoint", &health.endpoint);
            fields.value("Health", health.error.is_none());
            fields.value("Took", duration::print_unsigned(health.took));
            fields.value("Error", health.error.as_deref().unwrap_or_default());
            fields.end();
        }
    }
}

/// The hash of each endpoint that responded.
struct Hashes<'a>(&'a [(&'a String, pb::HashKvResponse)]);

impl PrintableResponse for Hashes<'_> {
    fn document(self, _: bool) -> Doc {
        Doc::list(self.0, |(endpoint, response)| {
            let object = MapBuilder::new().with("Endpoint", *endpoint);
            object.with("HashKV", json::hash_kv(response)).into()
        })
    }

    fn fields(self, fields: &mut Fields, _: bool) {
        for (endpoint, response) in self.0 {
            fields.header(response.header.as_ref());
            fields.quoted("Endpoint", endpoint);
            fields.value("Hash", response.hash);
            fields.value("HashRevision", response.hash_revision);
            fields.end();
        }
    }
}

fn unhealthy_unless(all_healthy: bool, failed: usize) -> Result<(), ToolError> {
    if all_healthy {
        return Ok(());
    }
    Err(ToolError::Unhealthy(format!("{failed} endpoint(s) failed or are unhealthy")))
}

fn unsigned(size: i64) -> u64 {
    u64::try_from(size).unwrap_or(0)
}

fn percentage_not_in_use(response: &pb::StatusResponse) -> i64 {
    100 - (response.db_size_in_use * 100).checked_div(response.db_size).unwrap_or(100)
}

fn status_line(endpoint: &str, response: &pb::StatusResponse) -> String {
    let member = response.header.as_ref().map_or(0, |header| header.member_id);
    let downgrade = response.downgrade_info.clone().unwrap_or_default();
    [
        endpoint.to_owned(),
        format!("{member:x}"),
        response.version.clone(),
        response.storage_version.clone(),
        bytes(unsigned(response.db_size)),
        bytes(unsigned(response.db_size_in_use)),
        format!("{}%", percentage_not_in_use(response)),
        bytes(unsigned(response.db_size_quota)),
        (response.leader == member).to_string(),
        response.is_learner.to_string(),
        response.raft_term.to_string(),
        response.raft_index.to_string(),
        response.raft_applied_index.to_string(),
        response.errors.join(", "),
        downgrade.target_version,
        downgrade.enabled.to_string(),
    ]
    .join(", ")
        + "\n"
}

fn status_table(found: &[(&String, pb::StatusResponse)], names: &MemberNames) -> String {
    let mut table = names.table(&[
        "ENDPOINT", "MEMBER", "ROLE", "VERSION", "DB SIZE", "IN USE", "QUOTA", "TERM", "INDEX",
        "APPLIED", "ERRORS",
    ]);
    for (endpoint, response) in found {
        let member = response.header.as_ref().map_or(0, |header| header.member_id);
        table.row(vec![
            (*endpoint).clone(),
            format!("{member:x}"),
            role(response).to_owned(),
            response.version.clone(),
            bytes(unsigned(response.db_size)),
            bytes(unsigned(response.db_size_in_use)),
            bytes(unsigned(response.db_size_quota)),
            response.raft_term.to_string(),
            response.raft_index.to_string(),
            response.raft_applied_index.to_string(),
            or_dash(&response.errors.join(", ")),
            names.cell(member),
        ]);
    }
    table.text("no endpoint responded")
}

/// Returns a member's role: leader, follower or learner, or "no leader" if it knows of none.
pub(crate) fn role(response: &pb::StatusResponse) -> &'static str {
    let member = response.header.as_ref().map_or(0, |header| header.member_id);
    match (response.is_learner, response.leader) {
        (true, _) => "learner",
        (false, 0) => "no leader",
        (false, leader) if leader == member => "leader",
        _ => "follower",
    }
}

async fn health(global: &Global, targets: &[String]) -> Result<(), ToolError> {
    let mut all = join_all(targets.iter().map(|endpoint| check_health(global, endpoint))).await;
    // Compat: etcdctl prints the results in arrival order, and unhealthy endpoints to standard
    // error.
    all.sort_by(|one, other| one.endpoint.cmp(&other.endpoint));
    let failed = all.iter().filter(|health| health.error.is_some()).count();
    global.output.show(
        Healths(&all),
        || {
            let mut lines = String::new();
            for Health { endpoint, took, error } in &all {
                match error {
                    None => lines.push_str(&format!(
                        "{endpoint} is healthy: successfully committed proposal: took = {}\n",
                        duration::print_unsigned(*took)
                    )),
                    Some(error) => notice(format!(
                        "{endpoint} is unhealthy: failed to commit proposal: {error}"
                    )),
                }
            }
            lines.into()
        },
        || {
            let mut table = Table::new(&["ENDPOINT", "HEALTH", "TOOK", "ERROR"]);
            for Health { endpoint, took, error } in &all {
                let state = if error.is_none() { "healthy" } else { "unhealthy" };
                let error = or_dash(error.as_deref().unwrap_or_default());
                table.row(vec![
                    endpoint.clone(),
                    state.into(),
                    duration::print_unsigned(*took),
                    error,
                ]);
            }
            table.text("no endpoints")
        },
    )?;
    if failed == 0 { Ok(()) } else { Err(ToolError::Unhealthy("unhealthy cluster".to_owned())) }
}

fn health_document(health: &Health) -> Doc {
    MapBuilder::new()
        .with("endpoint", &health.endpoint)
        .with("health", health.error.is_none())
        .with("took", duration::print_unsigned(health.took))
        .with_nonempty("error", health.error.clone())
        .into()
}

async fn hash_kv(global: &Global, targets: &[String], revision: i64) -> Result<(), ToolError> {
    let all = join_all(targets.iter().map(|endpoint| fetch_hash(global, endpoint, revision))).await;
    let mut found = Vec::new();
    let mut last_error = None;
    for (endpoint, response) in targets.iter().zip(all) {
        match response {
            Ok(response) => found.push((endpoint, response)),
            Err(error) => {
                notice(format!("Failed to get the hash of endpoint {endpoint} ({error})"));
                last_error = Some(error);
            }
        }
    }
    global.output.show(
        Hashes(&found),
        || {
            let lines = found.iter().map(|(endpoint, response)| {
                format!("{endpoint}, {}, {}\n", response.hash, response.hash_revision)
            });
            lines.collect::<String>().into()
        },
        || {
            let mut table = Table::new(&["ENDPOINT", "HASH", "REVISION", "COMPACTED"]);
            for (endpoint, response) in &found {
                let cells = [
                    response.hash.to_string(),
                    response.hash_revision.to_string(),
                    response.compact_revision.to_string(),
                ];
                table.row(std::iter::once((*endpoint).clone()).chain(cells).collect());
            }
            table.text("no endpoint responded")
        },
    )?;
    last_error.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::{alarm_name, role, status_line};
    use proto::etcdserverpb::{ResponseHeader, StatusResponse};

    #[test]
    fn status_line_handles_a_database_size_of_zero() {
        let line = status_line("a:1", &StatusResponse::default());
        assert!(line.contains(", 0%, "), "{line}");
    }

    #[test]
    fn role_is_leader_follower_learner_or_no_leader() {
        let header = Some(ResponseHeader { member_id: 7, ..Default::default() });
        let status = |leader, is_learner| StatusResponse {
            header,
            leader,
            is_learner,
            ..Default::default()
        };
        assert_eq!(role(&status(7, false)), "leader");
        assert_eq!(role(&status(8, false)), "follower");
        assert_eq!(role(&status(8, true)), "learner");
        assert_eq!(role(&status(0, false)), "no leader");
        assert_eq!(alarm_name(1), "NOSPACE");
        assert_eq!(alarm_name(9), "UNKNOWN");
    }
}
