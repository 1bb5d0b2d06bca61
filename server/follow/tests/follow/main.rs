//! Tests a follower with a real state machine, and a mock in place of its source.

mod forwarding;
mod links;
mod replays;
mod seeds;
mod source;
mod standby;
mod switches;
