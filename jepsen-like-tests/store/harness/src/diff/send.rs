//! Sends one call to one member, over gRPC or as JSON, and formats the response as text that is
//! equal exactly when the responses are equal.
//!
//! Must not know: the other side.

use anyhow::{Context as _, Result};
use bytes::{Bytes, BytesMut};
use prost::Message as _;
use proto::etcdserverpb::{RangeRequest, SnapshotResponse};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tonic::Status;
use tonic::transport::Channel;

use super::call::{self, DiffCall};
use super::mask::{NO_RESPONSE, error_text};
use super::masked;
use super::names::Names;
use super::raw::{self, WantedMessages};
use crate::diff::gateway::compare::head;
use crate::http_client::{self, OpenResponse};
use crate::process;

/// The destination and protocol of a call.
#[derive(Debug)]
pub(super) enum CallDestination {
    /// A gRPC call to the member with this URL.
    Grpc(String, Channel),
    /// A JSON request with this path and body to the member with this URL.
    Json(String, &'static str, String),
}

/// A call that is ready to be sent to one member.
#[derive(Debug)]
pub(super) struct PreparedCall {
    pub(super) call: DiffCall,
    pub(super) to: CallDestination,
    pub(super) token: Option<String>,
}

/// The raw reply to a call.
#[derive(Debug, Clone)]
pub(super) enum Reply {
    Grpc(Result<Vec<Bytes>, Status>),
    Json(http_client::GatewayResponse),
    /// The first line of a stream, if the server sent one before it closed the stream.
    Line(Option<String>),
    /// The call failed without an HTTP response.
    Broken(String),
}

impl PreparedCall {
    /// Sends the call and waits for the reply.
    pub(super) async fn send(self) -> Reply {
        let wanted = wanted(self.call.rpc);
        let (url, path, body) = match self.to {
            CallDestination::Grpc(url, mut channel) => {
                if wanted == WantedMessages::First {
                    // Use a new connection. The rest of the stream is never read, and the HTTP/2
                    // client counts such streams: the hundredth would close the shared connection.
                    channel = match process::dial(&url).await {
                        Ok(own) => own,
                        Err(error) => return Reply::Broken(format!("{error:#}")),
                    };
                }
                let (rpc, request) = (self.call.rpc, self.call.request);
                let response =
                    raw::call_raw(channel, rpc, request, self.token.as_deref(), wanted).await;
                return Reply::Grpc(response);
            }
            CallDestination::Json(url, path, body) => (url, path, body),
        };
        let headers =
            self.token.map(|token| format!("Authorization: {token}\r\n")).unwrap_or_default();
        // A keep-alive stream ends after its single request; the other streams stay open.
        if wanted == WantedMessages::First && !path.ends_with("keepalive") {
            return match first(&url, path, &headers, &body).await {
                Ok(line) => Reply::Line(line),
                Err(error) => Reply::Broken(format!("{error:#}")),
            };
        }
        match http_client::send_request(&url, "POST", path, &headers, body.as_bytes()).await {
            Ok(response) => Reply::Json(response),
            Err(error) => Reply::Broken(format!("{error:#}")),
        }
    }
}

async fn first(url: &str, path: &str, headers: &str, body: &str) -> Result<Option<String>> {
    // On a connection that stays open, a stream that ends without a line would look like a missing
    // response.
    let headers = format!("Connection: close\r\n{headers}");
    OpenResponse::post(url, path, &headers, body).await?.next_or_end().await
}

fn wanted(rpc: &str) -> WantedMessages {
    match rpc {
        "etcdserverpb.KV/RangeStream" | "etcdserverpb.Maintenance/Snapshot" => WantedMessages::All,
        "etcdserverpb.Watch/Watch"
        | "etcdserverpb.Lease/LeaseKeepAlive"
        | "v3electionpb.Election/Observe" => WantedMessages::First,
        _ => WantedMessages::One,
    }
}

/// A response as comparable text, with its encoded message if the call succeeded.
#[derive(Debug)]
pub(super) struct DecodedResponse {
    pub(super) text: String,
    pub(super) message: Option<Bytes>,
    pub(super) revision: i64,
}

impl DecodedResponse {
    fn only(text: String) -> Self {
        Self { text, message: None, revision: 0 }
    }

    /// Decodes the reply to a call, replacing member IDs and addresses according to `names`.
    pub(super) fn new(call: &DiffCall, reply: Reply, names: &Names) -> Result<Self> {
        match reply {
            Reply::Grpc(Err(status)) => Ok(Self::only(error_text(&status))),
            Reply::Grpc(Ok(messages)) if call.rpc == "etcdserverpb.Maintenance/Snapshot" => {
                Self::snapshot(&messages)
            }
            Reply::Grpc(Ok(messages)) => Self::message(call, merge_chunks(messages), names),
            Reply::Broken(error) => Ok(Self::only(format!("{NO_RESPONSE}{error}"))),
            Reply::Line(Some(line)) => Self::line(call, &line, names),
            Reply::Line(None) => Ok(Self::only("a stream without a line".to_owned())),
            Reply::Json(response) => Self::json(call, &response, names),
        }
    }

