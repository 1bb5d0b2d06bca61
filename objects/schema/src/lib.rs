//! The schema of the Kubernetes kinds of one release, and all that needs only the schema: codecs,
//! patches, documents.
//!
//! Pure: no clock, no sockets, no disk. Must not know: storage, HTTP, any single kind's behaviour.

pub mod apply;
mod custom;
pub mod decode;
pub mod facts;
pub mod openapi;
pub mod patch;
pub mod protobuf;
pub mod roles;
pub mod size;
pub mod structural;
pub mod typed;
pub mod types;

/// An object, or a part of one. Its maps are sorted by key.
pub type Value = serde_json::Value;
