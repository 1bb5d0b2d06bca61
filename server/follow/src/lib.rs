//! Follows another cluster, the *source*, and switches roles with it
//! (docs/adr/0030-follow-and-switch.md).
//!
//! | who | modules |
//! |---|---|
//! | every member | `front` forwards the calls of its clients |
//! | the leader, in `tasks` | `seed` and `feed` copy the source, and `replay` writes back to it |
//! | the member that an operator calls | `switch`, after the checks in `other_clients` |
//!
//! `leases`, `users` and `compare` handle the state that no watch event shows. `snapshot` checks a
//! snapshot before it replaces a copy.
//!
//! Invariant: every command names the sequence number of the [`proto::admin::FollowState`] for
//! which it was made, so a delayed task has no effect on this cluster.
//!
//! Must not know: sockets, files or Raft. The simulation replaces the [`SourceDialer`].

mod compare;
mod error;
mod feed;
mod fence;
mod follower;
mod front;
mod leases;
mod link;
mod other_clients;
mod replay;
mod revision;
mod seed;
mod snapshot;
mod source;
mod switch;
mod tasks;
mod users;

pub use error::{FollowError, Result};
pub use follower::{FollowLag, Follower, FollowerSettings, LocalMember};
pub use front::{ForwardOutcome, WriteKind};
pub use leases::LeaseRenewer;
pub use link::StoreLink;
pub use snapshot::SourceSnapshot;
pub use source::SourceDialer;
pub use users::UserListing;
