//! Probes each member and collects all the data that the checks evaluate.
//!
//! Order: statuses, then the tests, then statuses and metrics again. The second sample shows
//! whether a member has caught up with the first sample, and which links the tests found broken.
//!
//! Must not know: verdicts.

use std::time::{Duration, Instant};

use futures::future::join_all;
use proto::etcdserverpb as pb;
use tonic::Code;

use super::super::endpoint::fetch_hash;
use super::super::global::Global;
use super::super::observe::{self, ObservedError, ObservedTarget, Sample};
use super::certificates::{self, SeenCertificate};
use crate::catalogue::Id;
use crate::{ToolError, wire};

/// All the data that `doctor` has collected about a cluster.
#[derive(Debug, Default)]
pub(super) struct Examination {
    /// The error from listing the members, if that failed. The samples then cover the endpoints
    /// that the user specified.
    pub(super) list_error: Option<ObservedError>,
    /// Whether a linearizable request succeeded although this machine cannot reach a quorum of
    /// members.
    pub(super) is_quorum_proven: bool,
    pub(super) samples: Vec<Sample>,
    /// The test results of each member. *Shape*: one entry per sample, in the same order.
    pub(super) tests: Vec<MemberTests>,
    /// The highest committed index in the first round of samples, and the time until the second
    /// round.
    pub(super) earlier: (u64, Duration),
    pub(super) certificates: Vec<SeenCertificate>,
}

/// The results of one member's tests; `None` for a test that did not run.
#[derive(Debug, Default)]
pub(super) struct MemberTests {
    /// The duration of a linearizable read, which needs a working link to the leader and a quorum.
    pub(super) read: Option<Result<Duration, ObservedError>>,
    /// Whether this machine can connect to all peer URLs of the member.
    pub(super) peer_port: Option<Result<(), ObservedError>>,
    /// The member's hash of the key-value history, up to a revision that is the same for all
    /// members.
    pub(super) hash: Option<Result<pb::HashKvResponse, ObservedError>>,
}

impl Examination {
    /// Samples and tests all members of the cluster. A hash reads all of a member's data. Without a
    /// certificate for the peer ports, each handshake there adds a warning to the member's log.
    pub(super) async fn collect(global: &Global, with_hashes: bool, with_handshakes: bool) -> Self {
        let (targets, list_error) = observe::targets(global).await;
        let first =
            join_all(targets.iter().map(|target| sample_member(global, target, &targets))).await;
        let (_, healthy, quorum) = observe::count_voters(&first);
        let is_quorum_proven = healthy < quorum && list_error.is_none() && has_quorum(global).await;
        let began = Instant::now();
        let statuses = || first.iter().filter_map(|sample| sample.status.as_ref().ok());
        let index = statuses().map(|status| status.raft_index).max().unwrap_or(0);
        let revisions = statuses().filter_map(|status| Some(status.header?.revision));
        let revision = revisions.min().filter(|_| with_hashes && statuses().count() > 1);
        let tests = join_all(first.iter().map(|sample| test_member(global, sample, revision)));
        let handshakes = certificates::fetch(global, if with_handshakes { &first } else { &[] });
        let (tests, mut certificates) = futures::join!(tests, handshakes);
        let earlier = (index, began.elapsed());
        let samples = join_all(first.into_iter().map(async |sample| match sample.status {
            Ok(_) => observe::sample(global, &sample.target).await,
            Err(_) => sample,
        }));
        let samples = samples.await;
        certificates.extend(samples.iter().flat_map(certificates::from_metrics));
        Self { list_error, is_quorum_proven, samples, tests, earlier, certificates }
    }

    /// Returns each member that responds, with its status and its test results.
    pub(super) fn responding(
        &self,
    ) -> impl Iterator<Item = (&Sample, &pb::StatusResponse, &MemberTests)> {
        let members = self.samples.iter().zip(&self.tests);
        members.filter_map(|(sample, tests)| Some((sample, sample.status.as_ref().ok()?, tests)))
    }

