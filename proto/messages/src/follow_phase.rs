//! The meaning of the phases and settings of a cluster that has a source.

use crate::admin::FollowSource;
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

impl FollowSource {
    /// Returns whether a member could log in to the source.
    pub fn has_credentials(&self) -> bool {
        !(self.user.is_empty() && self.cert.is_empty())
    }
}
