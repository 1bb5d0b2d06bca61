//! Generates the peer service. It refers to the types of `raft_proto`, so no message types are
//! generated here.

use std::error::Error;

/// The directories of the `.proto` files, relative to this crate.
const ROOTS: [&str; 2] = ["../raft/proto", "../messages/proto"];

fn main() -> Result<(), Box<dyn Error>> {
    for root in ROOTS {
        println!("cargo:rerun-if-changed={root}");
    }
    tonic_prost_build::configure()
        .codec_path("::services::codec::FittedCodec")
        .extern_path(".engram.peer", "::raft_proto::peer")
        .compile_fds(protox::compile(["engram/peer.proto"], ROOTS)?)?;
    Ok(())
}
