//! The scheduler extenders that the configuration files in `scenarios` name.
//!
//! `licences` passes nodes whose label `licence` is a number, which is also their score, and allows
//! no preemption on the node `spared`. `seats` passes the last node by name, and rejects bind
//! requests. `scripted` responds with the pod's annotation that is named after the verb: with its
//! text, or with its number as the status. Without that annotation, it objects to nothing.
//! `counter` fails with the number of nodes that it was offered, and `silent` never responds.

use std::net::SocketAddr;
use std::path::Path;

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

use super::https;
use super::mirror::{items, text};
use crate::front_end::Certificates;

/// The server of all extenders. Both sides share it, because messages contain its address.
pub(super) struct ExtenderServer {
    pub(super) address: SocketAddr,
    /// The address at which the server is called `extender.test`, and needs a client certificate.
    pub(super) tls_address: SocketAddr,
    certificates: Certificates,
}

/// Returns the server, which the first call starts.
pub(super) async fn find_server() -> Result<&'static ExtenderServer> {
    static SERVER: OnceCell<ExtenderServer> = OnceCell::const_new();
    SERVER.get_or_try_init(ExtenderServer::start).await
}

impl ExtenderServer {
    /// Serves the extenders on free loopback ports for as long as the runtime lives.
    async fn start() -> Result<Self> {
        let plain = TcpListener::bind("127.0.0.1:0").await?;
        let secure = TcpListener::bind("127.0.0.1:0").await?;
        let server = Self {
            address: plain.local_addr()?,
            tls_address: secure.local_addr()?,
            certificates: Certificates::new(),
        };
        let acceptor = server.certificates.build_acceptor("extender.test")?;
        tokio::spawn(async move {
            while let Ok((tcp, _)) = plain.accept().await {
                tokio::spawn(
                    Builder::new().serve_connection(TokioIo::new(tcp), service_fn(respond)),
                );
            }
        });
        tokio::spawn(https::serve(secure, acceptor, respond));
        Ok(server)
    }

    /// Writes the files that `scenarios/scheduler-tls.yaml` names.
    pub(super) fn write_credentials(&self, folder: &Path) -> std::io::Result<()> {
        std::fs::write(folder.join("extender-ca.crt"), &self.certificates.ca.pair.certificate)?;
        let client = self.certificates.chain("scheduler");
        client.write(&folder.join("extender-client.crt"), &folder.join("extender-client.key"))
    }
}

async fn respond(request: Request<Incoming>) -> hyper::Result<Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    let args: Value = serde_json::from_slice(&body.collect().await?.to_bytes()).unwrap_or_default();
    if head.uri.path() == "/silent/filter" {
        std::future::pending::<()>().await;
    }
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
        "/counter/filter" => json!({"Error": format!("{} nodes", items(&args["NodeNames"]).len())}),
        "/scripted/filter" | "/scripted/preempt" => args.clone(),
        "/scripted/prioritize" => json!([]),
        _ => json!({"Error": format!("{path} rejects {args}")}),
    }
}
