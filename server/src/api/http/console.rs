//! `/console/`: serves the files of `server/console/`, which are compiled in as they are.
//!
//! Invariant: no response holds data. The page reads through the JSON gateway with its user's
//! token, so it cannot show more than the API allows. Must not know: the member and its store.

use std::net::{IpAddr, SocketAddr};

use axum::extract::Request;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Redirect, Response};

use super::access::host_name;
use crate::api::connection_info::ConnectionInfo;
use crate::api::plain_error::plain_error;
use crate::config::{ConsoleReach, ServerConfig};

macro_rules! files {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../../../console/", $name)))),*]
    };
}

/// The name and content of each file of the console.
const FILES: &[(&str, &str)] = files![
    "api.js",
    "bytes.js",
    "charts.js",
    "detail.js",
    "dom.js",
    "events.js",
    "format.js",
    "icon.svg",
    "index.html",
    "history.js",
    "keys.js",
    "kubernetes.js",
    "load.js",
    "main.js",
    "members.js",
    "objects.js",
    "overview.js",
    "paging.js",
    "protobuf.js",
    "route.js",
    "style.css",
    "summary.js",
    "tree.js",
    "watches.js",
    "yaml.js",
];

/// The Content Security Policy: only the console's own scripts run, they connect only to this
/// member, and no string is parsed as HTML.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

const LOOPBACK_ONLY: &str = "the console is served only on this machine, as localhost or a \
    loopback address; use an SSH tunnel, or start the member with --console=everywhere";
const NEEDS_GATEWAY: &str = "the console needs the JSON gateway: --enable-grpc-gateway=true";

/// Handles a GET of `/console` or of a path below it.
pub(super) fn serve(config: &ServerConfig, request: &Request) -> Response {
    let host = host_name(request.uri(), request.headers());
    let connection = request.extensions().get::<ConnectionInfo>();
    let is_local = connection.is_some_and(|connection| is_loopback(connection.remote, &host));
    if config.console != ConsoleReach::Everywhere && !is_local {
        return plain_error(StatusCode::FORBIDDEN, LOOPBACK_ONLY);
    }
    if !config.enable_grpc_gateway {
        return plain_error(StatusCode::NOT_FOUND, NEEDS_GATEWAY);
    }
    match request.uri().path().strip_prefix("/console/") {
        // The redirect is relative, so that it also works behind a proxy that adds a path prefix.
        None => Redirect::temporary("console/").into_response(),
        Some("") => file("index.html"),
        Some(name) => file(name),
    }
}

/// Returns whether both the client address and the host name are loopback. The address alone is not
/// enough: a foreign site can point its own name at 127.0.0.1 (DNS rebinding). A client without an
/// address connected over a unix socket.
fn is_loopback(client: Option<SocketAddr>, host: &str) -> bool {
    let loops_back = |address: IpAddr| address.to_canonical().is_loopback();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    client.is_none_or(|client| loops_back(client.ip()))
        && (host.eq_ignore_ascii_case("localhost") || address.is_ok_and(loops_back))
}

pub(super) fn file(name: &str) -> Response {
    let Some(&(_, content)) = FILES.iter().find(|(known, _)| *known == name) else {
        return plain_error(StatusCode::NOT_FOUND, "404 page not found");
    };
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    let headers: [(HeaderName, &'static str); 5] = [
        (header::CONTENT_TYPE, content_type),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // With `no-referrer`, some browsers would send the console's requests with `Origin: null`.
        (header::REFERRER_POLICY, "same-origin"),
        // Disables caching, so that the browser does not mix old and new modules after an upgrade.
        (header::CACHE_CONTROL, "no-cache"),
    ];
    let mut response = content.into_response();
    for (name, value) in headers {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::is_loopback;

    #[test]
    fn both_the_client_and_the_host_name_must_be_loopback() {
        let rows = [
            ("127.0.0.1:1", "LocalHost", true),
            ("[::1]:1", "[::1]", true),
            ("[::ffff:127.0.0.1]:1", "127.0.0.2", true),
            ("192.0.2.1:1", "localhost", false),
            ("127.0.0.1:1", "localhost.example", false),
            ("127.0.0.1:1", "0.0.0.0", false),
            ("127.0.0.1:1", "", false),
        ];
        for (client, host, expected) in rows {
            let client = client.parse().expect("an address");
            assert_eq!(is_loopback(Some(client), host), expected, "{client} {host}");
        }
    }
}
