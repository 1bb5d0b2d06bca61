//! Raises the state machine version once every member supports it.
//!
//! Invariant: the version is raised only when a feature needs it, so that a cluster that does not
//! use the feature can still be downgraded to the previous release. Must not know: which features a
//! version adds.

use openraft::async_runtime::WatchReceiver as _;
use proto::log::{Command, StateMachineVersion, command};

use super::survey::MemberSurvey;
use crate::consensus::Consensus;
use crate::errors::MembershipError;

impl Consensus {
    /// Returns whether the state machine has at least `version`. Raises the version first if all
    /// members that have ever run report support for it. Only the leader hears from all members.
    ///
    /// *Errors*: `Busy` if all members support the version but the proposal failed. The caller can
    /// retry.
    pub(crate) async fn has_state_machine_version(
        &self,
        version: u32,
    ) -> Result<bool, MembershipError> {
        let core = &self.core;
        if core.reader.state_machine_version() >= version {
            return Ok(true);
        }
        let survey = MemberSurvey::collect(core).await;
        if !self.others_that_ran().iter().all(|id| survey.can_apply(*id, version)) {
            tracing::info!(version, "not every member can apply this state machine version yet");
            return Ok(false);
        }
        let raise = command::Request::StateMachineVersion(StateMachineVersion { version });
        match self.propose(Command { header: None, request: Some(raise) }).await {
            Ok(_) => Ok(true),
            Err(error) => {
                tracing::warn!(%error, version, "the state machine version was not raised");
                Err(MembershipError::Busy)
            }
        }
    }

    /// Returns the other members that have ever run: they responded to this leader or published
    /// their name.
    fn others_that_ran(&self) -> Vec<u64> {
        let published = self.core.reader.members();
        let metrics = self.core.metrics.borrow_watched();
        let others = metrics.membership_config.nodes().map(|(id, _)| *id);
        let ran = |id: &u64| {
            let known = self.core.identity.known_mark(store::MemberId(*id)).is_some();
            known || published.iter().any(|published| published.member_id == *id)
        };
        others.filter(|id| *id != metrics.id).filter(ran).collect()
    }
}
