//! Non-resource paths: discovery, OpenAPI, version, health, metrics, the list of paths.

use api_base::access::issuer::Issuer;
use api_base::metrics::MetricFamily;
use api_base::status::Status;
use bytes::Bytes;
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, ETAG, IF_NONE_MATCH, LOCATION, VARY};
use http::{HeaderValue, Method, StatusCode};
use schema::Value;
use serde_json::json;
use values::release;

use super::diagnostics::{self, CheckResult, Diagnostics};
use super::discovery::{Discovery, TaggedDocument};
use super::documents::DocumentSnapshot;
use super::known_apis;
use super::negotiate::{Offer, ResponseShape};
use super::request_info::RequestInfo;
use super::response::{self, HttpResponse};
use super::state::ApiState;

/// The Kubernetes version whose API is served.
pub const KUBERNETES_VERSION: &str = release::VERSION;

/// Handles a request for a non-resource path. *Errors*: the request is rejected. An unknown path is
/// not an error, but a plain 404 response.
pub(crate) async fn handle(
    state: &ApiState,
    info: &RequestInfo,
    segments: &[&str],
) -> Result<HttpResponse, Status> {
    // The view of a past time is loaded completely before its first request.
    if info.past.is_some() && state.past.is_none() {
        return route(state, info, segments).await;
    }
    if matches!(segments, [""] | ["api" | "apis" | "openapi", ..]) {
        known_apis::require_loaded(state)?;
    }
    let outcome = route(state, info, segments).await;
    if outcome.as_ref().map_or_else(|status| status.code, |it| it.status().as_u16()) == 404 {
        Box::pin(known_apis::confirm_no_page(state, segments)).await?;
    }
    outcome
}

async fn route(
    state: &ApiState,
    info: &RequestInfo,
    segments: &[&str],
) -> Result<HttpResponse, Status> {
    let documents = state.documents.current(&state.registry);
    match segments {
        ["version"] => version(info),
        ["debug", "load"] => plain(info, Some(super::load::document(&state.usage))),
        [".well-known", "openid-configuration"] => {
            let page = state.registry.issuer().and_then(|it| it.configuration(&state.address));
            serve_issuer_document(info, "application/json", page)
        }
        ["openid", "v1", "jwks"] => {
            let issuer = state.registry.issuer();
            let keys = issuer.filter(|it| it.configuration(&state.address).is_some());
            serve_issuer_document(info, "application/jwk-set+json", keys.map(Issuer::key_set))
        }
        [""] => paths(state, info, documents.discovery()),
        ["openapi", "v3", path @ ..] => open_api(info, &documents, path),
        ["openapi", "v2"] => open_api_v2(state, info).await,
        ["api"] => {
            let discovery = documents.discovery();
            let plain = || discovery.api_versions(&state.address);
            serve_aggregated(info, Offer::CoreDiscovery, discovery.core(), plain)
        }
        ["apis"] => {
            let discovery = documents.discovery();
            serve_aggregated(info, Offer::Discovery, discovery.named(), || discovery.group_list())
        }
        ["apis", group] => plain(info, documents.discovery().api_group(group)),
        ["api", version] => {
            require_get(info)?;
            resources(info, documents.discovery(), ("", version), true)
        }
        ["apis", group, version] => {
            require_get(info)?;
            let is_built_in = state.registry.catalogue().is_built_in(group);
            resources(info, documents.discovery(), (group, version), is_built_in)
        }
        _ => Ok(diagnostics::handle(state, segments, &info.query, info.header(ACCEPT))),
    }
}

impl Diagnostics for ApiState {
    fn component(&self) -> &'static str {
        "apiserver"
    }

    fn run_checks(&self, probe: &str) -> Vec<CheckResult> {
        self.health.run(probe)
    }

    fn collect_metrics(&self) -> Vec<MetricFamily> {
        let catalogue = self.registry.catalogue();
        let served = catalogue.resources().iter().filter(|it| self.apis.serves(it));
        let local = served.map(|it| format!("{}.{}", it.facts.version, it.facts.group));
        let mut families = self.metrics.collect();
        families.push(self.aggregator.metrics(local));
        families.push(self.certificates.metrics());
        families.extend(self.seats.fairness().iter().flat_map(|fairness| fairness.metrics()));
        families.extend(self.audit.iter().flat_map(|log| log.metrics()));
        families.extend(self.registry.plugin_metrics());
        families.extend(self.registry.cache_metrics());
        families.extend(self.registry.count_metrics());
        families.extend(self.health.metrics());
        families
    }
}

fn require_get(info: &RequestInfo) -> Result<(), Status> {
    if info.method == Method::GET { Ok(()) } else { Err(Status::method_not_allowed()) }
}

/// Serves an OIDC discovery document, which other parties use to verify service account tokens.
fn serve_issuer_document(
    info: &RequestInfo,
    media: &'static str,
    page: Option<Value>,
) -> Result<HttpResponse, Status> {
    let Some(page) = page else { return Ok(response::no_such_page()) };
    require_get(info)?;
    let mut response = response::typed(StatusCode::OK, media, Bytes::from(page.to_string()));
    let fresh = HeaderValue::from_static("public, max-age=3600");
    response.headers_mut().insert(CACHE_CONTROL, fresh);
    Ok(response)
}

fn plain(info: &RequestInfo, document: Option<Value>) -> Result<HttpResponse, Status> {
    let form = info.form(Offer::Documents)?;
    let document = document.map(|document| response::document(StatusCode::OK, form, &document));
    Ok(document.unwrap_or_else(response::no_such_page))
}

