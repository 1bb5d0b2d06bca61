//! HTTP access checks: host names, origins and path cleaning.
//!
//! Invariants: a host name that is not allowed is rejected before routing; the host is checked only
//! without TLS, because a certificate already ties a name to its server. Compat: the order is
//! etcd's: host check, CORS headers, OPTIONS, then the handlers. Must not know: the handlers.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use raft::PeerUrl;
use tonic::Status;

use crate::api::connection_info::ConnectionInfo;
use crate::api::plain_error::plain_error;
use crate::config::ServerConfig;

/// The host names and origins that the flags allow.
#[derive(Debug, Clone, Default)]
pub(crate) struct Access {
    /// The allowed host names, without ports. `*` allows all.
    hosts: Vec<String>,
    /// The allowed origins, in the form that browsers send. `*` allows all.
    origins: Vec<String>,
    /// `--reject-foreign-requests`. Without it, as in etcd, an empty list allows all, and a foreign
    /// origin is served but cannot read the response.
    rejects_foreign: bool,
}

/// The reason why a request is rejected.
#[derive(Debug, PartialEq, Eq)]
enum Foreign {
    Host(String),
    Origin(String),
}

impl Access {
    pub(crate) fn new(config: &ServerConfig) -> Self {
        let rejects_foreign = config.reject_foreign_requests;
        let mut hosts = config.host_whitelist.clone();
        if rejects_foreign {
            let advertised = config.advertise_client_urls.iter().chain(&config.advertise_peer_urls);
            hosts.extend(advertised.map(|url| url.host.clone()));
            hosts.push("localhost".to_owned());
        }
        Access { hosts, origins: config.cors.clone(), rejects_foreign }
    }

    /// Rejects a gRPC call from a foreign web page. A call without `Origin` is not a browser's, and
    /// its authority is not checked: gRPC libraries often send one name to all members.
    pub(crate) fn check_call<B>(&self, request: &Request<B>) -> Result<(), Status> {
        if !self.rejects_foreign || !request.headers().contains_key(header::ORIGIN) {
            return Ok(());
        }
        self.check(request).map_err(|foreign| Status::permission_denied(foreign.report().1))
    }

    fn check<B>(&self, request: &Request<B>) -> Result<(), Foreign> {
        let connection = request.extensions().get::<ConnectionInfo>();
        let secure = connection.is_some_and(|info| info.secure);
        // The host is not checked on unix sockets: browsers cannot open them, and their clients
        // send arbitrary host names.
        let is_unix = self.rejects_foreign && connection.is_some_and(|info| info.local.is_none());
        let host = host_name(request.uri(), request.headers());
        if !secure && !is_unix && !self.allows_host(&host) {
            return Err(Foreign::Host(host));
        }
        if !self.rejects_foreign {
            return Ok(());
        }
        for origin in request.headers().get_all(header::ORIGIN) {
            let scheme = if secure { "https" } else { "http" };
            let own = format!("{scheme}://{}", authority(request.uri(), request.headers()));
            if !is_same_origin(&own, origin) && self.allowed_origin(Some(origin)).is_none() {
                return Err(Foreign::Origin(String::from_utf8_lossy(origin.as_bytes()).into()));
            }
        }
        Ok(())
    }

    fn allows_host(&self, host: &str) -> bool {
        // DNS rebinding needs a name, and browsers always send a host.
        let is_no_name = host.is_empty() || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        (self.rejects_foreign && is_no_name)
            || self.allows(&self.hosts, |allowed| allowed.eq_ignore_ascii_case(host))
    }

    /// Returns the `Access-Control-Allow-Origin` value for a request from `allowed_origin`, or
    /// `None` if the origin is not allowed.
    fn allowed_origin(&self, origin: Option<&HeaderValue>) -> Option<HeaderValue> {
        if self.allows(&self.origins, |_| false) {
            return Some(HeaderValue::from_static("*"));
        }
        let origin = origin?;
        self.allows(&self.origins, |allowed| is_same_origin(allowed, origin))
            .then(|| origin.clone())
    }

