//! The pages that every component serves: its probes, its metrics, `/statusz` and `/flagz`.
//!
//! Must not know: who may read a page, or which checks and metrics a component has.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use api_base::metrics::{self, Family, IntCounter, IntGauge, MetricFamily};
use api_base::status::{Status, quoted};
use bytes::Bytes;
use http::header::{ACCEPT, WARNING};
use http::{HeaderMap, Response, StatusCode, Uri};
use serde_json::json;

use super::negotiate::{Clause, Encoding, ResponseForm};
use super::process::ProcessInfo;
use super::query::Query;
use super::request_info::header;
use super::response::{self, HttpResponse};

pub(super) const PATHS: [&str; 7] =
    ["/flagz", "/healthz", "/livez", "/metrics", "/metrics/slis", "/readyz", "/statusz"];
const PLAIN_TEXT: &str = "text/plain; charset=utf-8";
const METRICS_PROTOBUF: &str =
    "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";
const TEXT_WARNING: &str = "Warning: This endpoint is not meant to be machine parseable, has no \
                            formatting compatibility guarantees and is for debugging purposes \
                            only.";

static CHECK_STATES: LazyLock<Family<IntGauge, 2>> = LazyLock::new(|| {
    Family::gauge("kubernetes_healthcheck", "1 if the check last passed.", ["name", "type"])
});
static CHECK_COUNTS: LazyLock<Family<IntCounter, 3>> = LazyLock::new(|| {
    Family::counter("kubernetes_healthchecks_total", "Checks run.", ["name", "type", "status"])
});

/// The name of a health check, and the reason if it has failed.
pub type CheckResult = (String, Option<String>);

/// The data behind the diagnostic pages of a component.
pub trait Diagnostics {
    /// Returns the name of the Kubernetes program, such as `kube-scheduler`.
    fn component(&self) -> &'static str;
    /// Runs the checks of `healthz`, `livez` or `readyz`.
    fn run_checks(&self, probe: &str) -> Vec<CheckResult>;
    /// Returns the component's own metrics, without the shared metrics of the process.
    fn collect_metrics(&self) -> Vec<MetricFamily>;
}

/// Handles an authorized request to a component that serves only the diagnostic pages.
pub fn serve_diagnostics(
    source: &dyn Diagnostics,
    uri: &Uri,
    headers: &HeaderMap,
) -> Response<Bytes> {
    let segments: Vec<&str> = uri.path().split('/').skip(1).collect();
    let response = handle(source, &segments, &Query::parse(uri.query()), header(headers, ACCEPT));
    response.map(|body| body.pieces_so_far().unwrap_or_default().concat().into())
}

/// Returns a diagnostic page, or 404.
pub(super) fn handle(
    source: &dyn Diagnostics,
    segments: &[&str],
    query: &Query,
    accept: &str,
) -> HttpResponse {
    match *segments {
        [probe @ ("healthz" | "livez" | "readyz")] => {
            report_probe(probe, source.run_checks(probe), query)
        }
        [probe @ ("healthz" | "livez" | "readyz"), ref name @ ..] => {
            report_check(&name.join("/"), source.run_checks(probe))
        }
        ["metrics"] => {
            let mut families = source.collect_metrics();
            families.extend(metrics::gather());
            serve_metrics(families, accept)
        }
        ["metrics", "slis"] => {
            serve_metrics(vec![CHECK_STATES.collect(), CHECK_COUNTS.collect()], accept)
        }
        ["statusz"] => describe_process(source.component(), "Statusz", accept),
        ["flagz"] => describe_process(source.component(), "Flagz", accept),
        _ => response::no_such_page(),
    }
}

fn report_check(name: &str, checks: Vec<CheckResult>) -> HttpResponse {
    match checks.into_iter().find(|(known, _)| known == name) {
        None => response::no_such_page(),
        // Compat: this response lacks the `X-Content-Type-Options` header of other plain-text
        // responses.
        Some((_, None)) => response::typed(StatusCode::OK, PLAIN_TEXT, Bytes::from("ok")),
        Some((_, Some(fault))) => response::text(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("internal server error: {fault}\n"),
        ),
    }
}

