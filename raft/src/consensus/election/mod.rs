//! Elections: when a member campaigns, and how a leader transfers its leadership.

pub(crate) mod handover;
pub(crate) mod leader_probe;
pub(crate) mod raft_clock;
pub(crate) mod transfer;
