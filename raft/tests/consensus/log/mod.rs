//! Black-box tests of the Raft log: durability, corruption, and openraft's storage suite.
//!
//! Must not know: how the log's modules work together.

mod costs;
mod damage;
mod durability;
mod power_cut;
mod purges;
mod stored_values;
mod suite;
mod support;
