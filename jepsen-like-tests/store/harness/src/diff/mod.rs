//! The differential runner: sends one seeded sequence of requests to both etcd and Engram. It
//! covers every RPC, with one member or several, with or without authentication, over gRPC or JSON.
//!
//! Each response is compared when it arrives, including its error code and message. Watch streams
//! are compared at each quiet point, and HashKV at quiet points and at the end. [`mask::MASKS`] and
//! `docs/testing/etcd.md` list the masked fields and the reasons.
//!
//! Invariants: both servers get the same requests in the same order; if either server never
//! responds to a request, the run ends with a difference.
//!
//! Must not know: the correct response, which etcd supplies.

pub(crate) mod call;
pub mod caller;
pub mod cells;
mod conversation;
pub mod gateway;
pub mod generate;
pub mod mask;
pub(crate) mod masked;
mod names;
mod peer;
mod queue;
mod raw;
mod send;
pub mod step;
mod streams;
pub mod turn;
mod users;

pub use conversation::{ConversationOutcome, Difference, run};
pub(crate) use peer::{DiffPeer, DiffResponse};
pub use turn::ConversationPlan;

/// The default seed of a differential run.
pub const STANDARD_SEED: u64 = 1;

/// The default number of requests per conversation.
pub const STANDARD_REQUESTS: u64 = 700;
