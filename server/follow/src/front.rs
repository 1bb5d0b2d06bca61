//! Serves the calls of clients while the cluster has a source.
//!
//! Invariants: a call is forwarded only after a read index has confirmed the phase. A write is sent
//! again only if the source has rejected it. It is acknowledged only when this member has its
//! revision, and only if the epoch has not changed.

use std::time::Duration;

use prost::Message;
use proto::admin::FollowState;
use proto::admin::follow_state::Phase;
use proto::etcdserverpb as pb;
use proto::spliced;
use proto::status::EtcdError;
use raft_proto::log::command::Request;
use store::{LeaseId, Response, Revision};
use tokio::time::{sleep, timeout};

use crate::error::{FollowError, Result, reject};
use crate::follower::{Follower, check_no_alarm};
use crate::link::StoreLink;

const RETRY_DELAY: Duration = Duration::from_millis(20);

/// The part of the state that a client's command changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteKind {
    /// Keys or leases.
    Data,
    /// The compacted revision, users or roles.
    Shared,
    /// State that is not copied. Such a command is not passed to [`Follower::forward`].
    Own,
}

impl WriteKind {
    /// Classifies a command.
    pub fn of(request: &Request) -> Self {
        match request {
            Request::Put(_)
            | Request::DeleteRange(_)
            | Request::Txn(_)
            | Request::LeaseGrant(_)
            | Request::LeaseRevoke(_) => Self::Data,
            Request::Alarm(_)
            | Request::MemberAttributes(_)
            | Request::Downgrade(_)
            | Request::LimitChange(_)
            | Request::Repair(_)
            | Request::Replay(_) => Self::Own,
            _ => Self::Shared,
        }
    }
}

/// The result of forwarding a write to the source.
pub enum ForwardOutcome {
    /// The source has not applied it, and this cluster decides.
    NotSent,
    /// The source has applied it, and this cluster must do the same, because no event shows it.
    ToRepeat(Response),
    /// Both clusters have applied it.
    Done(Response, Revision),
}

impl Follower {
    /// Rejects a read of an incomplete copy.
    pub fn check_readable(&self) -> Result {
        if self.phase() == Phase::Seeding { Err(EtcdError::Seeding.into()) } else { Ok(()) }
    }

    /// Waits until this member has every write that the source has acknowledged. The caller must
    /// have waited for a read index.
    pub async fn catch_up(&self) -> Result {
        self.check_readable()?;
        let state = self.state();
        if !state.phase().copies_source() {
            return Ok(());
        }
        check_no_alarm(&state)?;
        let copied = self.retry(|| async {
            let goal = self.checked_source_revision().await?;
            self.until(|| self.revision() >= goal).await;
            Ok(())
        });
        tokio::select! {
        biased;
        () = self.until_state(|now| !now.phase().copies_source()) => Ok(()),
        copied = copied => copied,
        }
    }

    /// Repeats a call that is safe to repeat while the source fails, up to the request timeout.
    async fn retry<T, F: Future<Output = Result<T>>>(&self, call: impl Fn() -> F) -> Result<T> {
        let mut last = FollowError::Local(EtcdError::Timeout);
        let attempts = async {
            loop {
                match call().await {
                    Err(error @ FollowError::Source(_)) => last = error,
                    result => return result,
                }
                sleep(5 * RETRY_DELAY).await;
            }
        };
        timeout(self.settings.request_timeout, attempts).await.unwrap_or(Err(last))
    }

    /// Returns the current state, after the end of a switch that is in progress.
    async fn settled_state(&self) -> Result<FollowState> {
        let mut state = self.current_state().await?;
        while state.phase().before_switch().is_some() {
            self.until_state(|now| now.sequence != state.sequence).await;
            state = self.state();
        }
        self.check_readable().map(|()| state)
    }

    fn check_forwards(&self, state: &FollowState) -> Result {
        match state.phase().copies_source() {
            true if !self.settings.forwards_writes => Err(EtcdError::NotPrimary.into()),
            true => check_no_alarm(state),
            false => Ok(()),
        }
    }

    /// Sends a client's write to the source, if the source must apply it.
    pub async fn forward(&self, request: &Request) -> Result<ForwardOutcome> {
        let is_data = WriteKind::of(request) == WriteKind::Data;
        // The state machine rejects the write if this member's phase is outdated.
        if is_data && self.phase().is_writable() {
            return Ok(ForwardOutcome::NotSent);
        }
        let attempts = self.retry(|| async {
            loop {
                if let Some(result) = self.forward_once(request, is_data).await? {
                    return Ok(result);
                }
                sleep(RETRY_DELAY).await;
            }
        });
        match attempts.await {
            // This error is from an earlier attempt. The timeout may have ended a later attempt
            // whose write was sent.
            Err(error @ FollowError::Source(_))
                if error.is(EtcdError::NoLeader) || error.is(EtcdError::TooManyRequests) =>
            {
                Err(EtcdError::Timeout.into())
            }
            result => result?,
        }
    }

