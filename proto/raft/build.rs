//! Generates the messages of the log and of peer calls, without protoc.
//!
//! They refer to the hand-written types in `proto::spliced`, so a forwarded response is not decoded
//! and encoded again.

use std::error::Error;

/// The directories of the `.proto` files, relative to this crate.
const ROOTS: [&str; 2] = ["proto", "../messages/proto"];

/// The response messages that carry already encoded key-values.
const SPLICED: &[&str] = &["DeleteRangeResponse", "PutResponse", "TxnResponse"];

fn main() -> Result<(), Box<dyn Error>> {
    for root in ROOTS {
        println!("cargo:rerun-if-changed={root}");
    }
    let mut config = prost_build::Config::new();
    config.bytes(["."]);
    // Every put is moved many times as a `Command`, whose size these rare requests would double.
    config.boxed(".engram.log.Command.request.follow").boxed(".engram.log.Command.request.mirror");
    for package in ["etcdserverpb", "mvccpb", "authpb", "engram.admin", "engram.archive"] {
        let module = package.trim_start_matches("engram.");
        config.extern_path(format!(".{package}"), format!("::proto::{module}"));
    }
    for name in SPLICED {
        config.extern_path(format!(".etcdserverpb.{name}"), format!("::proto::spliced::{name}"));
    }
    config.compile_fds(protox::compile(["engram/log.proto", "engram/peer.proto"], ROOTS)?)?;
    Ok(())
}
