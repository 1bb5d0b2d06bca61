//! Call metrics per RPC and status code. The counters of an RPC are found with a single lookup by
//! path.
//!
//! Invariant: every series exists from the first scrape, at zero, because dashboards subtract
//! `grpc_server_handled_total` from `grpc_server_started_total`.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::histogram::{
    Bounds, CALL_BOUNDS, Histogram, LONG_BOUNDS, MILLISECOND_BOUNDS, RANGE_BOUNDS, TENTH_BOUNDS,
};
use super::messages::MessageTotals;
use crate::methods::{CallType, METHODS, Method, Service};

/// The names that grpc-go gives the gRPC status codes, indexed by code.
pub(crate) const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// The metrics of one RPC.
#[derive(Debug)]
pub(crate) struct CallCounts {
    pub(crate) method: &'static Method,
    pub(crate) started: AtomicU64,
    pub(crate) handled: [AtomicU64; CODES.len()],
    pub(crate) seconds: Histogram,
    pub(crate) received: MessageTotals,
    pub(crate) sent: MessageTotals,
    /// etcd's name for the request type, with the durations of failed and of successful calls.
    pub(crate) request: Option<(&'static str, [Histogram; 2])>,
    /// A histogram that etcd exports only for this RPC, if there is one.
    pub(crate) dedicated: Option<(DedicatedHistogram, Histogram)>,
}

/// The description of a histogram that covers a single RPC under its own metric name.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DedicatedHistogram {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    /// The fixed labels of the histogram, such as `success`. Failed calls are not counted.
    pub(crate) labels: &'static [(&'static str, &'static str)],
}

/// etcd's histograms that cover a single RPC. Compat: Engram measures the whole call, while etcd
/// measures only the underlying work.
const DEDICATED_HISTOGRAMS: &[(Service, &str, DedicatedHistogram, &Bounds)] = &[
    (
        Service::Kv,
        "Range",
        DedicatedHistogram {
            name: "etcd_server_range_duration_seconds",
            help: "Duration of range requests",
            labels: &[("success", "true")],
        },
        &RANGE_BOUNDS,
    ),
    (
        Service::Maintenance,
        "Hash",
        DedicatedHistogram {
            name: "etcd_mvcc_hash_duration_seconds",
            help: "Duration of hashing the whole state",
            labels: &[],
        },
        &LONG_BOUNDS,
    ),
    (
        Service::Maintenance,
        "HashKV",
        DedicatedHistogram {
            name: "etcd_mvcc_hash_rev_duration_seconds",
            help: "Duration of hashing the keys up to a revision",
            labels: &[],
        },
        &LONG_BOUNDS,
    ),
    (
        Service::Maintenance,
        "Snapshot",
        DedicatedHistogram {
            name: "etcd_disk_backend_snapshot_duration_seconds",
            help: "Duration of sending a snapshot to a client",
            labels: &[],
        },
        &LONG_BOUNDS,
    ),
    (
        Service::Maintenance,
        "Defragment",
        DedicatedHistogram {
            name: "etcd_disk_backend_defrag_duration_seconds",
            help: "Duration of defragmenting the data files",
            labels: &[],
        },
        &TENTH_BOUNDS,
    ),
];

impl CallCounts {
    fn new(method: &'static Method) -> Arc<Self> {
        Arc::new(CallCounts {
            method,
            started: AtomicU64::new(0),
            handled: Default::default(),
            seconds: Histogram::new(&CALL_BOUNDS),
            received: MessageTotals::default(),
            sent: MessageTotals::default(),
            request: request_type(method)
                .map(|name| (name, [(); 2].map(|()| Histogram::new(&MILLISECOND_BOUNDS)))),
            dedicated: DEDICATED_HISTOGRAMS
                .iter()
                .find(|(service, name, ..)| (*service, *name) == (method.service, method.name))
                .map(|(_, _, dedicated, bounds)| (*dedicated, Histogram::new(bounds))),
        })
    }

    pub(crate) fn finish(&self, code: usize, took: Duration) {
        self.handled[code.min(CODES.len() - 1)].fetch_add(1, Ordering::Relaxed);
        self.seconds.observe(took);
        if let Some((_, times)) = &self.request {
            times[usize::from(code == 0)].observe(took);
        }
        if let Some((_, times)) = self.dedicated.as_ref().filter(|_| code == 0) {
            times.observe(took);
        }
    }

    /// Returns the number of calls in flight.
    pub(crate) fn in_flight(&self) -> u64 {
        let handled: u64 = self.handled.iter().map(|count| count.load(Ordering::Relaxed)).sum();
        self.started.load(Ordering::Relaxed).saturating_sub(handled)
    }

    pub(crate) fn labels(&self) -> [(&'static str, &'static str); 3] {
        [
            ("grpc_method", self.method.name),
            ("grpc_service", self.method.service.name()),
            ("grpc_type", self.method.call_type.label()),
        ]
    }
}

/// The metrics of all RPCs, by path.
#[derive(Debug)]
pub(crate) struct Calls {
    by_path: HashMap<String, Arc<CallCounts>>,
    pub(crate) in_order: Vec<Arc<CallCounts>>,
}

impl Calls {
    /// Creates the metrics of all RPCs, starting at zero.
    pub(crate) fn new() -> Arc<Self> {
        let in_order: Vec<_> = METHODS.iter().map(CallCounts::new).collect();
        let by_path = in_order
            .iter()
            .map(|counts| {
                let method = counts.method;
                (format!("/{}/{}", method.service.name(), method.name), Arc::clone(counts))
            })
            .collect();
        Arc::new(Calls { by_path, in_order })
    }

    /// Returns the metrics for a path such as `/etcdserverpb.KV/Put`.
    pub(crate) fn find(&self, path: &str) -> Option<&Arc<CallCounts>> {
        self.by_path.get(path)
    }
}

/// Returns the `type` label that etcd uses for an RPC in its request duration metric, or `None` if
/// etcd does not time the RPC.
fn request_type(method: &Method) -> Option<&'static str> {
    match (method.service, method.name) {
        (_, "Authenticate" | "LeaseTimeToLive" | "LeaseLeases") => None,
        (Service::Kv, "Compact") => Some("Compaction"),
        (Service::Kv | Service::Lease | Service::Auth, name)
            if method.call_type == CallType::Unary =>
        {
            Some(name)
        }
        (Service::Maintenance, "Alarm") => Some("Alarm"),
        _ => None,
    }
}
