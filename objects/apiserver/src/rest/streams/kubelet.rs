//! Forwards a pod's log, exec, attach and port-forward requests to the kubelet of its node.
//!
//! Compat: the checks, their order and their messages match kube-apiserver.

use std::net::IpAddr;

use api_base::calls::{Backend, CallBody, host_and_port};
use api_base::status::{Reason, Status, quoted};
use api_base::tables::read::{integer, items, text};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use resources::core::simulated::is_simulated;
use schema::Value;

use super::options::{self, LogOptions};
use super::{StreamRequest, simulated};
use crate::rest::response::{self, Body, HttpResponse};
use crate::rest::{forward, websocket};

const DEFAULT_PORT: u16 = 10250;
/// The maximum size of a kubelet error body that is included in the response. A longer body is
/// omitted.
const ERROR_BODY_BYTES_MAX: usize = 50_000;

/// Handles the `log` subresource.
pub(super) async fn log(request: &StreamRequest<'_>) -> Result<HttpResponse, Status> {
    let StreamRequest { state, info, name, .. } = *request;
    let options = LogOptions::read(&info.query, name)?;
    let pod = request.object("pods", name).await?;
    let container = container(&pod, info.query.first("container").unwrap_or_default())?;
    let node = match text(&pod, "spec.nodeName") {
        "" => return Ok(response::bare(StatusCode::NO_CONTENT)),
        node => request.object("nodes", node).await?,
    };
    let chunks = if is_simulated(&node) {
        simulated::check_alive(&node)?;
        simulated::log(&state.registry, &pod, container, options)?
    } else {
        let url = url(request, &node, "containerLogs", Some(container), &options.kubelet_query())?;
        let backend = match info.query.flag("insecureSkipTLSVerifyBackend") {
            Some(true) => Backend::UnverifiedKubelet,
            _ => Backend::Kubelet,
        };
        let call = Request::get(&url).body(CallBody::default()).map_err(Status::internal)?;
        let sent = state.nodes.send(backend, call).await;
        let response = sent.map_err(|error| Status::unknown(format!("Get \"{url}\": {error}")))?;
        if !response.status().is_success() {
            return Err(log_error_status(name, response).await);
        }
        forward::chunks(response.into_body())
    };
    Ok(match websocket::upgrade_of(info) {
        Some(upgrade) => websocket::serve_log(info, upgrade, chunks),
        None => response::typed(StatusCode::OK, "text/plain", Body::fallible(chunks)),
    })
}

async fn log_error_status(pod: &str, response: Response<Incoming>) -> Status {
    let code = response.status().as_u16();
    let body = Limited::new(response.into_body(), ERROR_BODY_BYTES_MAX).collect().await;
    let body = body.map(|body| body.to_bytes()).unwrap_or_default();
    let body = String::from_utf8_lossy(&body);
    let (reason, summary) = match code {
        400 => return Status::bad_request(body),
        401 => (Reason::Unauthorized, "the server has asked for the client to provide credentials"),
        403 => (Reason::Forbidden, &*body),
        404 => (Reason::NotFound, "the server could not find the requested resource"),
        429 => (
            Reason::TooManyRequests,
            "the server has received too many requests and has asked us to try again later",
        ),
        503 => (Reason::ServiceUnavailable, "the server is currently unable to handle the request"),
        500 => return Status::internal(body),
        _ => return Status::internal(format!("the kubelet returned {code}: {}", quoted(&body))),
    };
    let message = format!("{summary} ( pods/log {pod})");
    Status { code, reason, message, ..Status::not_found("", "pods/log", pod) }
}

