//! The `proxy` subresource of pods, services and nodes: forwards any HTTP request to
//! `[SCHEME:]NAME[:PORT]`.
//!
//! Invariants: the proxy never connects to a loopback, link-local or simulated address. A service
//! leads only to pods in its own namespace. A redirect is passed to the client, never followed.

use std::net::IpAddr;

use api_base::calls::{Backend, CallBody, host_and_port};
use api_base::status::{Status, quoted};
use api_base::tables::read::{integer, items, text};
use api_base::validation::ip;
use http::header::{self, HOST, LOCATION};
use http::{HeaderName, Method, Request, StatusCode};
use resources::core::service::resolver::{no_endpoints, port_name, ready_endpoints};
use resources::core::simulated::{is_simulated, is_simulated_pod};
use schema::Value;

use super::links::LinkPrefix;
use super::{StreamRequest, kubelet, options, simulated};
use crate::rest::forward;
use crate::rest::response::{self, HttpResponse};

/// The CORS headers that are removed from proxied responses, so that a pod cannot decide which web
/// pages may use this server.
const CORS_HEADERS: [HeaderName; 4] = [
    header::ACCESS_CONTROL_ALLOW_CREDENTIALS,
    header::ACCESS_CONTROL_ALLOW_HEADERS,
    header::ACCESS_CONTROL_ALLOW_METHODS,
    header::ACCESS_CONTROL_ALLOW_ORIGIN,
];

/// Forwards a proxy request to its backend and returns the backend's response.
pub(super) async fn forward_request(
    request: &StreamRequest<'_>,
    options: &Value,
    body: &mut CallBody,
) -> Result<HttpResponse, Status> {
    let StreamRequest { state, info, .. } = *request;
    let (backend, scheme, address) = locate(request).await?;
    let (prefix, path) = (prefix(request), text(options, "path"));
    let query = info.uri.query().map(|query| format!("?{query}"));
    // Drop the query from upgrades to a kubelet. Otherwise read access to a node's proxy could be
    // used to run commands over a WebSocket.
    let query = query.filter(|_| info.upgrade.is_none() || backend == Backend::Workload);
    let query = query.unwrap_or_default();
    if path.is_empty()
        && info.upgrade.is_none()
        && matches!(info.method, Method::GET | Method::HEAD)
    {
        // Redirect to add a trailing slash, which relative links on the root page need.
        let mut reply = response::bare(StatusCode::MOVED_PERMANENTLY);
        response::header(&mut reply, LOCATION, &format!("{prefix}/{query}"));
        return Ok(reply);
    }
    let path = clean_path(path);
    let host = info.uri.authority().map_or(info.header(HOST), |it| it.as_str());
    let more = [("host", host), ("x-forwarded-uri", &format!("{prefix}{path}"))];
    let headers = forward::headers(state, info, &more).map_err(Status::internal)?;
    let call =
        Request::builder().method(&info.method).uri(format!("{scheme}://{address}{path}{query}"));
    let call = call.body(std::mem::take(body));
    let mut call = call.map_err(|error| Status::bad_request(error.to_string()))?;
    *call.headers_mut() = headers;
    let unreachable =
        |error| Status::unavailable(format!("error trying to reach service: {error}"));
    let response = state.nodes.send(backend, call).await.map_err(unreachable)?;
    let mut reply = forward::relay_response(info, response).map_err(Status::unknown)?;
    for name in CORS_HEADERS {
        reply.headers_mut().remove(name);
    }
    Ok(LinkPrefix { prefix, hosts: [address, host.to_owned()] }.apply(reply))
}

/// Returns the request's path up to and including `proxy`.
fn prefix(request: &StreamRequest<'_>) -> String {
    let StreamRequest { path, name, .. } = request;
    let namespaces = if path.in_namespace { "namespaces" } else { "" };
    clean_path(&format!("/api/v1/{namespaces}/{}/{}/{name}/proxy", path.namespace, path.resource))
}

/// Prepares a decoded path for sending: escapes it, and resolves empty, `.` and `..` segments.
fn clean_path(path: &str) -> String {
    let mut clean = String::new();
    for segment in path.split('/').filter(|it| !matches!(*it, "" | ".")) {
        if segment == ".." {
            clean.truncate(clean.rfind('/').unwrap_or(0));
            continue;
        }
        clean.push('/');
        for byte in segment.bytes() {
            if byte.is_ascii_alphanumeric() || b"-_.~$&+,:;=@".contains(&byte) {
                clean.push(byte.into());
            } else {
                clean += &format!("%{byte:02X}");
            }
        }
    }
    if clean.is_empty() || path.ends_with('/') {
        clean.push('/');
    }
    clean
}

