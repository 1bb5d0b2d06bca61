//! Computes the resources that objects request and use: CPU, memory, storage and object counts.
//!
//! The API server checks this usage against limits and quotas, and a controller recomputes it.
//!
//! Must not know: its callers, or where objects come from.

mod amounts;
mod devices;
mod pods;
mod quota;
mod resized;
mod scopes;

use serde_json::Value;

pub use amounts::{Amounts, is_extended, is_native};
pub use devices::{charged_to_pod, pod_of_claim};
pub use pods::{ResourceSide, is_pod_level_resource, resources_of_containers, resources_of_spec};
pub use quota::QuotaMeasure;

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
