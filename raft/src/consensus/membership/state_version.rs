//! Raises the state machine version once every member supports it.
//!
//! Invariant: a member that has run is never left behind with a version that it cannot apply. Must
//! not know: which features a version adds.

use openraft::async_runtime::WatchReceiver as _;
use raft_proto::log::{Command, CommandHeader, StateMachineVersion, command};
use store::MemberId;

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

    /// Raises the version if every member responds to this leader and supports it. Unlike
    /// [`Self::has_state_machine_version`], it also waits for members that have never run, because
    /// no operator has asked for the version.
    pub(super) async fn raise_when_all_support(&self, version: u32) {
        let core = &self.core;
        let (term, since, own) = (self.term(), self.membership_index(), self.ids().1);
        let others = Vec::from_iter(self.members().iter().map(|it| it.id).filter(|id| *id != own));
        if !others.iter().all(|id| self.is_live(*id)) {
            return;
        }
        let survey = MemberSurvey::collect(core).await;
        if !others.iter().all(|id| survey.can_apply(id.0, version)) {
            // An upgrade can take days, so the next survey is not urgent.
            return tokio::time::sleep(core.config.timing.election()).await;
        }
        // The lock and the fence prevent membership changes, so the survey stays valid.
        let _no_change = core.changing.lock().await;
        if self.membership_index() != since {
            return;
        }
        let header = Some(CommandHeader { fence_term: term, ..CommandHeader::default() });
        let raise = command::Request::StateMachineVersion(StateMachineVersion { version });
        match self.propose(Command { header, request: Some(raise) }).await {
            Ok(outcome) if outcome.result.is_ok() => tracing::info!(
                version,
                "raised the state machine version: earlier releases cannot open the data any more"
            ),
            _ => tracing::debug!(version, "the state machine version is not raised yet"),
        }
    }

    /// Returns the other members that have ever run: they responded to this leader or published
    /// their name.
    fn others_that_ran(&self) -> Vec<u64> {
        let published = self.core.reader.members();
        let metrics = self.core.metrics.borrow_watched();
        let others = metrics.membership_config.nodes().map(|(id, _)| *id);
        let ran = |id: &u64| {
            let known = self.core.identity.known_mark(MemberId(*id)).is_some();
            known || published.iter().any(|published| published.member_id == *id)
        };
        others.filter(|id| *id != metrics.id).filter(ran).collect()
    }
}