/// Handles the `exec`, `attach` and `portforward` subresources.
pub(super) async fn session(
    request: &StreamRequest<'_>,
    options: &Value,
) -> Result<HttpResponse, Status> {
    let StreamRequest { state, info, name, subresource, .. } = *request;
    let pod = request.object("pods", name).await?;
    let (route, container) = match subresource {
        "portforward" => ("portForward", None),
        _ => (subresource, Some(container(&pod, text(options, "container"))?)),
    };
    let node = match text(&pod, "spec.nodeName") {
        "" => return Err(Status::bad_request(format!("pod {name} does not have a host assigned"))),
        node => request.object("nodes", node).await?,
    };
    if info.upgrade.is_none() {
        if !is_simulated(&node) {
            address(&node, &state.nodes.address_types)?;
        }
        return Err(Status::bad_request("Upgrade request required"));
    }
    if is_simulated(&node) {
        simulated::check_alive(&node)?;
        let container = container.filter(|_| subresource == "exec");
        let container = container.ok_or_else(|| simulated::not_simulated_error(subresource))?;
        return simulated::exec(info, &pod, container, options);
    }
    let url = url(request, &node, route, container, &options::kubelet_query(options))?;
    let call = Request::builder().method(&info.method).uri(url).body(CallBody::default());
    let mut call = call.map_err(|error| Status::bad_request(error.to_string()))?;
    *call.headers_mut() = forward::headers(state, info, &[]).map_err(Status::internal)?;
    let sent = state.nodes.send(Backend::Kubelet, call).await;
    let response =
        sent.map_err(|error| Status::unknown(format!("error dialing backend: {error}")))?;
    forward::relay_response(info, response).map_err(Status::unknown)
}

/// Returns the container with this name, or the pod's only container if no name is given.
/// *Errors*: 400.
fn container<'a>(pod: &'a Value, wanted: &str) -> Result<&'a Value, Status> {
    let name = text(pod, "metadata.name");
    let lists = ["spec.initContainers", "spec.containers", "spec.ephemeralContainers"];
    let mut all = lists.into_iter().flat_map(|list| items(pod, list));
    match (wanted, items(pod, "spec.containers")) {
        ("", [only]) => Ok(only),
        ("", _) => Err(Status::bad_request(format!(
            "a container name must be specified for pod {name}, choose one of: [{}]",
            all.map(|it| text(it, "name")).collect::<Vec<_>>().join(" ")
        ))),
        _ => all.find(|it| it["name"] == wanted).ok_or_else(|| {
            Status::bad_request(format!("container {wanted} is not valid for pod {name}"))
        }),
    }
}

fn url(
    request: &StreamRequest<'_>,
    node: &Value,
    route: &str,
    container: Option<&Value>,
    query: &str,
) -> Result<String, Status> {
    let (host, port) = address(node, &request.state.nodes.address_types)?;
    let (address, namespace) = (host_and_port(host, port), &request.path.namespace);
    let container = container.map(|it| format!("/{}", text(it, "name"))).unwrap_or_default();
    let mark = if query.is_empty() { "" } else { "?" };
    Ok(format!("https://{address}/{route}/{namespace}/{}{container}{mark}{query}", request.name))
}

/// Returns the host and port of a node's kubelet. *Errors*: the node has no usable address.
pub(super) fn address<'a>(node: &'a Value, types: &[String]) -> Result<(&'a str, u16), Status> {
    let known = items(node, "status.addresses");
    let Some(found) = types.iter().find_map(|wanted| known.iter().find(|it| it["type"] == *wanted))
    else {
        let known =
            known.iter().map(|it| format!("{{{} {}}}", text(it, "type"), text(it, "address")));
        let known = known.collect::<Vec<_>>().join(" ");
        return Err(Status::unknown(format!(
            "no preferred addresses found; known addresses: [{known}]"
        )));
    };
    // A node can write any text as its address. An address with a path in it would let the node
    // choose which kubelet URL is requested.
    let host = text(found, "address");
    let is_name = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    if host.is_empty() || !(is_name || host.parse::<IpAddr>().is_ok()) {
        return Err(Status::unknown(format!("the node has the invalid address {}", quoted(host))));
    }
    let port = u16::try_from(integer(node, "status.daemonEndpoints.kubeletEndpoint.Port"));
    Ok((host, port.ok().filter(|port| *port > 0).unwrap_or(DEFAULT_PORT)))
}
