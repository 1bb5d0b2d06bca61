//! Keeps Kubernetes objects in a store that has etcd's API.
//!
//! `storage` reads, writes and watches values, and `encryption` wraps a storage. A `cache` follows
//! one resource, and serves its lists and watches.
//!
//! Must not know: how the store works, the rules of any kind, how requests are served.

pub mod cache;
pub mod encryption;
pub mod storage;
