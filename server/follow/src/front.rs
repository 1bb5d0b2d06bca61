//! Serves the calls of clients while the cluster has a source.
//!
//! Invariants: a call is forwarded only after a read index has confirmed the phase. A write is sent
//! again only if the source has rejected it. It is acknowledged only when this member has its
//! revision, and only if the epoch has not changed. On a primary, only a change of users involves
//! the source, and it succeeds without the source too.

use std::time::Duration;

use prost::Message;
use proto::admin::FollowState;
use proto::admin::follow_state::Phase;
use proto::etcdserverpb as pb;
use proto::spliced;
use proto::status::{Code, EtcdError};
use raft_proto::log::command::Request;
use store::auth::{AuthCaller, Call};
use store::{LeaseId, Response, Revision};
use tokio::time::{sleep, timeout};

use crate::error::{FollowError, Result, reject};
use crate::follower::{Follower, check_no_alarm};
use crate::lag::check_source_is_primary;
use crate::link::StoreLink;
use crate::replay::FENCE_TIMEOUTS;
use crate::source::CALL_TIMEOUTS;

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
        check_source_is_primary(&state)?;
        let copied = self.retry(|| async {
            let goal = self.source_revision().await?;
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
            true if !self.forwards_writes() => Err(EtcdError::NotPrimary.into()),
            true => check_no_alarm(state),
            false => Ok(()),
        }
    }

    /// Sends a client's write to the source, if the source must apply it.
    pub async fn forward(
        &self,
        request: &Request,
        caller: AuthCaller<'_>,
    ) -> Result<ForwardOutcome> {
        let is_data = WriteKind::of(request) == WriteKind::Data;
        // The state machine rejects the write if this member's phase is outdated.
        if is_data && self.phase().is_writable() {
            return self.pace_write().await.map(|()| ForwardOutcome::NotSent);
        }
        let attempts = self.retry(|| async {
            loop {
                if let Some(result) = self.forward_once(request, caller).await? {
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
        caller: AuthCaller<'_>,
    ) -> Result<Option<Result<ForwardOutcome>>> {
        let is_data = WriteKind::of(request) == WriteKind::Data;
        let state = self.settled_state().await?;
        self.check_forwards(&state)?;
        let is_compaction = matches!(request, Request::Compaction(_));
        if state.phase().is_writable()
            && (is_data
                || is_compaction
                || state.phase() == Phase::Finished
                || !state.alarm.is_empty())
        {
            return Ok(Some(Ok(ForwardOutcome::NotSent)));
        }
        // The source runs the write as root, so this check stands in for the state machine's. The
        // member may have lacked a change of users before the read index.
        if !(is_compaction || matches!(request, Request::LeaseGrant(_))) {
            self.reader.permit(caller, &Call::from_command(request))?;
        }
        match request {
            Request::AuthEnable(_) if self.source().is_ok_and(|it| !it.has_credentials()) => {
                return reject(
                    "this would lock the members out of the source; give them --follow-user first",
                );
            }
            _ if state.phase().is_writable() => {
                let result = self.share_user_change(&state, request).await;
                return Ok(self.confirm_verdict(&state, result).await);
            }
            // The source must not drop revisions that this member still lacks.
            Request::Compaction(it) if it.revision > self.revision() => {
                return Err(match it.revision > self.source_revision().await? {
                    true => EtcdError::FutureRevision.into(),
                    false => {
                        tonic::Status::unavailable("the copy still lacks that revision").into()
                    }
                });
            }
            _ => {}
        }
        let link = self.link().await?.with_timeout(self.settings.request_timeout);
        if self.state().sequence != state.sequence {
            return Ok(None);
        }
        Ok(match send(&link, request.clone()).await {
            Err(error) if error.needs_new_link() => return Err(error),
            Err(error) if error.is(EtcdError::Corrupt) || error.is(EtcdError::FormerPrimary) => {
                None
            }
            result if is_data => Some(self.confirm(&state, result).await),
            result => self.confirm_verdict(&state, result).await,
        })
    }

    /// Holds a rejection such as "user name not found" until it is true for this cluster too.
    /// Returns `None` after a switch or an alarm, because this cluster may then decide alone.
    async fn confirm_verdict(
        &self,
        sent_in: &FollowState,
        result: Result<ForwardOutcome>,
    ) -> Option<Result<ForwardOutcome>> {
        if result.as_ref().is_err_and(is_verdict) {
            let has_changed =
                |now: &FollowState| now.phase != sent_in.phase || !now.alarm.is_empty();
            tokio::select! {
                biased;
                () = self.until_users_agree() => {}
                () = self.until_state(has_changed) => return None,
            }
        }
        Some(result)
    }

    /// Sends a primary's change of users to the source, because no later call could give it the
    /// password. If the source does not confirm the change soon, the cluster gives up the way back.
    async fn share_user_change(
        &self,
        state: &FollowState,
        request: &Request,
    ) -> Result<ForwardOutcome> {
        let attempts = async {
            loop {
                if let Ok(link) = self.link().await {
                    match send(&link, request.clone()).await {
                        Err(error) if error.needs_new_link() || error.is(EtcdError::Corrupt) => {}
                        result => return result,
                    }
                }
                sleep(5 * RETRY_DELAY).await;
            }
        };
        let timeouts = CALL_TIMEOUTS + if state.keeps_fence { FENCE_TIMEOUTS } else { 0 };
        let limit = timeouts * self.settings.election_timeout;
        match timeout(limit.min(self.settings.request_timeout * 3 / 4), attempts).await {
            Ok(Err(error @ FollowError::Source(_))) if is_verdict(&error) => return Err(error),
            Ok(Err(FollowError::Source(_))) | Err(_) => {}
            Ok(result) => return result,
        }
        let now = self.state();
        if matches!(now.phase(), Phase::Primary | Phase::Returning) {
            let alarm = "the source has not confirmed a change of users or roles".to_owned();
            drop(self.raise_alarm(&now, alarm).await);
        }
        let now = self.state();
        match now.phase() == Phase::Finished || now.phase().is_writable() && !now.alarm.is_empty() {
            true => Ok(ForwardOutcome::NotSent),
            false => Err(EtcdError::Timeout.into()),
        }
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
                    let response = self.link().await?.call(method, request).await;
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

/// Returns whether an error is about the request itself, so that this cluster would return it too.
fn is_verdict(error: &FollowError) -> bool {
    let code = error.etcd_error().map(EtcdError::code);
    matches!(code, Some(Code::InvalidArgument | Code::FailedPrecondition))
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
