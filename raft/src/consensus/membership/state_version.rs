//! Raises the version of the state machine once every member can apply it.
//!
//! Invariant: it is raised only when something needs it, so that a cluster that does not can go
//! back to the release before.
//! Must not know: what a version brings.

use openraft::async_runtime::WatchReceiver as _;
use proto::log::{Command, StateMachineVersion, command};

use super::survey::MemberSurvey;
use crate::consensus::Consensus;
use crate::errors::MembershipError;

impl Consensus {
    /// Whether the state machine has at least `version`, which it is raised to if all members that
    /// have ever run say that they can apply it. Only the leader hears from all of them.
    ///
    /// *Errors*: `Busy`: all can apply it, but the log did not take the command. A retry helps.
    pub(crate) async fn has_state_machine_version(
        &self,
        version: u32,
    ) -> Result<bool, MembershipError> {
        let core = &self.core;
        if core.reader.state_machine_version() >= version {
            return Ok(true);
        }
        let survey = MemberSurvey::take(core).await;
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

    /// The other members that answered this leader, or have said their name at some time.
    fn others_that_ran(&self) -> Vec<u64> {
        let said = self.core.reader.members();
        let metrics = self.core.metrics.borrow_watched();
        let others = metrics.membership_config.nodes().map(|(id, _)| *id);
        let ran = |id: &u64| {
            let known = self.core.identity.known_mark(store::MemberId(*id)).is_some();
            known || said.iter().any(|said| said.member_id == *id)
        };
        others.filter(|id| *id != metrics.id).filter(ran).collect()
    }
}
