//! Follows another cluster, the *source*, and switches roles with it
//! (docs/adr/0030-follow-and-switch.md).
//!
//! | who | modules |
//! |---|---|
//! | every member | `front` forwards its clients' calls, and `lag` tells whether it is current |
//! | the leader, in `tasks` | `seed` and `feed` copy the source, and `replay` writes back to it |
//! | the member that an operator calls | `switch` and `promote` |
//!
//! `source` verifies each connection. `leases`, `users` and `compare` handle the state that no
//! watch event shows, and `fence` keeps other writers out of the source.
//!
//! Invariant: every command names the sequence number of the [`proto::admin::FollowState`] for
//! which it was made, so a delayed task has no effect on this cluster.
//!
//! Must not know: sockets, files or Raft. The simulation replaces the [`SourceDialer`].

mod approach;
mod backlog;
mod compare;
mod dialer;
mod error;
mod feed;
mod fence;
mod follower;
mod front;
mod lag;
mod leases;
mod link;
mod observed;
mod other_clients;
mod promote;
mod replay;
mod revision;
mod seed;
mod snapshot;
mod source;
mod switch;
mod tasks;
mod users;
mod window;

pub use backlog::Backlog;
pub use dialer::SourceDialer;
pub use error::{ConnectionClosed, FollowError, Result};
pub use follower::{Follower, FollowerSettings, LocalMember};
pub use front::{ForwardOutcome, WriteKind};
pub use leases::LeaseRenewer;
pub use link::StoreLink;
pub use observed::FollowLag;
pub use snapshot::SourceSnapshot;
pub use users::UserListing;