    fn allows(&self, list: &[String], is_match: impl Fn(&str) -> bool) -> bool {
        (list.is_empty() && !self.rejects_foreign)
            || list.iter().any(|allowed| allowed == "*" || is_match(allowed))
    }
}

/// Compares origins as parsed URLs, because browsers omit the default port while the flag requires
/// a port.
fn is_same_origin(url: &str, origin: &HeaderValue) -> bool {
    origin.to_str().is_ok_and(|origin| PeerUrl::parse(origin) == PeerUrl::parse(url))
}

impl Foreign {
    /// Logs the rejection, and returns the status and the message for the client.
    fn report(&self) -> (StatusCode, String) {
        match self {
            Foreign::Host(host) => {
                tracing::warn!(host, "rejecting HTTP request to prevent DNS rebinding attacks");
                (StatusCode::MISDIRECTED_REQUEST, misdirected_message(host))
            }
            Foreign::Origin(origin) => {
                tracing::warn!(origin, "rejecting request from a web page of another origin");
                let message = format!("the origin {origin:?} is not allowed; --cors can allow it");
                (StatusCode::FORBIDDEN, message)
            }
        }
    }
}

/// Checks only the host and the origin. This is the middleware of a metrics listener.
pub(super) async fn reject_foreign(
    State(access): State<Arc<Access>>,
    request: Request,
    next: Next,
) -> Response {
    match access.check(&request).map_err(|foreign| foreign.report()) {
        Ok(()) => next.run(request).await,
        Err((status, message)) => plain_error(status, &message),
    }
}

/// Checks the host and origin, handles OPTIONS and path redirects, and adds CORS headers.
pub(super) async fn guard(
    State(access): State<Arc<Access>>,
    request: Request,
    next: Next,
) -> Response {
    if let Err(foreign) = access.check(&request) {
        let (status, message) = foreign.report();
        return plain_error(status, &message);
    }
    let origin = access.allowed_origin(request.headers().get(header::ORIGIN));
    let mut response = match request.method() {
        &Method::OPTIONS => StatusCode::OK.into_response(),
        _ => match clean_path(request.uri()) {
            Some(path) => redirect(&path, request.method()),
            None => next.run(request).await,
        },
    };
    if let Some(origin) = origin {
        let headers = response.headers_mut();
        const METHODS: HeaderValue = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
        const HEADERS: HeaderValue =
            HeaderValue::from_static("accept, content-type, authorization");
        headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, METHODS);
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, HEADERS);
    }
    response
}

/// Returns the host and port that the request is addressed to.
fn authority<'a>(uri: &'a Uri, headers: &'a HeaderMap) -> Cow<'a, str> {
    let header = headers.get(header::HOST).map(|host| String::from_utf8_lossy(host.as_bytes()));
    uri.authority().map(|host| host.as_str().into()).or(header).unwrap_or_default()
}

/// Returns the host name that the request is addressed to, without the port.
pub(super) fn host_name(uri: &Uri, headers: &HeaderMap) -> String {
    let host = authority(uri, headers);
    match host.rsplit_once(':') {
        // A value with several colons and no brackets is not a `host:port` pair.
        Some((name, _)) if !name.contains(':') => name.to_owned(),
        Some((name, _)) if name.starts_with('[') && name.ends_with(']') => {
            name[1..name.len() - 1].to_owned()
        }
        _ => host.into_owned(),
    }
}

fn misdirected_message(host: &str) -> String {
    format!(
        "\nengram received a request for an unrecognized host name.\n\n\
         Either enable TLS, where every name is allowed, or allow this one:\n\
         \x20 --host-whitelist {host:?}\n\n\
         The check keeps web pages from reaching this member through their own host name\n\
         (\"DNS rebinding\", CVE-2018-5702).\n"
    )
}

