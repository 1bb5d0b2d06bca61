//! Keeps other writers out of the source. The fence is a CORRUPT alarm, under which no key changes
//! and no lease ends. A source that is an Engram also records its successor, and then accepts only
//! the successor's replay.
//!
//! Invariant: the alarm's member ID names this cluster and the sequence number of the switch. A
//! delayed request therefore never lifts a later fence, or the fence of another cluster.

use std::sync::atomic::Ordering;

use proto::admin::follow_request::Action;
use proto::admin::{FollowRequest, FollowResponse, FollowState};
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmResponse, AlarmType, StatusResponse};
use proto::status::EtcdError;
use tonic::Code;

use crate::compare::foreign_write;
use crate::error::{FollowError, Result, reject};
use crate::follower::{Follower, is_same_period};
use crate::lag::FENCED;
use crate::link::StoreLink;
use crate::observed::SourceAlarms;

const FOLLOW_METHOD: &str = "/engram.admin.Admin/Follow";
const SEQUENCE_BITS: u64 = (1 << 24) - 1;

impl StoreLink {
    pub(crate) async fn alarms(&self) -> Result<Vec<AlarmMember>> {
        Ok(self.call::<AlarmResponse>("Maintenance/Alarm", AlarmRequest::default()).await?.alarms)
    }

    pub(crate) async fn check_not_fenced(&self) -> Result {
        match self.alarms().await?.iter().any(|it| it.alarm() == AlarmType::Corrupt) {
            true => reject(FENCED),
            false => Ok(()),
        }
    }

    async fn change_fence(&self, action: AlarmAction, member_id: u64) -> Result {
        let request =
            AlarmRequest { action: action.into(), member_id, alarm: AlarmType::Corrupt.into() };
        self.call("Maintenance/Alarm", request).await
    }

    /// Returns the other cluster's part in moves, unless it is an etcd.
    pub(crate) async fn follow_status(&self) -> Result<Option<FollowResponse>> {
        if self.is_etcd.load(Ordering::Relaxed) {
            return Ok(None);
        }
        match self.call::<FollowResponse>(FOLLOW_METHOD, FollowRequest::default()).await {
            Err(FollowError::Source(status)) if status.code() == Code::Unimplemented => {
                self.is_etcd.store(true, Ordering::Relaxed);
                Ok(None)
            }
            response => response.map(Some),
        }
    }
}

impl Follower {
    fn fence_id(&self, sequence: u64) -> u64 {
        self.settings.cluster_id & !SEQUENCE_BITS | sequence & SEQUENCE_BITS
    }

    /// Compat: before 3.6, etcd checks no permission for changes of users while it has an alarm.
    pub(crate) async fn fence_disables_auth(&self, link: &StoreLink) -> Result<bool> {
        let StatusResponse { version, .. } = link.call("Maintenance/Status", ()).await?;
        Ok(self.reader.auth_enabled() && ["3.4.", "3.5."].iter().any(|it| version.starts_with(it)))
    }

    pub(crate) async fn raise_fence(&self, link: &StoreLink, state: &FollowState) -> Result {
        link.change_fence(AlarmAction::Activate, self.fence_id(state.sequence)).await
    }

    /// Gives the source the role that it has in `state`, and lifts the fences of the switches that
    /// ended before. Returns the link for this cluster's own writes.
    ///
    /// Order: the source knows its successor before the fence is lifted. *Errors*: another cluster
    /// has fenced the source, or is its successor.
    pub(crate) async fn settle_source(
        &self,
        link: &StoreLink,
        state: &FollowState,
    ) -> Result<StoreLink> {
        let (mut link, mut found) = (link.clone(), SourceAlarms::default());
        link.waits_out_overload = true;
        let announced = match link.follow_status().await? {
            Some(status) => self.announce_primary(&mut link, state, status).await,
            None => Ok(true),
        };
        // A cluster that has lost its source to another one must not leave its fence there.
        let diverged = match announced {
            Err(error @ FollowError::Diverged(_)) => Some(error),
            announced => {
                found.is_fenced = !announced?;
                None
            }
        };
        for alarm in link.alarms().await? {
            let old = self.fence_id(0)..self.fence_id(state.sequence);
            if old.contains(&alarm.member_id) && !state.keeps_fence {
                link.change_fence(AlarmAction::Deactivate, alarm.member_id).await?;
            }
            let is_own = alarm.member_id & !SEQUENCE_BITS == self.fence_id(0);
            found.is_fenced |= alarm.alarm() == AlarmType::Corrupt && !is_own;
            found.is_full |= alarm.alarm() == AlarmType::Nospace;
        }
        *self.source_alarms.lock() = Some(found);
        diverged.map_or(if found.is_fenced { reject(FENCED) } else { Ok(link) }, Err)
    }

    /// Records in the source whether this cluster is its successor, and marks the link accordingly.
    /// Returns `false` if the source has another successor.
    ///
    /// Order: the source's sequence number is read before the period is confirmed, so a delayed
    /// request fails once the source has recorded a later switch.
    async fn announce_primary(
        &self,
        link: &mut StoreLink,
        period: &FollowState,
        status: FollowResponse,
    ) -> Result<bool> {
        let (own_id, is_primary) = (self.settings.cluster_id, !period.phase().copies_source());
        let theirs = status.state.unwrap_or_default();
        // A cluster that was created again has the ID of the successor, but has never switched.
        let is_successor = theirs.successor_id == own_id && (period.epoch > 0 || is_primary);
        let has_other_successor = theirs.successor_id != 0 && !is_successor;
        if is_primary && (has_other_successor || theirs.phase().copies_source()) {
            let alarm = "the source has another successor, or follows a cluster itself";
            return Err(FollowError::Diverged(alarm.to_owned()));
        }
        if has_other_successor || !(status.records_successor && self.is_upgraded()) {
            return Ok(!has_other_successor);
        }
        let successor_id = if is_primary { own_id } else { 0 };
        if is_successor != is_primary {
            if !is_same_period(period, &self.current_state().await?) {
                return Err(EtcdError::FollowStateChanged.into());
            }
            // A forced promotion has raised the source's revision.
            if is_primary && status.revision > self.revision() {
                return Err(foreign_write(status.revision));
            }
            // With an alarm, no link verifies the history, and the source may serve clients again.
            if is_primary && !period.alarm.is_empty() {
                return reject("the source does not know this cluster as its successor");
            }
            let (action, sequence) = (Action::SetSuccessor.into(), theirs.sequence);
            let request = FollowRequest { action, force: false, successor_id, sequence };
            link.call::<()>(FOLLOW_METHOD, request).await?;
        }
        link.successor_id = successor_id;
        Ok(true)
    }

    /// Serves the request of a cluster that follows this one.
    pub(crate) async fn set_successor(&self, state: &FollowState, call: FollowRequest) -> Result {
        if !self.is_upgraded() || !self.phase().is_writable() {
            return reject("this cluster follows another one, or has a member of release 0.3.0");
        }
        let recorded = match call.sequence == state.sequence {
            true => self.advance(state, |next| next.successor_id = call.successor_id).await,
            false => Err(EtcdError::FollowStateChanged.into()),
        };
        match recorded {
            // Several tasks of the other cluster can send the same request.
            Err(error) if error.is(EtcdError::FollowStateChanged) => {
                if self.state().successor_id == call.successor_id { Ok(()) } else { Err(error) }
            }
            recorded => recorded.map(drop),
        }
    }
}
