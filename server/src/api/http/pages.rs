//! The HTTP routes and their handlers.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::{HeaderValue, Method, Request, StatusCode, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{MethodRouter, any, get};

use super::access::{Access, guard, reject_foreign};
use super::health::{ProbeCheck, health, run_checks};
use super::{Gateway, console, debug};
use crate::api::grpc::router::GrpcRouter;
use crate::api::metrics;
use crate::api::plain_error::plain_error;
use crate::config::ConsoleReach;
use crate::limits::REQUEST_OVERHEAD_BYTES;
use crate::member::Member;
use crate::version::{CLUSTER_VERSION, ENGRAM_VERSION, ETCD_VERSION, STORAGE_VERSION};

type MemberState = State<Arc<Member>>;

/// Builds the HTTP router of the client port.
pub(crate) fn client_pages(member: Arc<Member>, grpc: GrpcRouter) -> Router {
    let config = member.config();
    let access = Access::new(config);
    let mut router = add_health_and_metrics_routes(Router::new())
        .route("/version", only_get(get(version)))
        .route("/engram/state", only_get(get(state_page)))
        .route("/debug/vars", any(debug::vars));
    if config.enable_pprof || config.log_level == "debug" {
        router = router
            .route("/debug/pprof/", any(debug::index))
            .route("/debug/pprof/{page}", any(debug::page));
    }
    if config.enable_grpc_gateway {
        let gateway = Gateway::new(
            super::gateway::GatewayTarget::Member(grpc),
            config.max_request_bytes + REQUEST_OVERHEAD_BYTES,
        );
        let page = any(move |request: Request<Body>| async move { gateway.handle(request).await });
        for path in ["/v3/", "/v3/{*path}", "/v3beta/{*path}"] {
            router = router.route(path, page.clone());
        }
    }
    if config.console != ConsoleReach::Off {
        for path in ["/console", "/console/", "/console/{file}"] {
            router = router.route(path, only_get(get(console_page)));
        }
        router = router.route("/", any(root_page));
    }
    let router = router.fallback(not_found).with_state(member);
    // The access check is the outermost layer, so that it also sees requests that match no route.
    Router::new().fallback_service(router).layer(from_fn_with_state(Arc::new(access), guard))
}

/// Builds the HTTP router of a metrics listener.
pub(crate) fn metrics_pages(member: Arc<Member>) -> Router {
    let mut router = add_health_and_metrics_routes(Router::new()).fallback(not_found);
    // Compat: etcd checks neither hosts nor origins on metrics listeners, so the check is optional.
    if member.config().reject_foreign_requests {
        let access = Arc::new(Access::new(member.config()));
        router = router.layer(from_fn_with_state(access, reject_foreign));
    }
    router.with_state(member)
}

/// Returns the 404 response for an unknown path.
pub(crate) async fn not_found() -> Response {
    plain_error(StatusCode::NOT_FOUND, "404 page not found")
}

fn add_health_and_metrics_routes(router: Router<Arc<Member>>) -> Router<Arc<Member>> {
    let router =
        router.route("/health", only_get(get(health_page))).route("/metrics", any(metrics_page));
    let router = add_check_routes(router, "livez", ProbeCheck::LIVE);
    add_check_routes(router, "readyz", ProbeCheck::READY)
}

/// Adds the routes for a group of health checks: one for the whole group and one per check.
fn add_check_routes(
    mut router: Router<Arc<Member>>,
    group: &'static str,
    checks: &'static [ProbeCheck],
) -> Router<Arc<Member>> {
    for (at, check) in checks.iter().enumerate() {
        let one = &checks[at..=at];
        let page = get(move |State(member): MemberState, RawQuery(query): RawQuery| async move {
            checks_page(&member, group, one.to_vec(), &Query::parse(query)).await
        });
        router = router.route(&format!("/{group}/{}", check.name()), only_get(page));
    }
    let page = get(move |State(member): MemberState, RawQuery(query): RawQuery| async move {
        let query = Query::parse(query);
        let excluded = query.all("exclude");
        let named = |check: &&ProbeCheck| !excluded.iter().any(|name| name == check.name());
        let checks = checks.iter().filter(named).copied().collect();
        checks_page(&member, group, checks, &query).await
    });
    router.route(&format!("/{group}"), only_get(page))
}

/// Restricts a route to GET. Compat: any other method, including HEAD, is rejected with etcd's
/// message.
fn only_get(page: MethodRouter<Arc<Member>>) -> MethodRouter<Arc<Member>> {
    async fn method_not_allowed() -> Response {
        let mut response = plain_error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
        response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET"));
        response
    }
    page.head(method_not_allowed).fallback(method_not_allowed)
}

/// The query parameters of a URL. Values are not percent-decoded, because no supported parameter
/// needs it.
struct Query(Vec<(String, String)>);

impl Query {
    fn parse(query: Option<String>) -> Self {
        let query = query.unwrap_or_default();
        let pairs = query.split('&').filter(|part| !part.is_empty()).map(|part| {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            (name.to_owned(), value.to_owned())
        });
        Query(pairs.collect())
    }

    fn all(&self, name: &str) -> Vec<String> {
        self.0.iter().filter(|(key, _)| key == name).map(|(_, value)| value.clone()).collect()
    }

    fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(key, _)| key == name)
    }
}

async fn health_page(State(member): MemberState, RawQuery(query): RawQuery) -> Response {
    let query = Query::parse(query);
    let serializable = query.all("serializable").first().is_some_and(|value| value == "true");
    let (code, body) = health(&member, &query.all("exclude"), serializable).await;
    (code, [(header::CONTENT_TYPE, "text/plain; charset=utf-8")], body).into_response()
}

async fn checks_page(
    member: &Member,
    group: &'static str,
    checks: Vec<ProbeCheck>,
    query: &Query,
) -> Response {
    let report = run_checks(member, group, &checks).await;
    let (code, body) = match (report.healthy, query.has("verbose")) {
        (false, _) => (StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", report.lines)),
        (true, true) => (StatusCode::OK, format!("{}ok\n", report.lines)),
        (true, false) => (StatusCode::OK, "ok\n".to_owned()),
    };
    let headers = [
        (header::CONTENT_TYPE, "text/plain; charset=utf-8"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (code, headers, body).into_response()
}

async fn console_page(State(member): MemberState, request: Request<Body>) -> Response {
    console::serve(member.config(), &request)
}

/// Redirects a browser to the console. Compat: other clients get etcd's 404.
async fn root_page(request: Request<Body>) -> Response {
    let accept = request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    match request.method() == Method::GET && accept.is_some_and(|list| list.contains("text/html")) {
        true => Redirect::temporary("console/").into_response(),
        false => not_found().await,
    }
}

async fn version() -> Response {
    let body = format!(
        "{{\"etcdserver\":\"{ETCD_VERSION}\",\"etcdcluster\":\"{CLUSTER_VERSION}\",\
         \"storage\":\"{STORAGE_VERSION}\",\"engram\":\"{ENGRAM_VERSION}\"}}"
    );
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}

/// Serves `/engram/state`: the digest of the whole state at an applied index, for comparing
/// members. etcd has no such page.
async fn state_page(State(member): MemberState) -> Response {
    let (applied, digest) = member.reader().digest_at_applied();
    let revision = member.reader().revision();
    let body = format!(
        "{{\"applied_index\":{},\"revision\":{revision},\"digest\":\"{digest}\"}}",
        applied.index
    );
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}

async fn metrics_page(State(member): MemberState) -> Response {
    const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8; escaping=underscores";
    ([(header::CONTENT_TYPE, TEXT)], metrics::render(&member)).into_response()
}
