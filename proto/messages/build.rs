//! Generates the message types from the `.proto` files in `proto/`, without protoc.
//!
//! There are two passes: first etcd's published packages, then Engram's own. Engram's messages
//! refer to the types of the first pass. The services crate generates the services.

use std::error::Error;

/// The directory of the `.proto` files, relative to this crate.
const ROOT: &str = "proto";

const ETCD: &[&str] = &[
    "etcd/auth.proto",
    "etcd/authstore.proto",
    "etcd/cluster.proto",
    "etcd/election.proto",
    "etcd/header.proto",
    "etcd/internal.proto",
    "etcd/kv.proto",
    "etcd/lease.proto",
    "etcd/lock.proto",
    "etcd/maintenance.proto",
    "etcd/membership.proto",
    "etcd/mvcc.proto",
    "etcd/version.proto",
    "etcd/watch.proto",
];

const ENGRAM: &[&str] = &["engram/admin.proto", "engram/archive.proto"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={ROOT}");
    bytes_config().compile_fds(protox::compile(ETCD, [ROOT])?)?;

    let mut engram = bytes_config();
    engram.extern_path(".etcdserverpb", "crate::etcdserverpb");
    engram.extern_path(".mvccpb", "crate::mvccpb");
    engram.extern_path(".authpb", "crate::authpb");
    engram.compile_fds(protox::compile(ENGRAM, [ROOT])?)?;
    Ok(())
}

/// Returns a configuration in which all `bytes` fields are `bytes::Bytes`, so decoding slices the
/// received buffer instead of copying.
fn bytes_config() -> prost_build::Config {
    let mut config = prost_build::Config::new();
    config.bytes(["."]);
    config
}
