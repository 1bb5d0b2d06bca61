//! Tests of the store on the in-memory engine.

extern crate engram_store as store;

mod compaction_beside_reads;
mod controls;
#[cfg(feature = "conformance")]
mod engine_memory;
mod export_import;
mod frequent_compactions;
mod index_memory;
mod interface;
mod model;
mod scripts;
mod summaries;
mod support;
