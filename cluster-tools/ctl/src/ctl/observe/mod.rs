//! Takes one sample of every member: status, latency, metrics and clock.
//!
//! Invariants: a member that does not respond still yields a sample, with the error; all members
//! are queried concurrently, each within the command timeout, so a dead member adds at most that
//! delay.
//!
//! Must not know: how the samples are used.

mod metrics;

use std::time::{Duration, Instant};

use futures::future::join_all;
use proto::etcdserverpb as pb;
use services::etcdserverpb::cluster_client::ClusterClient;
use services::etcdserverpb::maintenance_client::MaintenanceClient;

pub(crate) use metrics::{ScrapedMetrics, Series};

use super::global::Global;
use crate::ToolError;
use crate::catalogue::Id;
use crate::wire;

/// A member to sample, or an endpoint whose member is unknown.
#[derive(Debug, Clone)]
pub(crate) struct ObservedTarget {
    pub(crate) member: Option<pb::Member>,
    /// The client URL to query, or `None` for a member that has not started.
    pub(crate) endpoint: Option<String>,
}

/// The error with which a request to a member failed.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct ObservedError {
    pub(crate) id: Id,
    pub(crate) reason: String,
}

impl From<ToolError> for ObservedError {
    fn from(error: ToolError) -> Self {
        Self { id: error.entry().name, reason: error.to_string() }
    }
}

/// The status, latency, metrics and clock offset of one member at one point in time.
#[derive(Debug)]
pub(crate) struct Sample {
    pub(crate) target: ObservedTarget,
    pub(crate) at: Instant,
    /// The time until the status request succeeded or failed.
    pub(crate) took: Duration,
    pub(crate) status: Result<pb::StatusResponse, ObservedError>,
    pub(crate) metrics: Option<ScrapedMetrics>,
    /// The member's clock minus the local clock, in seconds. It is accurate to about one second.
    pub(crate) clock_ahead_s: Option<f64>,
}

/// Returns the members to sample. If the members cannot be listed, returns the configured endpoints
/// and the error instead.
pub(crate) async fn targets(global: &Global) -> (Vec<ObservedTarget>, Option<ObservedError>) {
    match list(global).await {
        Ok(members) => {
            let target = |member: pb::Member| {
                let endpoint = member.client_urls.first().cloned();
                ObservedTarget { member: Some(member), endpoint }
            };
            (members.into_iter().map(target).collect(), None)
        }
        Err(error) => {
            let target = |endpoint: &String| ObservedTarget {
                member: None,
                endpoint: Some(endpoint.clone()),
            };
            (global.endpoints.iter().map(target).collect(), Some(error.into()))
        }
    }
}

/// Returns the member list from a linearizable read, or else one member's local list.
pub(crate) async fn list(global: &Global) -> Result<Vec<pb::Member>, ToolError> {
    let wire = global.channel().await?;
    let mut client = ClusterClient::new(wire.clone());
    if !wire.lacks_leader().await
        && let Ok(response) = client.member_list(pb::MemberListRequest { linearizable: true }).await
    {
        return Ok(response.into_inner().members);
    }
    let request = pb::MemberListRequest { linearizable: false };
    Ok(client.member_list(request).await?.into_inner().members)
}

/// Samples all targets concurrently.
pub(crate) async fn sample_all(global: &Global, targets: &[ObservedTarget]) -> Vec<Sample> {
    join_all(targets.iter().map(|target| sample(global, target))).await
}

/// Samples one member.
pub(crate) async fn sample(global: &Global, target: &ObservedTarget) -> Sample {
    let at = Instant::now();
    let Some(endpoint) = &target.endpoint else {
        return Sample {
            target: target.clone(),
            at,
            took: Duration::ZERO,
            status: Err(ObservedError { id: Id::Unreachable, reason: "not started".to_owned() }),
            metrics: None,
            clock_ahead_s: None,
        };
    };
    let scrape = async {
        let page = wire::get(&global.dialing, endpoint, "/metrics", global.command_timeout).await;
        let page = page.ok();
        let ahead = page.as_ref().and_then(|page| page.date.as_deref()).and_then(clock_ahead_s);
        (page, ahead)
    };
    let ((status, took), (page, clock_ahead_s)) =
        futures::join!(timed_status(global, endpoint), scrape);
    Sample {
        target: target.clone(),
        at,
        took,
        status: status.map_err(ObservedError::from),
        metrics: page.map(|page| ScrapedMetrics::parse(&page.body)),
        clock_ahead_s,
    }
}

async fn timed_status(
    global: &Global,
    endpoint: &str,
) -> (Result<pb::StatusResponse, ToolError>, Duration) {
    let wire = match global.channel_to(endpoint).await {
        Ok(wire) => wire,
        Err(error) => return (Err(error), Duration::ZERO),
    };
    let began = Instant::now();
    let response = MaintenanceClient::new(wire).status(pb::StatusRequest {}).await;
    (response.map(tonic::Response::into_inner).map_err(ToolError::from), began.elapsed())
}