    /// Returns the final result, or `None` or an error if the source has not applied the write.
    async fn forward_once(
        &self,
        request: &Request,
        is_data: bool,
    ) -> Result<Option<Result<ForwardOutcome>>> {
        let is_local = |state: &FollowState| {
            state.phase() == Phase::Finished
                || state.phase().is_writable() && (is_data || !state.alarm.is_empty())
        };
        let state = self.settled_state().await?;
        self.check_forwards(&state)?;
        if is_local(&state) {
            return Ok(Some(Ok(ForwardOutcome::NotSent)));
        }
        // Order: this read finds a dead link, or another cluster at the address, while nothing has
        // been sent.
        let source_revision = self.checked_source_revision().await?;
        match request {
            Request::Compaction(it) if it.revision > source_revision.max(self.revision()) => {
                return Err(EtcdError::FutureRevision.into());
            }
            // Neither cluster may drop revisions that the other still lacks.
            Request::Compaction(it) if it.revision > source_revision.min(self.revision()) => {
                return Err(tonic::Status::unavailable("the copy still lacks that revision").into());
            }
            Request::AuthEnable(_) if !self.settings.has_credentials => {
                return reject(
                    "this would lock the members out of the source; give them --follow-user first",
                );
            }
            _ => {}
        }
        let link = self.source()?.link().await?.with_timeout(self.settings.request_timeout);
        if self.state().sequence != state.sequence {
            return Ok(None);
        }
        Ok(match send(&link, request.clone()).await {
            Err(error) if error.is(EtcdError::Corrupt) => None,
            result if is_data => Some(self.confirm(&state, result).await),
            Err(error) if error.is(EtcdError::Compacted) && state.phase().is_writable() => {
                Some(Ok(ForwardOutcome::NotSent))
            }
            result => Some(result),
        })
    }

    async fn confirm(
        &self,
        sent_in: &FollowState,
        result: Result<ForwardOutcome>,
    ) -> Result<ForwardOutcome> {
        if let Ok(ForwardOutcome::Done(_, revision)) = &result {
            self.until(|| {
                self.revision() >= revision.0 || self.reader.follow_phase().is_writable()
            })
            .await;
        }
        // The write may have taken effect, so no error may claim that it has not.
        match self.current_state().await {
            Ok(state) if state.epoch == sent_in.epoch => result,
            _ => Err(EtcdError::Timeout.into()),
        }
    }

    /// Serves a method of the Lease service that changes no key: at the source, or with
    /// `serve_locally` in the primary.
    pub async fn call_leases<R: Message + Default + 'static, F: Future<Output = Result<R>>>(
        &self,
        method: &str,
        request: impl Message + Copy + 'static,
        serve_locally: impl Fn() -> F,
    ) -> Result<R> {
        self.retry(|| async {
            loop {
                let state = self.settled_state().await?;
                let call = async {
                    if state.phase().is_writable() {
                        return serve_locally().await;
                    }
                    if method == "Lease/LeaseKeepAlive" {
                        self.check_forwards(&state)?;
                    }
                    let response = self.source()?.link().await?.call(method, request).await;
                    self.member.read_index().await.and(response)
                };
                let has_changed = |now: &FollowState| now.phase_sequence != state.phase_sequence;
                tokio::select! {
                biased;
                () = self.until_state(has_changed) => {}
                response = call => if !has_changed(&self.state()) { return response },
                }
            }
        })
        .await
    }
}

async fn send(link: &StoreLink, request: Request) -> Result<ForwardOutcome> {
    let (header, response) = match request {
        Request::Put(request) => {
            let response: spliced::PutResponse = link.call("KV/Put", request).await?;
            (response.header, Response::Put(response))
        }
        Request::DeleteRange(request) => {
            let response: spliced::DeleteRangeResponse =
                link.call("KV/DeleteRange", request).await?;
            (response.header, Response::DeleteRange(response))
        }
        Request::Txn(request) => {
            let response: spliced::TxnResponse = link.call("KV/Txn", request).await?;
            (response.header, Response::Txn(response))
        }
        Request::LeaseGrant(request) => {
            let pb::LeaseGrantResponse { header, id, ttl, .. } =
                link.call("Lease/LeaseGrant", request).await?;
            (header, Response::LeaseGrant { id: LeaseId(id), ttl })
        }
        Request::LeaseRevoke(request) => {
            let pb::LeaseRevokeResponse { header } =
                link.call("Lease/LeaseRevoke", request).await?;
            (header, Response::LeaseRevoke)
        }
        Request::Compaction(request) => {
            link.call::<()>("KV/Compact", pb::CompactionRequest { physical: false, ..request })
                .await?;
            return Ok(ForwardOutcome::ToRepeat(Response::Compaction));
        }
        other => {
            link.change_users(other).await?;
            return Ok(ForwardOutcome::ToRepeat(Response::Auth(store::AuthEffect::Other)));
        }
    };
    Ok(ForwardOutcome::Done(response, Revision(header.unwrap_or_default().revision)))
}
