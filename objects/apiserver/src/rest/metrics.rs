//! Request metrics: counts, durations, and the number of requests in flight.
//!
//! Invariants: names and labels match kube-apiserver's. The number of series is bounded by the
//! served resources, verbs and status codes, never by client input.

use std::time::{Duration, Instant};

use api_base::access::path::Path;
use api_base::access::{Attributes, Verb};
use api_base::metrics::{Family, Histogram, IntCounter, IntGauge, MetricFamily};
use http::StatusCode;
use schema::types::Name;

/// Upper bounds of the duration buckets, in seconds.
const BUCKETS_SECONDS: [f64; 10] = [0.005, 0.025, 0.05, 0.1, 0.2, 0.5, 1.0, 5.0, 20.0, 60.0];
const REQUEST_LABELS: [&str; 9] = [
    "verb",
    "group",
    "version",
    "resource",
    "subresource",
    "scope",
    "code",
    "component",
    "dry_run",
];

/// The metric labels that describe a request. Labels may be empty.
#[derive(Debug, Clone, Default)]
pub(crate) struct Labels {
    pub(crate) verb: &'static str,
    pub(crate) group: Name,
    pub(crate) version: Name,
    pub(crate) resource: Name,
    pub(crate) subresource: Name,
    pub(crate) scope: &'static str,
}

impl Labels {
    /// Returns the labels of a request. Unknown resources get empty labels, so that clients cannot
    /// create series.
    pub(crate) fn of(attributes: &Attributes) -> Self {
        let Path::Resource(path) = &attributes.path else {
            return Labels { verb: "GET", ..Labels::default() };
        };
        let Some(facts) = &attributes.facts else { return Labels::default() };
        let scope = match (path.name.is_some(), path.namespace.is_empty()) {
            (true, _) => "resource",
            (_, false) => "namespace",
            _ => "cluster",
        };
        let connection = super::verbs::connection_subresource(path);
        let sub = connection.or(path.subresource.as_deref()).and_then(|it| facts.subresource(it));
        Labels {
            verb: connection.map(|_| "CONNECT").or(attributes.verb.map(verb)).unwrap_or_default(),
            group: facts.group.clone(),
            version: facts.version.clone(),
            resource: facts.plural.clone(),
            subresource: sub.map(|sub| sub.name.clone()).unwrap_or_default(),
            scope,
        }
    }
}

fn verb(verb: Verb) -> &'static str {
    match verb {
        Verb::Get => "GET",
        Verb::List => "LIST",
        Verb::Watch => "WATCH",
        Verb::Create => "POST",
        Verb::Update => "PUT",
        Verb::Patch => "PATCH",
        Verb::Delete => "DELETE",
        Verb::DeleteCollection => "DELETECOLLECTION",
    }
}

/// The request metrics of the API server.
#[derive(Debug)]
pub(crate) struct ApiMetrics {
    began: Instant,
    requests: Family<IntCounter, 9>,
    durations: Family<Histogram, 1>,
    inflight: Family<IntGauge, 1>,
    long_running: Family<IntGauge, 1>,
    pub(crate) reading: IntGauge,
    pub(crate) mutating: IntGauge,
    watching: IntGauge,
    connections: IntGauge,
}

impl ApiMetrics {
    pub(crate) fn new() -> Self {
        let inflight = Family::gauge(
            "apiserver_current_inflight_requests",
            "Requests in flight.",
            ["request_kind"],
        );
        let long_running = Family::gauge(
            "apiserver_longrunning_requests",
            "Open watches and connections to pods.",
            ["verb"],
        );
        ApiMetrics {
            began: Instant::now(),
            requests: Family::counter(
                "apiserver_request_total",
                "Requests handled.",
                REQUEST_LABELS,
            ),
            durations: Family::histogram(
                "apiserver_request_duration_seconds",
                "Time until the response headers were ready.",
                ["verb"],
                &BUCKETS_SECONDS,
            ),
            reading: inflight.series(["readOnly"]),
            mutating: inflight.series(["mutating"]),
            watching: long_running.series(["WATCH"]),
            connections: long_running.series(["CONNECT"]),
            inflight,
            long_running,
        }
    }

    /// Records a completed request. For a watch, the duration is the time until the response
    /// headers.
    pub(crate) fn record_request(&self, labels: Labels, code: StatusCode, took: Duration) {
        let Labels { verb, group, version, resource, subresource, scope } = labels;
        let values = [
            verb,
            &group,
            &version,
            &resource,
            &subresource,
            scope,
            code.as_str(),
            "apiserver",
            "",
        ];
        self.requests.series(values).inc();
        self.durations.series([verb]).observe(took.as_secs_f64());
    }

    /// Counts an open watch until the returned guard is dropped.
    pub(crate) fn track_watch(&self) -> GaugeGuard {
        GaugeGuard::new(&self.watching)
    }

    /// Counts an open connection to a pod, service or node until the returned guard is dropped.
    pub(crate) fn track_connection(&self) -> GaugeGuard {
        GaugeGuard::new(&self.connections)
    }

    /// Returns the current values of the metrics.
    pub(crate) fn collect(&self) -> Vec<MetricFamily> {
        let uptime = Family::gauge("engram_apiserver_up_seconds", "Time since the start.", []);
        uptime.series([]).set(self.began.elapsed().as_secs().cast_signed());
        vec![
            self.requests.collect(),
            self.durations.collect(),
            self.inflight.collect(),
            self.long_running.collect(),
            uptime.collect(),
        ]
    }
}

/// A guard that increments a gauge, and decrements it when dropped.
pub(crate) struct GaugeGuard(IntGauge);

impl GaugeGuard {
    pub(crate) fn new(gauge: &IntGauge) -> Self {
        gauge.inc();
        GaugeGuard(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}
