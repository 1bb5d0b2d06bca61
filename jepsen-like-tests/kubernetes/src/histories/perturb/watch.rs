//! Passes the events of a watch on, late or not at all.
//!
//! Invariant: the client gets a prefix of the server's events, in their order.

use std::sync::Arc;

use anyhow::{Result, anyhow};
use bytes::{Bytes, BytesMut};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::Perturber;
use super::log::Role;
use super::plan::WatchFault;

/// The most events that wait for their time. Further events wait in the server.
const DELAYED_MAX: usize = 4096;

/// The body of a response of the proxy. An error breaks the connection.
pub(crate) type ProxyBody = UnsyncBoxBody<Bytes, anyhow::Error>;

/// Returns the body for the client. A task reads the server's events until that body is dropped.
pub(super) fn relay(
    perturber: Arc<Perturber>,
    role: Role,
    resource: String,
    events: Incoming,
) -> ProxyBody {
    let (sender, receiver) = mpsc::channel(DELAYED_MAX);
    tokio::spawn(async move {
        let relay = WatchRelay { perturber, role, resource, sender, opened: Instant::now() };
        let result = tokio::select! {
            result = relay.read(events) => result,
            () = relay.sender.closed() => Ok(()),
        };
        if let Err(error) = result {
            drop(relay.sender.send((Instant::now(), Err(error))).await);
        }
    });
    let frames = futures::stream::unfold(receiver, |mut receiver| async move {
        let (due, lines) = receiver.recv().await?;
        if due > Instant::now() {
            tokio::time::sleep_until(due).await;
        }
        Some((lines.map(Frame::data), receiver))
    });
    StreamBody::new(frames).boxed_unsync()
}

struct WatchRelay {
    perturber: Arc<Perturber>,
    role: Role,
    resource: String,
    /// Takes whole lines, with the time at which the client gets them.
    sender: mpsc::Sender<(Instant, Result<Bytes>)>,
    opened: Instant,
}

impl WatchRelay {
    async fn read(&self, mut events: Incoming) -> Result<()> {
        let mut buffer = BytesMut::new();
        while let Some(frame) = events.frame().await {
            buffer.extend_from_slice(&frame?.into_data().unwrap_or_default());
            let Some(end) = buffer.iter().rposition(|byte| *byte == b'\n') else { continue };
            let lines = buffer.split_to(end + 1).freeze();
            let mut due = Instant::now();
            match self.perturber.find_watch_fault(self.role, &self.resource) {
                Some((WatchFault::Lag(lag), _)) => {
                    self.perturber.count("events delayed");
                    due += lag;
                }
                // The watch that replaces a broken or expired one is spared in the same period.
                Some((WatchFault::Break, period)) if self.opened < period.start => {
                    self.perturber.count("watches broken");
                    return Err(anyhow!("the plan breaks the watch"));
                }
                Some((WatchFault::Expire, period)) if self.opened < period.start => {
                    self.perturber.count("watches expired");
                    let event = json!({"type": "ERROR", "object": build_status(410, "Expired")});
                    return self.send(period.end, format!("{event}\n").into()).await;
                }
                _ => {}
            }
            self.send(due, lines).await?;
        }
        Ok(())
    }

    async fn send(&self, due: Instant, lines: Bytes) -> Result<()> {
        self.sender.send((due, Ok(lines))).await.map_err(|_| anyhow!("the client has gone"))
    }
}

/// Returns the Status object of a failure.
pub(crate) fn build_status(code: u16, reason: &str) -> Value {
    json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "code": code, "reason": reason, "message": format!("the test's proxy returns {code}"),
    })
}
