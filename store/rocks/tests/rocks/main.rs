//! Tests of the RocksDB engine, and of the store on top of it.

mod bytes_read;
mod bytes_written;
mod damaged_checkpoints;
mod engine_rocks;
mod exit;
mod store_rocks;
#[path = "../../../tests/store/support/mod.rs"]
#[expect(dead_code, reason = "this crate uses a part of it")]
mod support;
