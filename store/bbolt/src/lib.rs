//! Reads and writes etcd's database file: bbolt's pages and buckets, and etcd's entries in them.
//!
//! - [`Database`] reads a file with arbitrary contents: invalid data causes an error, never a
//!   panic, and memory use is limited to one page per tree level.
//! - [`BboltWriter`] creates a file from sorted entries in one pass.
//! - [`etcd`] knows the contents of each bucket.
//!
//!
//! Must not know: Engram's store, the log, sockets, clocks.

mod check;
mod error;
pub mod etcd;
mod fuzz;
mod page;
mod pages;
mod reader;
mod source;
mod trailer;
mod writer;

pub use error::BboltError;
pub use fuzz::{FUZZ_BUCKETS, fuzz_read};
pub use reader::{Bucket, BucketValue, DEPTH_MAX, Database, PAGE_BYTES_MAX, VisitRow};
pub use source::ByteSource;
pub use trailer::{TRAILER_BYTES, check_trailer, has_trailer};
pub use writer::{BboltWriter, BucketWriter};
