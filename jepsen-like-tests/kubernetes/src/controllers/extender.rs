//! The scheduler extenders that `scenarios/scheduler-config.yaml` names.
//!
//! `licences` passes nodes whose label `licence` is a number, which is also their score, and allows
//! no preemption on the node `spared`. `seats` passes the last node by name, and rejects bind
//! requests. `scripted` responds with the pod's annotation that is named after the verb: with its
//! text, or with its number as the status. Without that annotation, it objects to nothing.

use std::net::SocketAddr;

use anyhow::Result;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::OnceCell;

use super::mirror::{items, text};

/// Returns the address of the extenders. Both sides share it, because messages contain it.
pub(super) async fn find_address() -> Result<SocketAddr> {
    static ADDRESS: OnceCell<SocketAddr> = OnceCell::const_new();
    ADDRESS.get_or_try_init(start).await.copied()
}

/// Serves the extenders on a free loopback port for as long as the runtime lives.
async fn start() -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(async move {
        while let Ok((tcp, _)) = listener.accept().await {
            tokio::spawn(Builder::new().serve_connection(TokioIo::new(tcp), service_fn(respond)));
        }
    });
    Ok(address)
}

async fn respond(request: Request<Incoming>) -> hyper::Result<Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    let args: Value = serde_json::from_slice(&body.collect().await?.to_bytes()).unwrap_or_default();
    if let Some(verb) = head.uri.path().strip_prefix("/scripted/")
        && let Some(script) = args["Pod"]["metadata"]["annotations"][verb].as_str()
    {
        let mut response = Response::new(Full::from(script.to_owned()));
        *response.status_mut() = script.parse().unwrap_or(StatusCode::OK);
        return Ok(response);
    }
    Ok(Response::new(Full::from(extender_response(head.uri.path(), &args).to_string())))
}

fn extender_response(path: &str, args: &Value) -> Value {
    let nodes = items(&args["Nodes"]["items"]).iter();
    let name = |node: &Value| text(&node["metadata"]["name"]).to_owned();
    let licence = |node: &Value| text(&node["metadata"]["labels"]["licence"]).parse::<u8>().ok();
    match path {
        "/licences/filter" => {
            let (passed, failed): (Vec<&Value>, Vec<&Value>) =
                nodes.partition(|it| licence(it).is_some());
            let failed: Value = failed.iter().map(|it| (name(it), "without a licence")).collect();
            let error = text(&args["Pod"]["metadata"]["annotations"]["error"]);
            json!({"Nodes": {"items": passed}, "FailedNodes": failed, "Error": error})
        }
        "/licences/prioritize" => {
            nodes.map(|it| json!({"Host": name(it), "Score": licence(it)})).collect()
        }
        "/licences/preempt" => {
            let candidates = args["NodeNameToVictims"].as_object().into_iter().flatten();
            let kept = candidates.filter(|(node, _)| *node != "spared").map(|(node, victims)| {
                let pods = items(&victims["Pods"]).iter();
                let uids: Value = pods.map(|pod| json!({"UID": pod["metadata"]["uid"]})).collect();
                (node.clone(), json!({"Pods": uids}))
            });
            json!({"NodeNameToMetaVictims": kept.collect::<Value>()})
        }
        "/seats/filter" => {
            json!({"NodeNames": [items(&args["NodeNames"]).iter().map(text).max()]})
        }
        "/scripted/filter" | "/scripted/preempt" => args.clone(),
        "/scripted/prioritize" => json!([]),
        _ => json!({"Error": format!("{path} rejects {args}")}),
    }
}
