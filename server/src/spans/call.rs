//! The tracing span of one call, from its start to its final status. Must not know: how spans are
//! sent.

use std::net::SocketAddr;
use std::time::Duration;

use http::HeaderMap;
use tokio::sync::mpsc;

use super::wire::{self, AnyValue, AttributeValue, KeyValue};
use crate::clock::Stopwatch;

/// The span of a sampled call.
#[derive(Debug)]
pub(crate) struct CallSpan {
    pub(super) record: CallRecord,
    pub(super) since: Stopwatch,
    /// The export queue that receives the span when it ends. If the queue is full, the span is
    /// dropped.
    pub(super) queue: mpsc::Sender<Box<CallRecord>>,
}

/// The exported data of a call.
#[derive(Debug)]
pub(super) struct CallRecord {
    /// The name of the RPC, as `service/method`.
    pub(super) method: String,
    pub(super) trace_id: u128,
    pub(super) span_id: u64,
    /// The ID of the caller's span. `None` if this member starts the trace.
    pub(super) parent_id: Option<u64>,
    pub(super) trace_state: String,
    /// The local address on which the call was received.
    pub(super) local: Option<SocketAddr>,
    pub(super) began_since_1970: Duration,
    pub(super) took: Duration,
    pub(super) code: usize,
    pub(super) message: String,
}

/// The names that OpenTelemetry gives the gRPC status codes, indexed by code.
const CODES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

/// The codes that are a server's fault: UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL,
/// UNAVAILABLE, DATA_LOSS. *Source*: OpenTelemetry's conventions for RPC.
const FAULTS: [usize; 6] = [2, 4, 12, 13, 14, 15];

/// The sampled bit of a span's flags.
const SAMPLED: u32 = 1;
/// The span flags that mark the parent as being in another process. Compat: etcd sets them even
/// without a parent.
const REMOTE: u32 = 0x100 | 0x200;

impl CallSpan {
    /// Records the status sent to the client, from headers or trailers.
    pub(crate) fn record_status(&mut self, headers: &HeaderMap) {
        if let Some(status) = tonic::Status::from_header_map(headers) {
            self.record.message = status.message().to_owned();
        }
    }

    /// Ends the span with this gRPC code and queues it for export.
    pub(crate) fn end(self, code: usize) {
        let record = CallRecord { code, took: self.since.elapsed(), ..self.record };
        // The span is dropped if the queue is full or the member is stopping.
        drop(self.queue.try_send(Box::new(record)));
    }
}

impl CallRecord {
    /// Converts the record to an OTLP span. Compat: the attribute names and their order are those
    /// of otelgrpc.
    pub(super) fn into_wire(self) -> wire::Span {
        let name = CODES.get(self.code);
        let code = name.map_or_else(|| format!("CODE({})", self.code), |name| (*name).to_owned());
        let mut attributes = vec![
            string_attribute("rpc.method", self.method.clone()),
            string_attribute("rpc.system.name", "grpc".into()),
        ];
        if let Some(local) = self.local {
            attributes
                .push(string_attribute("server.address", local.ip().to_canonical().to_string()));
            attributes
                .push(attribute("server.port", AttributeValue::Number(i64::from(local.port()))));
        }
        attributes.push(string_attribute("rpc.response.status_code", code));
        let status = match FAULTS.contains(&self.code) {
            true => wire::Status { message: self.message, code: wire::ERROR },
            false => wire::Status::default(),
        };
        wire::Span {
            trace_id: self.trace_id.to_be_bytes().to_vec(),
            span_id: self.span_id.to_be_bytes().to_vec(),
            trace_state: self.trace_state,
            parent_span_id: self.parent_id.map_or_else(Vec::new, |id| id.to_be_bytes().to_vec()),
            name: self.method,
            kind: wire::SERVER,
            start_time_unix_nano: nanos(self.began_since_1970),
            end_time_unix_nano: nanos(self.began_since_1970 + self.took),
            attributes,
            status: Some(status),
            flags: SAMPLED | REMOTE,
        }
    }
}

/// Builds a string attribute.
pub(super) fn string_attribute(key: &str, value: String) -> KeyValue {
    attribute(key, AttributeValue::Text(value))
}

fn attribute(key: &str, value: AttributeValue) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }) }
}

fn nanos(since_1970: Duration) -> u64 {
    u64::try_from(since_1970.as_nanos()).unwrap_or(u64::MAX)
}
