//! The controllers of Services and their addresses.

pub mod endpoints;
pub mod ip_range;
pub mod load_balancers;
pub mod mirroring;
pub mod service_ranges;
mod slices;
mod subsets;

use std::time::Duration;

/// The flags of kube-controller-manager that are about Endpoints and EndpointSlices.
#[derive(Debug, Clone, Copy)]
pub struct EndpointSettings {
    /// The maximum number of pod endpoints in an EndpointSlice.
    pub slice_endpoints_max: usize,
    /// The maximum number of addresses that are mirrored from one subset of Endpoints.
    pub mirrored_endpoints_max: usize,
    /// How long changes of pods are collected before their Endpoints are written.
    pub endpoints_batch_period: Duration,
    /// How long changes of pods are collected before their EndpointSlices are written.
    pub slice_batch_period: Duration,
    /// How long changes of Endpoints are collected before they are mirrored.
    pub mirroring_batch_period: Duration,
}

impl Default for EndpointSettings {
    fn default() -> Self {
        Self {
            slice_endpoints_max: 100,
            mirrored_endpoints_max: 1000,
            endpoints_batch_period: Duration::ZERO,
            slice_batch_period: Duration::ZERO,
            mirroring_batch_period: Duration::ZERO,
        }
    }
}
