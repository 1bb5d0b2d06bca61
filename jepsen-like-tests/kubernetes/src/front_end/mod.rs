//! Compares how Engram and kube-apiserver handle a request before it reaches the registry:
//! extension servers, authentication by request headers, protobuf, WebSocket, priority and
//! fairness, and the [`guards`] against restricted users.
//!
//! `requests.txt` has the cases that plain requests can express. Probes cover the rest: each runs
//! against one server, checks the behavior there and returns its observations, which must be equal
//! on both.
//!
//! Invariant: every Service that an APIService names is `localhost`, or has no endpoints.

mod extension_server;
mod fairness;
mod kubelets;
mod large;
mod proxying;
mod sockets;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use serde_json::Value;

use self::extension_server::SampleServer;
pub(crate) use self::sockets::Certificates;
use crate::client::Client;
use crate::diff::compare::compare;
use crate::diff::conversation::Conversation;
use crate::diff::{protobuf, topics};
use crate::process::Programs;
use crate::sides::{Api, Side, Store};
use crate::{guards, pause};

const PROBE_TIMEOUT: Duration = Duration::from_secs(90);
const PROBES: [&str; 12] = [
    "users in headers",
    "proxy",
    "discovery",
    "OpenAPI",
    "a server hangs",
    "WebSocket",
    "HEAD",
    "kubelet",
    "a stalled watch",
    "compression",
    "queues",
    "classes",
];

/// Runs all scenarios and probes against both servers, and prints the differences. *Errors*: the
/// servers behave differently.
pub async fn run(programs: &Programs, seed: u64) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let certificates = Certificates::new();
    let (upstream, engram) = start(programs, folder.path(), &certificates).await?;
    let new = SampleServer::start(&certificates, true).await?;
    let old = SampleServer::start(&certificates, false).await?;
    let mut conversation = Conversation::new(&upstream.client, &engram.client);
    conversation.set_placeholder("ca", &certificates.ca_bundle());
    conversation.set_placeholder("new", &format!("\"port\":{}", new.port));
    conversation.set_placeholder("old", &format!("\"port\":{}", old.port));
    conversation.set_placeholder("kubelet", &format!("\"Port\":{}", old.port));
    conversation.begin().await?;
    let mut results = Vec::new();
    for mut scenario in topics::parse(include_str!("requests.txt"))? {
        if scenario.name.contains("protobuf") {
            protobuf::request_protobuf(&mut scenario);
        }
        let before = conversation.report.unaccepted();
        let result = conversation.run(&scenario).await;
        let result = result.inspect_err(|error| println!("{}: {error:#}", scenario.name));
        results.push(result.is_ok() && conversation.report.unaccepted() == before);
    }
    print!("{}", conversation.report.text(usize::MAX));
    for name in PROBES {
        let [reference, other] =
            [&upstream, &engram].map(|it| probe(name, &it.client, &certificates, seed));
        let result = check_equal(tokio::join!(reference, other));
        results.push(result.inspect_err(|error| println!("{name}: {error:#}")).is_ok());
    }
    drop((upstream, engram));
    for (name, api, store) in [
        ("guards-upstream", Api::Upstream, Store::Etcd),
        ("guards-engram", Api::Engram, Store::Engram),
    ] {
        let side = Side::start(programs, folder.path(), name, api, store, &guards::FLAGS).await?;
        let result = guards::check(&side.client).await;
        results.push(result.inspect_err(|error| println!("{name}: {error:#}")).is_ok());
    }
    let count = |wanted: bool| results.iter().filter(|result| **result == wanted).count() as u64;
    let again = format!("engram-kubernetes front-end --seed {seed}");
    rig::finish("Kubernetes front end", count(true), count(false), &again)
}

/// Starts both servers, and waits for the objects that they create after they are ready.
async fn start(
    programs: &Programs,
    folder: &Path,
    certificates: &Certificates,
) -> Result<(Side, Side)> {
    let flags = certificates.flags(folder)?;
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let (upstream, engram) = tokio::try_join!(
        Side::start(programs, folder, "upstream", Api::Upstream, Store::Etcd, &flags),
        Side::start(programs, folder, "engram", Api::Engram, Store::Engram, &flags),
    )?;
    for client in [&upstream.client, &engram.client] {
        wait_for_page(client, fairness::SCHEMAS, "and it exists", 11).await?;
        wait_for_page(client, "/apis/apiregistration.k8s.io/v1/apiservices", "onstart", 22).await?;
    }
    Ok((upstream, engram))
}

async fn probe(
    name: &str,
    client: &Client,
    certificates: &Certificates,
    seed: u64,
) -> Result<Value> {
    match name {
        "users in headers" => proxying::users_in_headers(client, certificates).await,
        "proxy" => proxying::headers_and_upgrades(client).await,
        "discovery" => proxying::discovery(client).await,
        "OpenAPI" => proxying::open_api(client).await,
        "a server hangs" => proxying::hanging(client).await,
        "WebSocket" => sockets::watches(client).await,
        "HEAD" => sockets::head_over_http2(client).await,
        "kubelet" => kubelets::sessions(client).await,
        "a stalled watch" => large::stalled_watch(client).await,
        "compression" => large::compression(client).await,
        "queues" => fairness::queues(client).await,
        _ => fairness::classes(client, seed).await,
    }
}

fn check_equal((upstream, engram): (Result<Value>, Result<Value>)) -> Result<()> {
    match &compare(&upstream.context("kube-apiserver")?, &engram.context("Engram")?)[..] {
        [] => Ok(()),
        places => bail!("{} differences: {:?}", places.len(), &places[..places.len().min(8)]),
    }
}

/// Polls a path until the response contains `text` at least `times` times, and returns the body.
async fn wait_for_page(client: &Client, path: &str, text: &str, times: usize) -> Result<String> {
    let poll = async || {
        let response = client.send("GET", path, &[], Bytes::new()).await;
        let page =
            String::from_utf8_lossy(&response.map_err(|it| it.to_string())?.body).into_owned();
        match page.matches(text).count() {
            count if count >= times => Ok(page),
            count => Err(format!("{count} times")),
        }
    };
    pause::until(&format!("{path} has {text:?} {times} times"), PROBE_TIMEOUT, poll).await
}
