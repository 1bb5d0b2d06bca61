//! Functions that interpret the fields of API objects, for more than one component.
//!
//! Must not know: the client or the informers.

pub mod claims;
pub mod device_taints;
pub mod migrated_volumes;
pub mod node_selector;
pub mod ownership;
pub mod pods;
pub mod secrets;
pub mod selector;
pub mod tolerations;