    /// Returns the name of the member with this id.
    pub(super) fn name_of(&self, id: u64) -> String {
        observe::name_of(&self.samples, id)
    }
}

/// Samples a member. If its first client URL fails, tries its other URLs and the user's endpoints
/// that belong to no member, because a tunnel or a port mapping may be the only route to the
/// member.
async fn sample_member(global: &Global, target: &ObservedTarget, all: &[ObservedTarget]) -> Sample {
    let sample = observe::sample(global, target).await;
    let (Err(_), Some(member)) = (&sample.status, &target.member) else { return sample };
    let address = |url: &String| global.dialing.address(url).ok();
    let tried: Vec<_> = all.iter().filter_map(|it| it.endpoint.as_ref()).map(address).collect();
    let urls = member.client_urls.iter().chain(&global.endpoints);
    let others = urls.filter(|url| !tried.contains(&address(url)));
    let others = others.map(|url| ObservedTarget { endpoint: Some(url.clone()), ..target.clone() });
    let is_member = |other: &Sample| {
        let header = other.status.as_ref().ok().and_then(|status| status.header);
        header.is_some_and(|header| header.member_id == member.id)
    };
    let others = observe::sample_all(global, &others.collect::<Vec<_>>()).await;
    others.into_iter().find(is_member).unwrap_or(sample)
}

async fn has_quorum(global: &Global) -> bool {
    let Ok(wire) = global.channel().await else { return false };
    // Compat: etcd 3.4 lists its members even without a quorum, so the test reads a key instead.
    !wire.lacks_leader().await && timed_read(global, wire).await.is_ok()
}

async fn test_member(global: &Global, sample: &Sample, revision: Option<i64>) -> MemberTests {
    let (Some(endpoint), Ok(status)) = (&sample.target.endpoint, &sample.status) else {
        return MemberTests::default();
    };
    let calls = async {
        // A learner serves neither linearizable reads nor hash requests.
        if status.is_learner {
            return (None, None);
        }
        let read = match status.leader {
            0 => Err(ObservedError { id: Id::NoLeader, reason: "it has no leader".to_owned() }),
            _ => read(global, endpoint).await.map_err(ObservedError::from),
        };
        // Order: computing a hash keeps the member busy, so it must not run during the timed read.
        let Some(revision) = revision else { return (Some(read), None) };
        (
            Some(read),
            Some(fetch_hash(global, endpoint, revision).await.map_err(ObservedError::from)),
        )
    };
    let urls = sample.target.member.iter().flat_map(|member| &member.peer_urls);
    let ((read, hash), ports) = futures::join!(calls, join_all(urls.map(|url| dial(global, url))));
    let peer_port = (!ports.is_empty()).then(|| ports.into_iter().collect());
    MemberTests { read, peer_port, hash }
}

async fn read(global: &Global, endpoint: &str) -> Result<Duration, ToolError> {
    timed_read(global, global.channel_to(endpoint).await?).await
}

async fn timed_read(global: &Global, wire: wire::Wire) -> Result<Duration, ToolError> {
    let mut client = global.kv_on(wire);
    let request = pb::RangeRequest { key: "health".into(), ..pb::RangeRequest::default() };
    let began = Instant::now();
    match client.range(request).await {
        // A member checks permissions after it has reached a quorum, so a denied read counts as
        // success.
        Err(status) if status.code() != Code::PermissionDenied => Err(status.into()),
        _ => Ok(began.elapsed()),
    }
}

async fn dial(global: &Global, url: &str) -> Result<(), ObservedError> {
    let address = global.dialing.address(url)?;
    let opening = tokio::time::timeout(global.dialing.dial_timeout, wire::open(&address, None));
    let reason = match opening.await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "no connection within the dial timeout".to_owned(),
    };
    Err(ToolError::Connection { endpoint: url.to_owned(), reason }.into())
}