/// Resolves the request's target to a backend type, a scheme and a `host:port`.
async fn locate(request: &StreamRequest<'_>) -> Result<(Backend, &'static str, String), Status> {
    let kind = request.path.resource.trim_end_matches('s');
    let (scheme, name, port) = match request.name.split(':').collect::<Vec<_>>()[..] {
        [name] => ("http", name, ""),
        [name, port] | ["" | "http", name, port] => ("http", name, port),
        ["https", name, port] => ("https", name, port),
        _ => ("", "", ""),
    };
    if name.is_empty() {
        return Err(Status::bad_request(format!(
            "invalid {kind} request {}",
            quoted(request.name)
        )));
    }
    let (host, port) = match kind {
        "pod" => pod_address(request, scheme, name, port).await?,
        "service" => service_address(request, name, port).await?,
        _ => {
            let node = request.object("nodes", name).await?;
            if is_simulated(&node) {
                return Err(simulated::not_simulated_error("proxy"));
            }
            let (host, own_port) = kubelet::address(&node, &request.state.nodes.address_types)?;
            let ip = resolve(host).await?;
            if port.is_empty() || port == own_port.to_string() {
                return Ok((Backend::Kubelet, "https", host_and_port(host, own_port)));
            }
            (ip, options::port(port)?)
        }
    };
    check_address(&host)?;
    Ok((Backend::Workload, scheme, host_and_port(&host, port)))
}

async fn pod_address(
    request: &StreamRequest<'_>,
    scheme: &str,
    name: &str,
    port: &str,
) -> Result<(String, u16), Status> {
    let pod = request.object("pods", name).await?;
    if is_simulated_pod(&request.state.registry, &pod).await? {
        return Err(simulated::not_simulated_error("proxy"));
    }
    let first = items(&pod, "spec.containers").iter().find_map(|it| items(it, "ports").first());
    let first = first.and_then(|it| u16::try_from(integer(it, "containerPort")).ok());
    let port = match port {
        "" => first.unwrap_or(if scheme == "https" { 443 } else { 80 }),
        port => options::port(port)?,
    };
    Ok((text(&pod, "status.podIP").to_owned(), port))
}

async fn service_address(
    request: &StreamRequest<'_>,
    name: &str,
    port: &str,
) -> Result<(String, u16), Status> {
    let (registry, namespace) = (&request.state.registry, &request.path.namespace);
    let service;
    let port = match port.parse() {
        Ok(number) => {
            service = request.object("services", name).await?;
            port_name(&service, number).map_err(Status::unavailable)?
        }
        Err(_) => port,
    };
    let mut rejection = Status::unavailable(no_endpoints(name));
    let family = registry.service_ranges().map(|ranges| ranges.primary.family());
    for endpoint in ready_endpoints(registry, namespace, name, port, family).await {
        // Verify the address against the pod, because a user who can write EndpointSlices can put
        // any address in them.
        let Some(pod) = endpoint.pod(registry).await? else { continue };
        let address = ip::parse(&endpoint.host);
        let is_endpoint = |it: &Value| address.is_some() && ip::parse(text(it, "ip")) == address;
        let is_own = text(&pod, "metadata.namespace") == namespace
            && items(&pod, "status.podIPs").iter().any(is_endpoint);
        if is_simulated_pod(registry, &pod).await? {
            rejection = simulated::not_simulated_error("proxy");
        } else if is_own {
            return Ok((endpoint.host, endpoint.port));
        }
    }
    Err(rejection)
}

/// Resolves a host name to one IP address, after checking that all its addresses are allowed.
async fn resolve(host: &str) -> Result<String, Status> {
    let found = tokio::net::lookup_host((host, 0)).await;
    let found = found.map_err(|error| Status::bad_request(format!("lookup {host}: {error}")))?;
    let all: Vec<String> = found.map(|it| it.ip().to_string()).collect();
    all.iter().try_for_each(|ip| check_address(ip))?;
    all.into_iter().next().ok_or_else(|| Status::bad_request("no addresses for hostname"))
}

fn check_address(text: &str) -> Result<(), Status> {
    let is_forbidden = match text.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
        Ok(ip) if ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() => true,
        Ok(IpAddr::V4(ip)) => ip.is_link_local() || ip.is_broadcast(),
        Ok(IpAddr::V6(ip)) => ip.is_unicast_link_local(),
        Err(_) => true,
    };
    if is_forbidden { Err(Status::bad_request("address not allowed")) } else { Ok(()) }
}
