//! Request metrics: counts, durations, and the number of requests in flight.
//!
//! Invariants: names and labels match kube-apiserver's. The number of series is bounded by the
//! served resources, verbs and status codes, never by client input.

use std::time::{Duration, Instant};

use api_base::access::Verb;
use api_base::access::path::Path;
pub(crate) use api_base::metrics::GaugeGuard;
use api_base::metrics::{
    Family, Histogram, IntCounter, IntGauge, MetricFamily, REQUEST_BUCKETS_SECONDS, sli,
};
use http::StatusCode;
use schema::types::Name;

use super::request_info::RequestInfo;

/// The bounds for the remaining lifetime of client certificates. *Source*: kube-apiserver.
const EXPIRY_BUCKETS_HOURS: [f64; 14] =
    [0., 0.5, 1., 2., 6., 12., 24., 48., 96., 168., 720., 2160., 4320., 8640.];
/// The limit for each metric, because the series of a deleted custom resource remain.
const SERIES_MAX: usize = 20_000;
/// The labels that all request metrics have.
const LABELS: [&str; 7] =
    ["verb", "group", "version", "resource", "subresource", "scope", "component"];
/// Compat: these paths are reported in the label `subresource`, without a component.
const NAMED_PAGES: [&str; 3] = ["/healthz", "/livez", "/readyz"];

/// The metric labels that describe a request. Labels may be empty.
#[derive(Debug, Clone, Default)]
pub(crate) struct Labels {
    pub(crate) verb: &'static str,
    pub(crate) group: Name,
    pub(crate) version: Name,
    pub(crate) resource: Name,
    pub(crate) subresource: Name,
    pub(crate) scope: &'static str,
    dry_run: &'static str,
}

impl Labels {
    /// Returns the labels of a request. Unknown resources get empty labels, so that clients cannot
    /// create series.
    pub(crate) fn of(info: &RequestInfo) -> Self {
        let attributes = &info.attributes;
        let path = match &attributes.path {
            Path::Resource(path) => path,
            Path::Page(_) => {
                let page = NAMED_PAGES.into_iter().find(|page| *page == info.uri.path());
                let subresource = page.unwrap_or_default().into();
                return Labels { verb: "GET", subresource, ..Labels::default() };
            }
        };
        let Some(facts) = &attributes.facts else { return Labels::default() };
        let is_single = path.name.is_some() || attributes.verb == Some(Verb::Create);
        let scope = match (is_single, path.namespace.is_empty()) {
            (true, _) => "resource",
            (_, false) => "namespace",
            _ => "cluster",
        };
        let dry_run = match info.query.first("dryRun") {
            None => "",
            Some(_) if info.query.all("dryRun").all(|value| value == "All") => "All",
            Some(_) => "invalid",
        };
        let verb = attributes.verb.map(|verb| verb_label(verb, info));
        let connection = super::verbs::connection_subresource(path);
        let sub = connection.or(path.subresource.as_deref()).and_then(|it| facts.subresource(it));
        Labels {
            verb: connection.map(|_| "CONNECT").or(verb).unwrap_or_default(),
            group: facts.group.clone(),
            version: facts.version.clone(),
            resource: facts.plural.clone(),
            subresource: sub.map(|sub| sub.name.clone()).unwrap_or_default(),
            scope,
            dry_run,
        }
    }

    /// Returns the values of [`LABELS`].
    fn values(&self) -> [&str; 7] {
        let Labels { verb, group, version, resource, subresource, scope, .. } = self;
        let component = if subresource.starts_with('/') { "" } else { "apiserver" };
        [verb, group, version, resource, subresource, scope, component]
    }
}

/// Appends further names or values to those of [`LABELS`].
fn append<'a, const N: usize>(common: [&'a str; 7], more: &[&'a str]) -> [&'a str; N] {
    let mut all = [""; N];
    all[..7].copy_from_slice(&common);
    all[7..].copy_from_slice(more);
    all
}

fn verb_label(verb: Verb, info: &RequestInfo) -> &'static str {
    match verb {
        Verb::Get => "GET",
        Verb::List => "LIST",
        Verb::Watch => "WATCH",
        Verb::Create => "POST",
        Verb::Update => "PUT",
        Verb::Patch if info.content_type() == Some("application/apply-patch+yaml") => "APPLY",
        Verb::Patch => "PATCH",
        Verb::Delete | Verb::DeleteCollection => "DELETE",
    }
}

