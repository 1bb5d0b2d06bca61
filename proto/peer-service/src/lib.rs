//! The generated trait and client of the gRPC service that members offer to each other.
#![allow(missing_docs, unreachable_pub, clippy::all)]

include!(concat!(env!("OUT_DIR"), "/engram.peer.rs"));
