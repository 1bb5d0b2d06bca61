//! The fence: a CORRUPT alarm in the source, under which no key changes and no lease ends.
//!
//! Invariant: the alarm's member ID names this cluster and the sequence number of the switch. A
//! delayed request therefore never lifts a later fence, or the fence of another cluster.

use proto::admin::FollowState;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmResponse, AlarmType, StatusResponse};

use crate::error::{Result, reject};
use crate::follower::Follower;
use crate::link::StoreLink;

const SEQUENCE_BITS: u64 = (1 << 24) - 1;

impl StoreLink {
    pub(crate) async fn alarms(&self) -> Result<Vec<AlarmMember>> {
        Ok(self.call::<AlarmResponse>("Maintenance/Alarm", AlarmRequest::default()).await?.alarms)
    }

    pub(crate) async fn check_not_fenced(&self) -> Result {
        match self.alarms().await?.iter().any(|it| it.alarm() == AlarmType::Corrupt) {
            true => reject("the source has a CORRUPT alarm: it is damaged, or a move has left it"),
            false => Ok(()),
        }
    }

    async fn change_fence(&self, action: AlarmAction, member_id: u64) -> Result {
        let request =
            AlarmRequest { action: action.into(), member_id, alarm: AlarmType::Corrupt.into() };
        self.call("Maintenance/Alarm", request).await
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

    /// Lifts the fences of the switches that ended before `state`.
    pub(crate) async fn lift_old_fences(&self, link: &StoreLink, state: &FollowState) -> Result {
        let old = self.fence_id(0)..self.fence_id(state.sequence);
        for alarm in link.alarms().await? {
            if old.contains(&alarm.member_id) && !state.keeps_fence {
                link.change_fence(AlarmAction::Deactivate, alarm.member_id).await?;
            }
        }
        Ok(())
    }
}
