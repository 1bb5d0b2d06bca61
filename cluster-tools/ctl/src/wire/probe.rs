//! Probes endpoints to find one that can serve, before a request is sent.
//!
//! Invariant: a probe changes nothing and needs no login, so it may be sent to any number of
//! endpoints.
//!
//! Must not know: the request that follows.

use std::error::Error as _;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use proto::etcdserverpb::MemberListRequest;
use proto::metadata::{REQUIRE_LEADER, REQUIRE_LEADER_ON};
use proto::status::EtcdError;
use services::etcdserverpb::cluster_client::ClusterClient;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::DialOptions;
use crate::ToolError;

/// The time for which the first endpoint is tried alone, before the others are tried in parallel.
const HEAD_START: Duration = Duration::from_millis(300);
/// The timeout for a probe if the command's own requests have no timeout.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of an endpoint that responded to a probe, ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Readiness {
    /// The endpoint is a voting member and knows a leader.
    Serving,
    /// The endpoint has no leader, and serves only requests that need no quorum.
    NoLeader,
    /// The endpoint is a learner, and serves only its status and serializable reads.
    Learner,
    /// The endpoint does not implement the RPC that the probe uses.
    Unknown,
}

/// An endpoint that has responded to a probe.
#[derive(Debug)]
pub(super) struct Candidate {
    /// The endpoint's position in the list of endpoints.
    pub(super) index: usize,
    pub(super) channel: Channel,
    pub(super) readiness: Readiness,
}

/// Sends one probe.
///
/// *Errors*: the connection failed, the member is stopping, or `probe_timeout` has elapsed.
pub(super) async fn probe(channel: Channel, timeout: Duration) -> Result<Readiness, Status> {
    let mut request = Request::new(MemberListRequest { linearizable: false });
    request.metadata_mut().insert(REQUIRE_LEADER, MetadataValue::from_static(REQUIRE_LEADER_ON));
    let mut client = ClusterClient::new(channel);
    let response = tokio::time::timeout(timeout, client.member_list(request)).await;
    let response = response.map_err(|_| Status::cancelled("Timeout expired"))?;
    let Err(status) = response else { return Ok(Readiness::Serving) };
    match (EtcdError::from_message(status.message()), status.code()) {
        (Some(EtcdError::NoLeader), _) => Ok(Readiness::NoLeader),
        (Some(EtcdError::NotSupportedForLearner), _) => Ok(Readiness::Learner),
        (_, Code::Unimplemented) => Ok(Readiness::Unknown),
        (_, code) if code == Code::Unavailable || status.source().is_some() => Err(status),
        // Any other error, such as a missing login, shows that the member can serve: it checks the
        // user only after its own role and its leader.
        _ => Ok(Readiness::Serving),
    }
}

impl Candidate {
    /// Opens a new connection to one endpoint of the list, and probes it.
    pub(super) async fn dial(
        dialing: &DialOptions,
        list: &[String],
        index: usize,
    ) -> Result<Self, ToolError> {
        let channel = dialing.channel(&list[index]).await?;
        let readiness = probe(channel.clone(), probe_timeout(dialing)).await?;
        Ok(Self { index, channel, readiness })
    }

    /// Probes the endpoint again, and returns whether it can still serve requests.
    pub(super) async fn still_serves(&self, dialing: &DialOptions) -> bool {
        matches!(probe(self.channel.clone(), probe_timeout(dialing)).await, Ok(Readiness::Serving))
    }
}

fn probe_timeout(dialing: &DialOptions) -> Duration {
    dialing.request_timeout.unwrap_or(PROBE_TIMEOUT)
}

/// Returns the first endpoint that can serve requests, or else the best one that responds.
///
/// The endpoints at the positions in `order` are tried one at a time. After [`HEAD_START`], all
/// remaining endpoints are tried in parallel. A slow endpoint is not abandoned until another one is
/// better.
///
/// *Errors*: the last failure, if no endpoint responds.
pub(super) async fn choose(
    dialing: &DialOptions,
    list: &[String],
    order: Vec<usize>,
) -> Result<Candidate, ToolError> {
    let dial = |index| Candidate::dial(dialing, list, index);
    let mut waiting = order.into_iter();
    let mut attempts: FuturesUnordered<_> = waiting.next().map(dial).into_iter().collect();
    let mut best = Err::<Candidate, _>(ToolError::Usage("no endpoint given".to_owned()));
    let head_start = tokio::time::sleep(HEAD_START);
    let settled = tokio::time::sleep(HEAD_START + dialing.dial_timeout);
    tokio::pin!(head_start, settled);
    while !attempts.is_empty() {
        let has_voter = best.as_ref().is_ok_and(|best| best.readiness == Readiness::NoLeader);
        tokio::select! {
            biased;
            Some(attempt) = attempts.next() => {
                match (attempt, &best) {
                    (Ok(found), _) if found.readiness == Readiness::Serving => return Ok(found),
                    (Err(error @ ToolError::Usage(_)), _) => return Err(error),
                    (Ok(found), Ok(known)) if found.readiness >= known.readiness => {}
                    (Err(_), Ok(_)) => {}
                    (better, _) => best = better,
                }
                attempts.extend(waiting.next().map(dial));
            }
            () = &mut head_start, if waiting.len() > 0 => {
                attempts.extend(waiting.by_ref().map(dial));
            }
            () = &mut settled, if has_voter => break,
        }
    }
    best
}