/// Lists the results of all checks. Compat: only the page of a single check shows its reason.
fn report_probe(probe: &str, checks: Vec<CheckResult>, query: &Query) -> HttpResponse {
    let mut excluded: BTreeSet<&str> = query.all("exclude").collect();
    // In Engram 0.2.0, `exclude=etcd` was enough to ignore the store.
    let ignores_store = excluded.contains("etcd");
    let (mut text, mut has_failed) = (String::new(), false);
    for (name, fault) in checks {
        if excluded.remove(name.as_str()) || (ignores_store && name == "etcd-readiness") {
            text += &format!("[+]{name} excluded: ok\n");
            continue;
        }
        let (line, status) = match fault {
            None => (format!("[+]{name} ok\n"), "success"),
            Some(_) => (format!("[-]{name} failed: reason withheld\n"), "error"),
        };
        text += &line;
        if let Some(reason) = &fault {
            tracing::debug!(probe, check = name, reason, "a health check failed");
        }
        has_failed |= fault.is_some();
        CHECK_STATES.series([&name, probe]).set(fault.is_none().into());
        CHECK_COUNTS.series([&name, probe, status]).inc();
    }
    if !excluded.is_empty() {
        let names = Vec::from_iter(excluded.into_iter().map(quoted)).join(",");
        text += &format!("warn: some health checks cannot be excluded: no matches for {names}\n");
    }
    if has_failed {
        let text = format!("{text}{probe} check failed\n");
        return response::text(StatusCode::INTERNAL_SERVER_ERROR, text);
    }
    match query.first("verbose") {
        None => response::text(StatusCode::OK, "ok"),
        Some(_) => response::text(StatusCode::OK, format!("{text}{probe} check passed\n")),
    }
}

fn serve_metrics(mut families: Vec<MetricFamily>, accept: &str) -> HttpResponse {
    families.extend(ProcessInfo::current().map(ProcessInfo::start_time_metric));
    let is_protobuf = |it: &Clause<'_>| {
        it.media == "application/vnd.google.protobuf"
            && it.parameter("proto") == Some("io.prometheus.client.MetricFamily")
            && it.parameter("encoding") == Some("delimited")
    };
    let clauses = Clause::parse_all(accept);
    let choice = clauses.iter().find(|it| it.media == "text/plain" || is_protobuf(it));
    let (media, page) = match choice.is_some_and(is_protobuf) {
        true => (METRICS_PROTOBUF, metrics::encode_protobuf(&families)),
        false => ("text/plain; version=0.0.4", metrics::encode(&families).into_bytes()),
    };
    response::typed(StatusCode::OK, media, Bytes::from(page))
}

/// Serves `/statusz` or `/flagz`: as text, or as an object if the client names its kind.
fn describe_process(component: &str, kind: &str, accept: &str) -> HttpResponse {
    let Some(process) = ProcessInfo::current() else { return response::no_such_page() };
    let mut paths =
        Vec::from_iter(PATHS.into_iter().filter(|it| !matches!(*it, "/metrics/slis" | "/statusz")));
    if component == "apiserver" {
        paths.extend(["/statusz", "/version"]);
    }
    let (text, mut object) = match kind {
        "Flagz" => process.describe_flags(),
        _ => process.describe_status(&paths),
    };
    let page = kind.to_lowercase();
    for clause in Clause::parse_all(if accept.is_empty() { "*/*" } else { accept }) {
        let encoding = match clause.media {
            "*/*" | "text/*" | "text/plain" => {
                let text = format!("\n{component} {page}\n{TEXT_WARNING}\n{text}");
                return response::typed(StatusCode::OK, PLAIN_TEXT, Bytes::from(text));
            }
            "application/json" => Encoding::Json,
            "application/yaml" => Encoding::Yaml,
            _ => continue,
        };
        let Some(version @ ("v1alpha1" | "v1beta1")) = clause.parameter("v") else { continue };
        if clause.parameter("g") != Some("config.k8s.io") || clause.parameter("as") != Some(kind) {
            continue;
        }
        object["kind"] = kind.into();
        object["apiVersion"] = format!("config.k8s.io/{version}").into();
        object["metadata"] = json!({"name": component});
        let form = ResponseForm { encoding, ..ResponseForm::PLAIN };
        let mut response = response::document(StatusCode::OK, form, &object);
        if version == "v1alpha1" {
            let warning = format!(
                "299 - \"This version of the {page} endpoint is deprecated. Please use a newer \
                 version.\""
            );
            response::header(&mut response, WARNING, &warning);
        }
        return response;
    }
    let status = Status::not_acceptable(&["application/json", "application/yaml", "text/plain"]);
    response::from_status(&status, ResponseForm::PLAIN)
}