/// The request metrics of the API server.
#[derive(Debug)]
pub(crate) struct ApiMetrics {
    began: Instant,
    requests: Family<IntCounter, 9>,
    durations: Family<Histogram, 8>,
    sli_durations: Family<Histogram, 7>,
    terminations: Family<IntCounter, 8>,
    deprecated: Family<IntGauge, 5>,
    expiries: Family<Histogram, 0>,
    pub(crate) client_expiry: Histogram,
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
        let expiries = Family::histogram(
            "apiserver_client_certificate_expiration_seconds",
            "Remaining lifetime of the client certificate of a request.",
            [],
            &EXPIRY_BUCKETS_HOURS.map(|hours| hours * 3600.0),
        );
        // Engram 0.2.0 had the bound 0.5, which kube-apiserver lacks.
        let mut bounds = REQUEST_BUCKETS_SECONDS.to_vec();
        bounds.insert(bounds.partition_point(|bound| *bound < 0.5), 0.5);
        ApiMetrics {
            began: Instant::now(),
            requests: Family::counter(
                "apiserver_request_total",
                "Requests handled.",
                append(LABELS, &["dry_run", "code"]),
            )
            .limit(SERIES_MAX),
            durations: Family::histogram(
                "apiserver_request_duration_seconds",
                "Time until the response headers were ready.",
                append(LABELS, &["dry_run"]),
                &bounds,
            )
            .limit(SERIES_MAX),
            sli_durations: Family::histogram(
                "apiserver_request_sli_duration_seconds",
                "Duration of requests, without the waits for webhooks and in queues.",
                LABELS,
                &REQUEST_BUCKETS_SECONDS[2..],
            )
            .limit(SERIES_MAX),
            terminations: Family::counter(
                "apiserver_request_terminations_total",
                "Requests that the server ended because of overload or a timeout.",
                append(LABELS, &["code"]),
            )
            .limit(SERIES_MAX),
            deprecated: Family::gauge(
                "apiserver_requested_deprecated_apis",
                "1 for each deprecated API that has been requested.",
                ["group", "version", "resource", "subresource", "removed_release"],
            )
            .limit(SERIES_MAX),
            client_expiry: expiries.series([]),
            expiries,
            reading: inflight.series(["readOnly"]),
            mutating: inflight.series(["mutating"]),
            watching: long_running.series(["WATCH"]),
            connections: long_running.series(["CONNECT"]),
            inflight,
            long_running,
        }
    }

    /// Records a completed request. For a watch, the duration is the time until the response
    /// headers. A request that the concurrency limits rejected has no duration.
    pub(crate) fn record_request(&self, labels: &Labels, code: StatusCode, took: Option<Duration>) {
        let values = labels.values();
        self.requests.series(append(values, &[labels.dry_run, code.as_str()])).inc();
        let Some(took) = took else { return };
        self.durations.series(append(values, &[labels.dry_run])).observe(took.as_secs_f64());
        if labels.dry_run.is_empty() {
            let own_time = took.saturating_sub(sli::excluded_time());
            self.sli_durations.series(values).observe(own_time.as_secs_f64());
        }
    }

    /// Records a request that the concurrency limits rejected, or that timed out.
    pub(crate) fn record_termination(&self, info: &RequestInfo, code: StatusCode) {
        self.terminations.series(append(Labels::of(info).values(), &[code.as_str()])).inc();
    }

    /// Records a request for a deprecated API, also in its audit event.
    pub(crate) fn record_deprecated(&self, info: &RequestInfo, removed_in: Option<&str>) {
        let Labels { group, version, resource, subresource, .. } = &Labels::of(info);
        self.deprecated
            .series([group, version, resource, subresource, removed_in.unwrap_or("")])
            .set(1);
        let Some(annotations) = &info.annotations else { return };
        annotations.add("k8s.io/deprecated".to_owned(), "true".to_owned());
        if let Some(release) = removed_in {
            annotations.add("k8s.io/removed-release".to_owned(), release.to_owned());
        }
    }

    /// Records a request for an extension server that is unavailable.
    pub(crate) fn record_unavailable_extension(&self, group: &str, version: &str) {
        self.terminations.series(["", group, version, "", "", "", "aggregator", "503"]).inc();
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
            self.sli_durations.collect(),
            self.terminations.collect(),
            self.deprecated.collect(),
            self.expiries.collect(),
            self.inflight.collect(),
            self.long_running.collect(),
            uptime.collect(),
        ]
    }
}

/// A guard that counts a request as failed if its handler is dropped, which happens when the client
/// gives up. Compat: kube-apiserver counts a termination with 504, and a request with 500.
pub(crate) struct AbandonGuard<'a> {
    metrics: &'a ApiMetrics,
    info: Option<&'a RequestInfo>,
    began: Instant,
}

impl<'a> AbandonGuard<'a> {
    pub(crate) fn new(metrics: &'a ApiMetrics, info: &'a RequestInfo) -> Self {
        Self { metrics, info: Some(info), began: Instant::now() }
    }

    pub(crate) fn disarm(mut self) {
        self.info.take();
    }
}

impl Drop for AbandonGuard<'_> {
    fn drop(&mut self) {
        // A panic has a response, which is counted.
        let Some(info) = self.info.filter(|_| !std::thread::panicking()) else { return };
        self.metrics.record_termination(info, StatusCode::GATEWAY_TIMEOUT);
        let took = Some(self.began.elapsed());
        self.metrics.record_request(&Labels::of(info), StatusCode::INTERNAL_SERVER_ERROR, took);
    }
}

/// Marks the late result of a write whose timeout has already been counted.
#[derive(Clone)]
pub(crate) struct AlreadyCounted;