/// Returns the redirect target for a path that is not in canonical form. Compat: a path with empty,
/// `.` or `..` segments is redirected.
fn clean_path(uri: &Uri) -> Option<String> {
    let path = uri.path();
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    let mut clean = format!("/{}", parts.join("/"));
    // The gateway is a subtree, so `/v3` redirects to `/v3/`.
    let is_tree = clean == "/v3";
    if (path.ends_with('/') || is_tree) && clean != "/" {
        clean.push('/');
    }
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    (clean != path).then(|| format!("{clean}{query}"))
}

fn redirect(to: &str, method: &Method) -> Response {
    let Ok(location) = HeaderValue::from_bytes(to.as_bytes()) else {
        return plain_error(StatusCode::BAD_REQUEST, "Bad Request");
    };
    let mut response = StatusCode::TEMPORARY_REDIRECT.into_response();
    if [Method::GET, Method::HEAD].contains(method) {
        let escaped = to.replace('&', "&amp;").replace('<', "&lt;").replace('"', "&#34;");
        let body = format!("<a href=\"{escaped}\">Temporary Redirect</a>.\n\n");
        let html = [(header::CONTENT_TYPE, "text/html; charset=utf-8")];
        response = (StatusCode::TEMPORARY_REDIRECT, html, body).into_response();
    }
    response.headers_mut().insert(header::LOCATION, location);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_compared_without_their_port() {
        let rows = [
            ("localhost:2379", "localhost"),
            ("localhost", "localhost"),
            ("[::1]:2379", "::1"),
            ("a:b:c", "a:b:c"),
            ("", ""),
        ];
        for (host, name) in rows {
            let mut headers = HeaderMap::new();
            headers.insert(header::HOST, HeaderValue::from_static(host));
            assert_eq!(host_name(&Uri::from_static("/x"), &headers), name);
        }
    }

    #[test]
    fn names_and_origins_are_allowed_by_their_lists() {
        let (hosts, origins) = (vec!["a".into()], vec!["http://b:1".into()]);
        let access = Access { hosts, origins, rejects_foreign: false };
        assert!(access.allows_host("a") && !access.allows_host("b"));
        assert!(access.allows_host("A"), "host names are case-insensitive");
        assert!(Access::default().allows_host("b"));
        let origin = HeaderValue::from_static("http://b:1");
        assert_eq!(access.allowed_origin(Some(&origin)), Some(origin));
        assert_eq!(access.allowed_origin(Some(&HeaderValue::from_static("http://c:1"))), None);
        assert_eq!(Access::default().allowed_origin(None), Some(HeaderValue::from_static("*")));
        let access = Access { origins: vec!["http://Shop:80".into()], ..Access::default() };
        let origin = HeaderValue::from_static("http://shop");
        assert_eq!(
            access.allowed_origin(Some(&origin)),
            Some(origin),
            "browsers omit the default port"
        );
    }

    #[test]
    fn over_tls_the_origin_is_checked_and_the_host_is_not() {
        let access = Access { rejects_foreign: true, ..Access::default() };
        let check = |origin: &str| {
            let local = Some(([192, 0, 2, 1], 443).into());
            let connection = ConnectionInfo { secure: true, local, ..ConnectionInfo::default() };
            let request = Request::post("https://store.example/v3/kv/put").extension(connection);
            access.check(&request.header(header::ORIGIN, origin).body(()).expect("valid"))
        };
        assert_eq!(check("https://store.example"), Ok(()));
        for origin in ["http://store.example", "https://store.example:8443", "null", ""] {
            assert_eq!(check(origin), Err(Foreign::Origin(origin.to_owned())));
        }
    }

    #[test]
    fn paths_are_redirected_to_their_canonical_form() {
        let rows = [
            ("/v3/kv/range", None),
            ("//v3/kv/range?a=1", Some("/v3/kv/range?a=1")),
            ("/v3", Some("/v3/")),
            ("/v3/", None),
            ("/a/../health", Some("/health")),
            ("/v3/kv/range/", None),
            ("/", None),
            ("/../..", Some("/")),
        ];
        for (path, clean) in rows {
            let uri: Uri = path.parse().expect("a valid path");
            assert_eq!(clean_path(&uri).as_deref(), clean, "{path}");
        }
    }
}