    fn message(call: &DiffCall, message: Bytes, names: &Names) -> Result<Self> {
        let Ok(method) = call::method(call.rpc) else {
            return Ok(Self { text: format!("{message:?}"), message: Some(message), revision: 0 });
        };
        let value = call::value(&call::decode_dynamic(method.output(), &message)?)?;
        let at = revision(&value);
        Ok(Self { text: text(call, value, names)?, message: Some(message), revision: at })
    }

    /// Decodes the gateway's response to a unary call or to a stream that has ended.
    fn json(
        call: &DiffCall,
        response: &http_client::GatewayResponse,
        names: &Names,
    ) -> Result<Self> {
        let is_stream = wanted(call.rpc) != WantedMessages::One;
        if is_stream && response.code == 200 && call.rpc.ends_with("/Snapshot") {
            let lines: Vec<_> = response.body.lines().map(|line| decode_line(call, line)).collect();
            let read = Self::snapshot(&lines.into_iter().collect::<Result<Vec<_>>>()?)?;
            return Ok(Self { text: format!("{} {}", head(response), read.text), ..read });
        }
        let mut texts = vec![head(response)];
        let (mut message, mut at) = (None, 0);
        for line in response.body.lines() {
            let Ok(value) = serde_json::from_str::<Value>(line) else {
                texts.push(line.to_owned());
                continue;
            };
            if response.code == 200 {
                let result = if is_stream { &value["result"] } else { &value };
                at = revision(result);
                message = read(call, result).ok();
            }
            texts.push(text(call, value, names)?);
        }
        Ok(Self { text: texts.join("\n"), message, revision: at })
    }

    fn line(call: &DiffCall, line: &str, names: &Names) -> Result<Self> {
        let value: Value = serde_json::from_str(line)?;
        let result = &value["result"];
        let (message, at) = (read(call, result).ok(), revision(result));
        Ok(Self { text: text(call, value, names)?, message, revision: at })
    }

    /// Summarizes whether a snapshot is complete. Its bytes differ between servers and are not
    /// compared.
    fn snapshot(pieces: &[Bytes]) -> Result<Self> {
        let mut file = Vec::new();
        let mut reported = Vec::new();
        for piece in pieces {
            let piece = SnapshotResponse::decode(piece.clone())?;
            file.extend_from_slice(&piece.blob);
            reported.push((piece.remaining_bytes, piece.version));
        }
        let content = file.len().saturating_sub(32);
        let right = Sha256::digest(&file[..content]).as_slice() == &file[content..];
        let pages = content > 0 && content % 4096 == 0;
        reported.dedup_by(|one, before| one.1 == before.1);
        let versions: Vec<_> = reported.iter().map(|(_, version)| version).collect();
        let text = format!("snapshot: trailer {right}, whole pages {pages}, versions {versions:?}");
        Ok(Self::only(text))
    }
}

fn decode_line(call: &DiffCall, line: &str) -> Result<Bytes> {
    let value: Value = serde_json::from_str(line)?;
    read(call, &value["result"])
}

fn read(call: &DiffCall, value: &Value) -> Result<Bytes> {
    let message = call::read(call::method(call.rpc)?.output(), value)?;
    Ok(message.encode_to_vec().into())
}

/// Merges the chunks of a streamed message by concatenating their encodings.
fn merge_chunks(messages: Vec<Bytes>) -> Bytes {
    match <[Bytes; 1]>::try_from(messages) {
        Ok([only]) => only,
        Err(messages) => {
            let mut all = BytesMut::new();
            messages.iter().for_each(|message| all.extend_from_slice(message));
            all.freeze()
        }
    }
}

fn revision(value: &Value) -> i64 {
    let header = value.get("range_response").unwrap_or(value).get("header");
    let revision = header.and_then(|header| header.get("revision"));
    revision.and_then(Value::as_str).and_then(|text| text.parse().ok()).unwrap_or(0)
}

fn text(call: &DiffCall, mut value: Value, names: &Names) -> Result<String> {
    names.anonymize(&mut value);
    masked::mask(call.rpc, &mut value);
    if call.rpc == "etcdserverpb.KV/Range" {
        let request = RangeRequest::decode(call.request.clone()).context("decoding the request")?;
        masked::range(&request, &mut value);
    }
    Ok(value.to_string())
}