/// Returns how far the time in a `Date` header is ahead of the local clock. The header is truncated
/// to whole seconds, so half a second is added.
fn clock_ahead_s(date: &str) -> Option<f64> {
    let member_time = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(date).ok()?;
    let local_time = jiff::Timestamp::now();
    Some((member_time.as_millisecond() - local_time.as_millisecond()) as f64 / 1000.0 + 0.5)
}

impl Sample {
    /// Returns the member's name, or its endpoint if it has no name.
    pub(crate) fn name(&self) -> String {
        let member = self.target.member.as_ref();
        match (member.map(|member| member.name.as_str()), &self.target.endpoint) {
            (Some(name), _) if !name.is_empty() => name.to_owned(),
            (_, Some(endpoint)) => endpoint.clone(),
            (_, None) => member.map(|member| format!("{:x}", member.id)).unwrap_or_default(),
        }
    }

    /// Returns the member's ID, from the member list or else from its own status.
    pub(crate) fn id(&self) -> Option<u64> {
        let reported = || Some(self.status.as_ref().ok()?.header?.member_id);
        self.target.member.as_ref().map(|member| member.id).or_else(reported)
    }

    /// Returns the database size that the member compares with its quota. *Units*: bytes.
    ///
    /// etcd and Engram 0.2.0 count the whole database. Members that monitor their free disk space
    /// count only the part in use.
    pub(crate) fn quota_used(&self) -> u64 {
        let Ok(status) = &self.status else { return 0 };
        let counts_use = self.metric("engram_disk_available_bytes").is_some();
        u64::try_from(if counts_use { status.db_size_in_use } else { status.db_size }).unwrap_or(0)
    }

    /// Returns the sum of a metric over its labels, if the member reports the metric.
    pub(crate) fn metric(&self, name: &str) -> Option<f64> {
        self.metrics.as_ref()?.sum(name)
    }

    /// Returns whether the member's metrics show a leader, or `None` if it serves no metrics.
    /// Metrics need no authentication, so they are available even without a quorum.
    pub(crate) fn reports_leader(&self) -> Option<bool> {
        self.metric("etcd_server_has_leader").map(|has_leader| has_leader > 0.0)
    }

    /// Returns whether the member is a voter. A member that is not known to be a learner counts as
    /// a voter.
    pub(crate) fn is_voter(&self) -> bool {
        match &self.target.member {
            Some(member) => !member.is_learner,
            None => self.status.as_ref().map_or(true, |status| !status.is_learner),
        }
    }

    /// Returns whether the member responds and knows a leader.
    pub(crate) fn is_healthy(&self) -> bool {
        self.status.as_ref().is_ok_and(|status| status.leader != 0)
    }
}

/// Returns the number of voters, the number of healthy voters and the quorum size.
///
/// Engram members report how many voters have been added but cannot vote yet. These pending voters
/// do not count toward the quorum.
pub(crate) fn count_voters(samples: &[Sample]) -> (usize, usize, usize) {
    let voters = samples.iter().filter(|sample| sample.is_voter());
    let (listed, healthy) = voters.fold((0, 0), |(all, healthy), sample| {
        (all + 1, healthy + usize::from(sample.is_healthy()))
    });
    let metrics = samples.iter().filter_map(|sample| sample.metrics.as_ref());
    let pending = metrics.filter_map(|metrics| metrics.sum("engram_raft_pending_voters"));
    let all = listed - (pending.fold(0.0, f64::max) as usize).min(listed);
    (all, healthy.min(all), super::member::quorum(all))
}

/// Returns the name of the member with this id, or else the id.
pub(crate) fn name_of(samples: &[Sample], id: u64) -> String {
    let sample = samples.iter().find(|sample| sample.id() == Some(id));
    sample.map_or_else(|| format!("{id:x}"), Sample::name)
}

/// Returns the kind and the member id of each alarm that a member reports, sorted.
///
/// The alarms come from the members' statuses, because `alarm list` needs a quorum.
pub(crate) fn alarms(samples: &[Sample]) -> Vec<(&str, u64)> {
    let statuses = samples.iter().filter_map(|sample| sample.status.as_ref().ok());
    let errors = statuses.flat_map(|status| &status.errors);
    let mut alarms: Vec<_> = errors.filter_map(|error| parse_alarm(error)).collect();
    alarms.sort_unstable();
    alarms.dedup();
    alarms
}

/// Parses the alarm type and member ID from a status error of the form `memberID:7 alarm:NOSPACE`.
pub(crate) fn parse_alarm(error: &str) -> Option<(&str, u64)> {
    let field = |name: &str| error.split_whitespace().find_map(|word| word.strip_prefix(name));
    let kind = field("alarm:").filter(|kind| !kind.is_empty())?;
    Some((kind, field("memberID:").and_then(|id| id.parse().ok()).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::clock_ahead_s;

    #[test]
    fn clock_offset_is_computed_from_the_date_header() {
        let ahead = clock_ahead_s("Fri, 01 Jan 2100 00:00:00 GMT").expect("a date");
        assert!(ahead > 3600.0, "{ahead}");
        assert!(clock_ahead_s("yesterday").is_none());
    }
}
