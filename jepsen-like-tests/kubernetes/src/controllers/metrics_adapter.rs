//! An extension API server for custom and external metrics, which scenarios register for their
//! autoscalers.
//!
//! The metric `load-N` has the value N, for any object and for the pods `a-0` and `a-1`. A selector
//! with `size=half` halves the value. An external metric has two series. Other metrics have none.

use std::convert::Infallible;

use anyhow::Result;
use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, Uri};
use http_body_util::Full;
use hyper::body::Incoming;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::OnceCell;

use super::https;

/// Returns the adapter's loopback port. The first call starts the adapter, which then serves all
/// clusters for as long as the runtime lives.
pub(super) async fn port() -> Result<u16> {
    static PORT: OnceCell<u16> = OnceCell::const_new();
    PORT.get_or_try_init(start).await.copied()
}

async fn start() -> Result<u16> {
    let acceptor = rig::sockets::tls_acceptor(&rig::x509::Pair::self_signed("adapter"));
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    tokio::spawn(https::serve(listener, acceptor, respond));
    Ok(port)
}

async fn respond(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    let mut response = Response::default();
    match find_document(request.uri()) {
        Some(document) => *response.body_mut() = Full::from(document.to_string()),
        None => *response.status_mut() = StatusCode::NOT_FOUND,
    }
    response.headers_mut().insert("content-type", HeaderValue::from_static("application/json"));
    Ok(response)
}

fn find_document(uri: &Uri) -> Option<Value> {
    let path: Vec<_> = uri.path().split('/').collect();
    let ["", "apis", group, version, rest @ ..] = &path[..] else { return None };
    let version = format!("{group}/{version}");
    let ["namespaces", _, subject @ .., metric] = rest else {
        let resource = json!({
            "name": "load", "namespaced": true, "kind": "MetricValueList", "verbs": ["get"],
        });
        return Some(json!({
            "kind": "APIResourceList", "apiVersion": "v1",
            "groupVersion": version, "resources": [resource],
        }));
    };
    let (kind, names) = match subject {
        [] => ("ExternalMetricValueList", vec![""; 2]),
        ["pods", "*" | "%2A"] => ("MetricValueList", vec!["a-0", "a-1"]),
        [.., name] => ("MetricValueList", vec![*name]),
    };
    let divisor = if uri.query().is_some_and(|it| it.contains("size%3Dhalf")) { 2 } else { 1 };
    let items = names.iter().filter_map(|name| {
        let value = metric.strip_prefix("load-")?.parse::<u32>().ok()? / divisor;
        Some(json!({"describedObject": {"name": name}, "value": value.to_string()}))
    });
    Some(json!({"kind": kind, "apiVersion": version, "items": items.collect::<Value>()}))
}
