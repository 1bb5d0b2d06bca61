//! The building blocks of the Lock and Election services: keys that are attached to leases and
//! queue in order of their create revision.
//!
//! Invariants: all operations go through the KV and Lease services with the caller's credentials,
//! so validation, permissions and limits are checked only there; the end of a waiting call never
//! deletes a key that holds the lock. Must not know: whether the Lock or the Election service is
//! calling.

mod own_client;
mod place;

pub(crate) use own_client::{OwnClient, OwnWatch};
pub(crate) use place::{EnqueueOutcome, QueuePlace, prefix_of};
