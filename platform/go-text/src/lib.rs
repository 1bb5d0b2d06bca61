//! Go's text forms that both etcd and Kubernetes use in flags, objects and error messages.
//!
//! Must not know: the clock, or what a value is used for.

pub mod base64;
pub mod duration;
pub mod quote;
