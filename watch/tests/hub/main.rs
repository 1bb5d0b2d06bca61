//! Tests the hub through its public API, by checking the responses that clients receive.

mod catching_up;
mod creating_and_canceling;
mod isolation;
mod model;
mod previous_and_fragments;
mod progress;
mod real_store;
mod shared_scans;
mod support;
mod threads;
