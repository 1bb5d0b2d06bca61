//! Connects to the source, and shares linearizable reads among the callers.
//!
//! Invariant: [`Follower::link`] returns only a link to a member that has the source's cluster ID,
//! and whose history agreed with this cluster's when the connection was made.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use proto::admin::FollowSource;
use proto::admin::follow_state::Phase;
use proto::etcdserverpb::{MemberListResponse, ResponseHeader};
use proto::status::EtcdError;
use tonic::Status;

use crate::dialer::SourceDialer;
use crate::error::{FollowError, Result, reject, tolerate};
use crate::follower::Follower;
use crate::link::StoreLink;
use crate::observed::{SourceConnection, VerifiedLink};

/// The election timeouts within which the source must respond to a small call.
pub(crate) const CALL_TIMEOUTS: u32 = 2;

/// A member of another cluster that has served a linearizable read.
pub(crate) struct SourceMember {
    pub(crate) endpoint: String,
    pub(crate) link: StoreLink,
    /// The header of that read.
    pub(crate) header: ResponseHeader,
}

impl Follower {
    /// Returns this member's own settings for the source, or else those of the leader.
    pub(crate) fn source(&self) -> Result<FollowSource> {
        let source = self.settings.source.clone().or_else(|| self.state().report?.source);
        source.map_or_else(|| reject("a member was started without --follow"), Ok)
    }

    pub(crate) fn dialer(&self) -> Result<&dyn SourceDialer> {
        let dialer = self.connection.dialer.get();
        dialer.map_or_else(|| reject("this member is starting"), |it| Ok(&**it))
    }

    /// Returns the current link, or a new one to the next member that passes the verification.
    pub(crate) async fn link(&self) -> Result<StoreLink> {
        let mut current = self.connection.link.lock().await;
        // Order: the source had this revision before the read in `dial`, if it is the primary after
        // the revision was taken.
        let (own, state) = (self.revision(), self.state());
        let (phase, expected_id) = (state.phase(), state.source_cluster_id);
        let has_alarm = !state.alarm.is_empty();
        if let Some(VerifiedLink { link, cluster_id, had_alarm }) = &*current
            && !link.is_broken()
            && [0, *cluster_id].contains(&expected_id)
            && (has_alarm || !had_alarm)
        {
            return Ok(link.clone());
        }
        *current = None;
        let shares_history =
            !has_alarm && !matches!(phase, Phase::None | Phase::Seeding | Phase::Finished);
        let verify = |SourceMember { link, header, .. }| async move {
            self.check_identity(&header, expected_id)?;
            if shares_history && phase.copies_source() && header.revision < own {
                return Err(FollowError::Diverged(format!(
                    "the source has gone back from revision {own} to {}",
                    header.revision
                )));
            }
            if shares_history {
                // A seed checks a source that no longer has the revision.
                let compared = self.compare_history(&link, own.min(header.revision)).await;
                tolerate(EtcdError::Compacted, compared)?;
            }
            Ok(VerifiedLink { link, cluster_id: header.cluster_id, had_alarm: has_alarm })
        };
        Ok(current.insert(self.find_member(verify).await?).link.clone())
    }

    /// Tries each endpoint once, and returns the first result that `accept` yields.
    ///
    /// *Errors*: that of the last member that responded, or else that of the last endpoint.
    pub(crate) async fn find_member<T, F: Future<Output = Result<T>>>(
        &self,
        accept: impl Fn(SourceMember) -> F,
    ) -> Result<T> {
        let (source, mut failure, mut rejection) = (self.source()?, None, None);
        for _ in &source.endpoints {
            let next = self.connection.next_endpoint.fetch_add(1, Ordering::Relaxed);
            match self.dial(&source, &source.endpoints[next % source.endpoints.len()]).await {
                Ok(member) => match accept(member).await {
                    Ok(accepted) => return Ok(accepted),
                    Err(error) => rejection = Some(error),
                },
                Err(error) => failure = Some(error),
            }
        }
        rejection.or(failure).map_or_else(|| reject("the source has no endpoint"), Err)
    }

