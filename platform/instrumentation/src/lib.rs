//! The metrics that the API server, the controllers and the scheduler are built on.
//!
//! A component owns its [`Family`] values, and collects them for each scrape. Families that several
//! components of one process would otherwise report twice are registered for [`gather`] instead.
//!
//! Must not know: HTTP, or any kind of object.

mod busy;
mod exposition;
mod family;
mod histogram;
pub mod sli;
pub mod work_queue;

pub use busy::count_busy_time;
pub use exposition::{encode, encode_protobuf};
pub use family::{Family, GaugeGuard, MetricFamily, Series, gather, register};
pub use histogram::{Histogram, NativeBuckets, REQUEST_BUCKETS_SECONDS, exponential_buckets};
pub use prometheus::{IntCounter, IntGauge};
