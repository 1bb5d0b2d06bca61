//! The `rest_client_*` metrics. Compat: the names, labels and buckets are client-go's.

use std::sync::LazyLock;
use std::time::Duration;

use http::{Method, StatusCode, Uri};
use instrumentation::{Family, Histogram, IntCounter};

const BUCKETS_SECONDS: [f64; 12] = [0.005, 0.025, 0.1, 0.25, 0.5, 1., 2., 4., 8., 15., 30., 60.];

static REQUESTS: LazyLock<&Family<IntCounter, 3>> = LazyLock::new(|| {
    Family::counter("rest_client_requests_total", "Requests sent.", ["code", "method", "host"])
        .register()
});
static DURATIONS: LazyLock<&Family<Histogram, 2>> = LazyLock::new(|| {
    let (name, help) = ("rest_client_request_duration_seconds", "Duration of requests.");
    Family::histogram(name, help, ["verb", "host"], &BUCKETS_SECONDS).register()
});

/// Records a request. A request without a response has no `code`, and a watch has no `duration`.
pub(super) fn record_request(
    method: &Method,
    uri: &Uri,
    code: Option<StatusCode>,
    duration: Option<Duration>,
) {
    // The authority may begin with a user and a password.
    let host = uri.authority().and_then(|it| it.as_str().rsplit('@').next()).unwrap_or_default();
    let code = code.as_ref().map_or("<error>", StatusCode::as_str);
    REQUESTS.series([code, method.as_str(), host]).inc();
    if let Some(duration) = duration {
        DURATIONS.series([method.as_str(), host]).observe(duration.as_secs_f64());
    }
}
