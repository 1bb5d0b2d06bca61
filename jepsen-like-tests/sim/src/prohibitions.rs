//! What the state of a member forbids its clients, and whether an entry broke it.
//!
//! Must not know: members, who forbade it.

use proto::etcdserverpb::AlarmType;
use store::{EventKind, Reader, RevisionEvents};

/// What is forbidden at one position of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Prohibitions {
    /// No client may add data: there is no space.
    adding: bool,
    /// Clients without a user name may not write: authentication is on.
    strangers: bool,
}

/// The key that only strangers write.
pub(crate) const STRANGERS_KEY: &str = "stranger";

impl Prohibitions {
    /// What a state forbids.
    pub(crate) fn of(reader: &Reader) -> Self {
        let is_for_space = |alarm: i32| alarm == i32::from(AlarmType::Nospace);
        Self {
            adding: reader.alarms().iter().any(|alarm| is_for_space(alarm.alarm)),
            strangers: reader.auth_enabled(),
        }
    }

    /// What both forbid. An entry may lift a prohibition and use that at once: only what holds
    /// before it and after it binds it.
    pub(crate) fn and(self, other: Self) -> Self {
        Self { adding: self.adding && other.adding, strangers: self.strangers && other.strangers }
    }

    /// Looks at what was changed under these prohibitions.
    pub(crate) fn check(self, events: &[RevisionEvents]) -> Result<(), String> {
        for made in events {
            let revision = made.revision;
            if self.adding && made.events.iter().any(|event| event.kind == EventKind::Put) {
                return Err(format!("revision {revision} sets a key, but there is no space"));
            }
            if self.strangers && made.events.iter().any(|event| event.key == STRANGERS_KEY) {
                return Err(format!("revision {revision} was made by a stranger"));
            }
        }
        Ok(())
    }
}
