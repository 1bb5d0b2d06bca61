//! The schema of the Kubernetes kinds of one release, and everything that needs only the schema:
//! codecs, patches and OpenAPI documents.
//!
//! The crate is pure: it uses no clock, sockets or disk. Must not know: storage, HTTP, any single
//! kind's behaviour.

pub mod apply;
mod custom;
pub mod decode;
pub mod facts;
pub mod gates;
pub mod openapi;
pub mod patch;
pub mod protobuf;
pub mod roles;
pub mod size;
pub mod structural;
pub mod typed;
pub mod types;

/// A Kubernetes object, or a part of an object, as a JSON value. Its maps are sorted by key.
pub type Value = serde_json::Value;
