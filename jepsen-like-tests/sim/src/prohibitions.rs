//! The writes that a member's state forbids, and the check that no applied entry performed them.
//!
//! Must not know: members, or which client caused a prohibition.

use anyhow::{Result, bail};
use proto::etcdserverpb::AlarmType;
use store::{EventKind, Reader, RevisionEvents};

/// The writes that are forbidden at one position in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Prohibitions {
    /// Whether adding data is forbidden because the NOSPACE alarm is active.
    adding: bool,
    /// Whether anonymous writes are forbidden because authentication is enabled.
    strangers: bool,
}

/// The key that only unauthenticated clients write.
pub(crate) const STRANGERS_KEY: &str = "stranger";

impl Prohibitions {
    /// Returns the prohibitions that are in force in the state of `reader`.
    pub(crate) fn from_state(reader: &Reader) -> Self {
        let is_for_space = |alarm: i32| alarm == i32::from(AlarmType::Nospace);
        Self {
            adding: reader.alarms().iter().any(|alarm| is_for_space(alarm.alarm)),
            strangers: reader.auth_enabled(),
        }
    }

    /// Returns the prohibitions common to both sets. An entry may lift a prohibition and take
    /// advantage of that immediately, so only the prohibitions in force both before and after the
    /// entry apply to it.
    pub(crate) fn intersect(self, other: Self) -> Self {
        Self { adding: self.adding && other.adding, strangers: self.strangers && other.strangers }
    }

    /// Checks that none of the events violates these prohibitions.
    pub(crate) fn check(self, events: &[RevisionEvents]) -> Result<()> {
        for batch in events {
            let revision = batch.revision;
            if self.adding && batch.events.iter().any(|event| event.kind == EventKind::Put) {
                bail!("revision {revision} sets a key, but the NOSPACE alarm is active");
            }
            if self.strangers && batch.events.iter().any(|event| event.key == STRANGERS_KEY) {
                bail!("revision {revision} was made by a stranger");
            }
        }
        Ok(())
    }
}
