//! Reads the store's history through the JSON gateway of its members, which etcd has too.
//!
//! Invariant: the history has every revision. A gap is an error.
//!
//! Must not know: which members are running; it tries them in turn.

use std::cell::RefCell;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::round::Round;
use super::store::{StoreHistory, elements};
use crate::diff::protobuf;
use crate::pause::{self, POLL};

/// After this long without data, the next member is tried.
const SILENCE_MAX: Duration = Duration::from_secs(2);
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// The lowest key in base64. As the end of a range, it includes all keys.
const LOWEST_KEY: &str = "AA==";

/// A client of all members.
#[derive(Debug)]
pub(super) struct Gateway {
    ports: Vec<u16>,
    /// The start of each linearizable read, and the revision that it returned.
    probes: RefCell<Vec<(Duration, u64)>>,
}

impl Gateway {
    /// Creates a client of the members with these client ports.
    pub(super) fn new(ports: Vec<u16>) -> Self {
        Self { ports, probes: RefCell::default() }
    }

    /// Appends each change of the store to the round's history. Returns only on an error.
    pub(super) async fn follow(&self, round: &Round) -> Result<!> {
        let mut member = 0;
        loop {
            member = (member + 1) % self.ports.len();
            pause::pause(POLL).await;
            let next = round.store.borrow().last_revision() + 1;
            let watch = json!({"key": LOWEST_KEY, "range_end": LOWEST_KEY, "start_revision": next});
            let request = json!({"create_request": watch});
            let opened = timeout(SILENCE_MAX, post(self.ports[member], "watch", &request)).await;
            let Ok(Ok(mut body)) = opened else { continue };
            let mut line = Vec::new();
            while let Ok(Some(Ok(frame))) = timeout(SILENCE_MAX, body.frame()).await {
                for piece in
                    frame.into_data().unwrap_or_default().split_inclusive(|it| *it == b'\n')
                {
                    line.extend_from_slice(piece);
                    if line.ends_with(b"\n") {
                        let response = serde_json::from_slice(&std::mem::take(&mut line))?;
                        append(&mut round.store.borrow_mut(), &response, round.now())?;
                    }
                }
            }
        }
    }

    /// Keeps reading the store's revision, for [`Self::ceiling`].
    pub(super) async fn probe(&self, round: &Round) -> Result<!> {
        let mut member = 0;
        loop {
            let began = round.now();
            let response = call(self.ports[member], "kv/range", &json!({"key": LOWEST_KEY})).await;
            match response.and_then(|it| number(&it["header"]["revision"])) {
                Some(revision) => self.probes.borrow_mut().push((began, revision)),
                None => member = (member + 1) % self.ports.len(),
            }
            pause::pause(PROBE_INTERVAL).await;
        }
    }

    /// Returns a revision that the store had not passed at a time, once a later read has succeeded.
    pub(super) fn ceiling(&self, time: Duration) -> Option<u64> {
        let probes = self.probes.borrow();
        probes.get(probes.partition_point(|(began, _)| *began < time)).map(|probe| probe.1)
    }

    /// Asks a member to compact the store, and returns whether it confirmed that.
    pub(super) async fn compact(&self, member: usize, revision: u64) -> bool {
        call(self.ports[member], "kv/compaction", &json!({"revision": revision})).await.is_some()
    }
}

/// Appends the events of one watch response, which holds whole revisions.
fn append(store: &mut StoreHistory, response: &Value, now: Duration) -> Result<()> {
    let result = &response["result"];
    let known = store.last_revision();
    ensure!(result["compact_revision"].is_null(), "the history after {known} is lost: {result}");
    for event in elements(&result["events"]) {
        let last = store.last_revision();
        let revision = number(&event["kv"]["mod_revision"]).context("an event has no revision")?;
        let is_next = revision == last + 1 || (revision == last && revision > known);
        ensure!(is_next, "the store's history goes from revision {last} to {revision}");
        let decode = |field: &str| STANDARD.decode(event["kv"][field].as_str().unwrap_or_default());
        let key = String::from_utf8(decode("key")?)?;
        let value = decode("value")?;
        let object = (event["type"] != "DELETE").then(|| {
            let object = serde_json::from_slice(&value).ok();
            object.or_else(|| protobuf::object(&value)).unwrap_or_default()
        });
        store.push(revision, key.strip_prefix("/registry/").unwrap_or(&key), object, now);
    }
    Ok(())
}

fn number(text: &Value) -> Option<u64> {
    text.as_str()?.parse().ok()
}

async fn call(port: u16, method: &str, request: &Value) -> Option<Value> {
    let exchange = async { anyhow::Ok(post(port, method, request).await?.collect().await?) };
    serde_json::from_slice(&timeout(SILENCE_MAX, exchange).await.ok()?.ok()?.to_bytes()).ok()
}

async fn post(port: u16, method: &str, body: &Value) -> Result<Incoming> {
    let socket = TokioIo::new(TcpStream::connect(("127.0.0.1", port)).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(socket).await?;
    tokio::spawn(connection);
    let request = http::Request::post(format!("/v3/{method}"))
        .header("Host", format!("127.0.0.1:{port}"))
        .header("Content-Type", "application/json")
        .body(Full::new(Bytes::from(body.to_string())))?;
    let response = sender.send_request(request).await?;
    ensure!(response.status() == 200, "{method}: {}", response.status());
    Ok(response.into_body())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_with_a_missing_or_repeated_revision_is_an_error() {
        let table: [(&[&[u64]], bool); 4] = [
            (&[&[2, 3, 3], &[], &[4]], true),
            (&[&[3]], false),
            (&[&[2], &[4]], false),
            (&[&[2], &[2]], false),
        ];
        for (responses, is_complete) in table {
            let mut store = StoreHistory::default();
            let result = responses.iter().try_for_each(|revisions| {
                let put = |it: &u64| json!({"kv": {"key": "YQ==", "mod_revision": it.to_string()}});
                let events = Vec::from_iter(revisions.iter().map(put));
                append(&mut store, &json!({"result": {"events": events}}), Duration::ZERO)
            });
            assert_eq!(result.is_ok(), is_complete, "{responses:?}");
        }
    }
}
