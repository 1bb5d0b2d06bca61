//! Whole members in one process: alone, three or five of them, over a network in memory.

mod cluster;
mod far_apart;
mod force_once;
mod identities;
mod membership;
mod partitions;
mod pending_voters;
mod set_back;
mod single;
mod snapshots;
mod three;
mod transfers;
mod votes;
mod wire;
