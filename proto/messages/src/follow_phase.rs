//! The meaning of the phases of a cluster that has a source.

use crate::admin::follow_state::Phase;

impl Phase {
    /// Returns whether the cluster applies the writes of its own clients.
    pub fn is_writable(self) -> bool {
        matches!(self, Self::None | Self::Primary | Self::Finished)
    }

    /// Returns whether revisions are copied from the source.
    pub fn copies_source(self) -> bool {
        matches!(self, Self::Seeding | Self::Following | Self::Switching)
    }

    /// Returns the phase that an unfinished switch goes back to, or `None` outside of a switch.
    pub fn before_switch(self) -> Option<Self> {
        match self {
            Self::Switching => Some(Self::Following),
            Self::Returning => Some(Self::Primary),
            _ => None,
        }
    }
}