    /// Connects to whichever cluster has the endpoint.
    pub(crate) async fn dial(&self, source: &FollowSource, endpoint: &str) -> Result<SourceMember> {
        let timeout = CALL_TIMEOUTS * self.settings.election_timeout;
        let link = tokio::time::timeout(timeout, self.dialer()?.dial(source, endpoint)).await;
        let link =
            link.map_err(|_| Status::unavailable(format!("{endpoint} does not respond")))??;
        let link = link.with_timeout(timeout);
        let header = link.header().await?;
        Ok(SourceMember { endpoint: endpoint.to_owned(), link, header })
    }

    /// Rejects this cluster itself, and any other cluster than `expected` unless that is 0.
    pub(crate) fn check_identity(&self, header: &ResponseHeader, expected: u64) -> Result {
        match header.cluster_id {
            found if found == self.settings.cluster_id => reject(format!(
                "the source has this cluster's own ID {found:x}; check --follow, or create this \
                 cluster with another --initial-cluster-token"
            )),
            found if expected != 0 && found != expected => reject(format!(
                "--follow names the cluster {found:x}, but the source is {expected:x}"
            )),
            _ => Ok(()),
        }
    }

    /// Connects once to each member of the source that responds at an endpoint.
    ///
    /// *Errors*: a voter of the source is not among these members.
    pub(crate) async fn dial_members(&self) -> Result<Vec<SourceMember>> {
        let list: MemberListResponse = self.link().await?.call("Cluster/MemberList", ()).await?;
        let (source, expected) = (self.source()?, self.state().source_cluster_id);
        let (mut members, mut failures) = (BTreeMap::new(), String::new());
        for endpoint in &source.endpoints {
            let member = self.dial(&source, endpoint).await;
            match member.and_then(|it| self.check_identity(&it.header, expected).map(|()| it)) {
                Ok(member) => drop(members.insert(member.header.member_id, member)),
                Err(error) => failures += &format!("; {endpoint}: {error}"),
            }
        }
        match list.members.iter().find(|it| !it.is_learner && !members.contains_key(&it.id)) {
            Some(voter) => reject(format!(
                "the source's voter {:?} is down, or --follow lacks it{failures}",
                voter.name
            )),
            None => Ok(members.into_values().collect()),
        }
    }

    /// Returns a link to a member of the source that has applied all acknowledged writes, and its
    /// revision.
    pub(crate) async fn current_link(&self) -> Result<(StoreLink, i64)> {
        let link = self.link().await?;
        let revision = self.read_header(&link).await?.revision;
        Ok((link.with_timeout(self.settings.request_timeout), revision))
    }

    /// Returns the revision of a linearizable read that began after this call.
    pub(crate) async fn source_revision(&self) -> Result<i64> {
        let SourceConnection { reads_started, last_read, .. } = &self.connection;
        let earlier = reads_started.load(Ordering::SeqCst);
        let mut last = last_read.lock().await;
        if last.0 <= earlier {
            let number = reads_started.fetch_add(1, Ordering::SeqCst) + 1;
            *last = (number, self.read_header(&self.link().await?).await?);
        }
        Ok(last.1.revision)
    }

    /// Makes a linearizable read. A proxy can keep a connection open while it changes the cluster
    /// behind it, so a response that contradicts the verification ends the link.
    async fn read_header(&self, link: &StoreLink) -> Result<ResponseHeader> {
        let (own, state) = (self.revision(), self.state());
        let header = link.header().await?;
        let is_behind = state.phase().copies_source() && header.revision < own;
        if self.check_identity(&header, state.source_cluster_id).is_err()
            || is_behind && state.alarm.is_empty()
        {
            link.close();
            return Err(Status::unavailable("it is behind this cluster, or another cluster").into());
        }
        Ok(header)
    }
}