fn resources(
    info: &RequestInfo,
    discovery: &Discovery,
    (group, version): (&str, &str),
    is_built_in: bool,
) -> Result<HttpResponse, Status> {
    let document = discovery.resource_list(group, version);
    if document.is_none() && discovery.has_group(group) && is_built_in {
        return Err(Status::no_such_path());
    }
    plain(info, document)
}

fn serve_aggregated(
    info: &RequestInfo,
    offer: Offer,
    tagged: &TaggedDocument,
    plain_document: impl Fn() -> Value,
) -> Result<HttpResponse, Status> {
    let form = info.form(offer)?;
    if form.shape != ResponseShape::Discovery {
        return plain(info, Some(plain_document()));
    }
    let mut response = if info.header(IF_NONE_MATCH) == tagged.etag {
        response::typed(StatusCode::NOT_MODIFIED, "application/json", Bytes::new())
    } else {
        response::json(StatusCode::OK, form, tagged.document.clone())
    };
    let headers = response.headers_mut();
    // Compat: clients pick their decoder by these parameters.
    let content_type =
        format!("{};g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList", form.content_type());
    let content_type = HeaderValue::from_bytes(content_type.as_bytes());
    headers.insert(CONTENT_TYPE, content_type.expect("made of names"));
    headers
        .insert(ETAG, HeaderValue::from_bytes(tagged.etag.as_bytes()).expect("quoted hexadecimal"));
    headers.insert(VARY, HeaderValue::from_static("Accept"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("public"));
    Ok(response)
}

fn version(info: &RequestInfo) -> Result<HttpResponse, Status> {
    require_get(info)?;
    let form = info.form(Offer::Json)?;
    Ok(response::document(StatusCode::OK, form, &version_document()))
}

pub(super) fn version_document() -> Value {
    json!({
        "major": "1",
        "minor": release::MINOR.to_string(),
        "emulationMajor": "1",
        "emulationMinor": release::MINOR.to_string(),
        "minCompatibilityMajor": "1",
        "minCompatibilityMinor": (release::MINOR - 1).to_string(),
        "gitVersion": KUBERNETES_VERSION,
        "gitCommit": "",
        "gitTreeState": "",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "",
        "compiler": "rustc",
        "platform": concat_platform(),
        "engramVersion": env!("CARGO_PKG_VERSION"),
    })
}

fn concat_platform() -> String {
    let machine = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    format!("{}/{machine}", std::env::consts::OS)
}

fn paths(
    state: &ApiState,
    info: &RequestInfo,
    discovery: &Discovery,
) -> Result<HttpResponse, Status> {
    let form = info.form(Offer::Documents)?;
    let mut paths = discovery.paths();
    paths.extend(state.health.paths());
    paths.extend(diagnostics::PATHS.map(str::to_owned));
    paths.extend(["/openapi/v3", "/openapi/v3/", "/version"].map(str::to_owned));
    paths.push("/openapi/v2".to_owned());
    if state.registry.issuer().is_some_and(|it| it.configuration(&state.address).is_some()) {
        let pages = ["/.well-known/openid-configuration", "/openid/v1/jwks"];
        paths.extend(pages.map(str::to_owned));
    }
    paths.sort();
    Ok(response::document(StatusCode::OK, form, &json!({"paths": paths})))
}

/// Serves the legacy OpenAPI v2 document, which client-go requests in protobuf.
async fn open_api_v2(state: &ApiState, info: &RequestInfo) -> Result<HttpResponse, Status> {
    const PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
    let in_protobuf = info.header(ACCEPT).contains("proto-openapi.spec.v2");
    let (bytes, hash) = state.documents.open_api_v2(&state.registry, in_protobuf).await?;
    let (media, etag) = match in_protobuf {
        true => (PROTOBUF, format!("\"{hash}-protobuf\"")),
        false => ("application/json", format!("\"{hash}\"")),
    };
    let mut response = match info.header(IF_NONE_MATCH) == etag {
        true => response::typed(StatusCode::NOT_MODIFIED, media, Bytes::new()),
        false => response::typed(StatusCode::OK, media, bytes),
    };
    response::header(&mut response, ETAG, &etag);
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
    Ok(response)
}

fn open_api(
    info: &RequestInfo,
    served: &DocumentSnapshot,
    path: &[&str],
) -> Result<HttpResponse, Status> {
    if path.iter().all(|segment| segment.is_empty()) {
        let index = served.open_api_index();
        // Compat: the index is JSON, but is served as `text/plain`.
        return Ok(response::typed(StatusCode::OK, "text/plain; charset=utf-8", index));
    }
    let Some(document) = served.open_api().document(&path.join("/")) else {
        return Ok(response::bare(StatusCode::NOT_FOUND));
    };
    let wants_protobuf = info.header(ACCEPT).contains("proto-openapi.spec.v3");
    let etag = format!("\"{}\"", document.hash);
    let requested_hash = info.query.first("hash");
    let stale = requested_hash.is_some_and(|hash| hash != document.hash);
    let mut response = if stale {
        response::typed(StatusCode::MOVED_PERMANENTLY, "application/json", Bytes::new())
    } else if info.header(IF_NONE_MATCH) == etag {
        response::typed(StatusCode::NOT_MODIFIED, "application/json", Bytes::new())
    } else if wants_protobuf {
        let media = "application/com.github.proto-openapi.spec.v3.v1.0+protobuf";
        let bytes = served.open_api().document_protobuf(&path.join("/")).unwrap_or_default();
        response::typed(StatusCode::OK, media, bytes)
    } else {
        response::typed(StatusCode::OK, "application/json", document.bytes)
    };
    if stale {
        response::header(&mut response, LOCATION, &document.url);
    } else if requested_hash.is_some() {
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("public, immutable"));
    }
    response::header(&mut response, ETAG, &etag);
    response.headers_mut().insert(VARY, HeaderValue::from_static("Accept"));
    Ok(response)
}
