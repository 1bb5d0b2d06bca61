//! Builds the reports that members request from each other, and collects them from all members.
//!
//! Invariant: a report needs no quorum, and is never built on the thread that sends heartbeats.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use proto::admin::{Finding, MemberOverview};
use raft_proto::log::{StateMachineVersion, command};
use raft_proto::peer::{Inquiry, Report};
use store::limits::CONTROLS_VERSION;
use tokio::runtime::Handle;
use usage::UsageTracker;

use super::Member;
use super::error::ServeError;
use super::upkeep::grant;
use crate::metrics::call_record::DIMENSIONS;

const REPORT_TIMEOUT_MIN: Duration = Duration::from_secs(1);
const SUPPORT_ROUNDS: usize = 3;

/// A function that runs the checks of `engram ctl doctor` on the members' reports. It also gets the
/// IDs of the members that respond without a report.
pub type Examine = fn(&[MemberOverview], &[u64]) -> Vec<Finding>;

/// The report of each member, or the reason why there is none, by member ID.
pub(crate) type Reports = BTreeMap<u64, Result<Report, MissingReport>>;

/// The reason why a member has sent no report.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MissingReport {
    #[error("it is starting, stopping, or of an older release")]
    NotOffered,
    #[error(transparent)]
    Call(raft::PeerError),
    #[error("no response within {0:?}")]
    Timeout(Duration),
}

/// The sources of a member's reports.
pub(crate) struct Reporting {
    pub(crate) usage: Arc<UsageTracker>,
    api_server: OnceLock<Arc<UsageTracker>>,
    /// Returns the member's status and metrics, which the API layer renders.
    pub(crate) describe: OnceLock<fn(&Member) -> MemberOverview>,
    pub(crate) examine: OnceLock<Examine>,
    runtime: Handle,
}

impl Default for Reporting {
    fn default() -> Self {
        Self {
            usage: Arc::new(UsageTracker::new(&DIMENSIONS)),
            api_server: OnceLock::new(),
            describe: OnceLock::new(),
            examine: OnceLock::new(),
            runtime: Handle::current(),
        }
    }
}

impl Member {
    /// Includes the load of a Kubernetes API server in this member's reports.
    pub fn report_api_server(&self, usage: Arc<UsageTracker>) {
        self.reporting.api_server.get_or_init(|| usage);
    }

    pub(super) async fn report(self: Arc<Self>, inquiry: Inquiry) -> Option<Report> {
        let runtime = self.reporting.runtime.clone();
        let building = runtime.spawn(raft::tasks::adopt(async move {
            let repair = match &inquiry.repair {
                Some(request) if self.leadership().is_leader => {
                    Some(grant::respond(&self, request).await)
                }
                _ => None,
            };
            let Reporting { usage, api_server, describe, .. } = &self.reporting;
            let loads = [usage].into_iter().chain(api_server.get()).map(|it| it.report());
            Report {
                health: Some(self.health_report()),
                identities: self.consensus.known_identities(),
                overview: describe
                    .get()
                    .filter(|_| inquiry.overview)
                    .map(|describe| describe(&self)),
                load: inquiry.load.then(|| usage::merge(loads)),
                limits: if inquiry.limits {
                    self.limiter.statuses(&self.reader)
                } else {
                    Vec::new()
                },
                repair,
            }
        }));
        building.await.ok()
    }

    /// Requests a report from all members at once, including this one.
    pub(crate) async fn collect_reports(&self, inquiry: Inquiry) -> Reports {
        let (limit, inquiry) = (self.config.election_timeout.max(REPORT_TIMEOUT_MIN), &inquiry);
        let calls = self.consensus.members().into_iter().map(|member| async move {
            let call = self.consensus.inquire(member.id, inquiry.clone());
            let report = match tokio::time::timeout(limit, call).await {
                Ok(Ok(response)) => response.report.ok_or(MissingReport::NotOffered),
                Ok(Err(error)) => Err(MissingReport::Call(error)),
                Err(_) => Err(MissingReport::Timeout(limit)),
            };
            (member.id.0, report)
        });
        join_all(calls).await.into_iter().collect()
    }

    /// Raises the state machine version for limits and repairs, if every member supports it.
    /// Releases that send reports do, and so does the `requester` of a repair.
    pub(crate) async fn enable_controls(&self, requester: Option<u64>) -> Result<(), ServeError> {
        if self.reader.state_machine_version() >= CONTROLS_VERSION {
            return Ok(());
        }
        self.read_index().await?;
        let (mut supporters, mut obstacle) = (Vec::from_iter(requester), None);
        // A flooded member can miss one round.
        for _ in 0..SUPPORT_ROUNDS {
            let reports = self.collect_reports(Inquiry::default()).await;
            supporters.extend(reports.iter().filter(|(_, it)| it.is_ok()).map(|(id, _)| id));
            obstacle = reports.into_iter().find(|(id, _)| !supporters.contains(id));
            if obstacle.is_none() {
                break;
            }
        }
        if let Some((id, Err(reason))) = obstacle {
            return Err(ServeError::Precondition(format!(
                "the first limit or repair needs all members to respond, and to run release 0.3.0 \
                 or later, as does --follow; member {id:x}: {reason}"
            )));
        }
        tracing::info!(
            "enabling limits and repairs: release 0.2.0 cannot open the data after this"
        );
        let raise = StateMachineVersion { version: CONTROLS_VERSION };
        self.propose_fenced(command::Request::StateMachineVersion(raise), 0).await.map(drop)
    }
}
