//! Protobuf support for scenarios: requests protobuf responses and decodes them into JSON values.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use schema::protobuf::{decode, envelope};
use schema::types::Schema;
use serde_json::{Value, json};

use super::steps::{Act, JSON, PARTIAL, PARTIAL_LIST, Request, Scenario};

/// The protobuf `Accept` header that Go clients send in place of each JSON media type.
const PROTOBUF_MEDIA_TYPES: [(&str, &str); 3] = [
    (JSON, "application/vnd.kubernetes.protobuf,application/json"),
    (PARTIAL, "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"),
    (
        PARTIAL_LIST,
        "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
    ),
];

/// Makes a scenario request protobuf wherever it requests JSON.
pub fn request_protobuf(scenario: &mut Scenario) {
    for act in &mut scenario.acts {
        if let Act::SendRequest(Request { accept, .. }) | Act::Open { accept, .. } = act
            && let Some((_, protobuf)) =
                PROTOBUF_MEDIA_TYPES.iter().find(|(json, _)| json == accept)
        {
            *accept = protobuf;
        }
    }
}

/// Decodes an object in its protobuf envelope. For a kind that the schema lacks, returns only its
/// field numbers.
pub(crate) fn object(bytes: &[u8]) -> Option<Value> {
    if let Ok((_, value)) = decode(Schema::builtin(), bytes) {
        return Some(value);
    }
    let envelope = envelope(bytes).ok()?;
    let mut numbers: Vec<u8> = fields(envelope.raw)?.iter().map(|field| field.0).collect();
    numbers.sort_unstable();
    Some(json!({"apiVersion": envelope.api_version, "kind": envelope.kind, "fields": numbers}))
}

/// Decodes a watch event from a frame without its length prefix.
pub(crate) fn event(frame: &[u8]) -> Option<Value> {
    let [(1, word), (2, wrapped)] = fields(frame)?[..] else { return None };
    let [(1, bytes)] = fields(wrapped)?[..] else { return None };
    Some(json!({"type": String::from_utf8_lossy(word), "object": object(bytes)?}))
}

/// Decodes a line of a stream, which is either JSON or a base64-encoded protobuf event or error
/// Status.
pub(super) fn line(line: &str) -> Option<Value> {
    serde_json::from_str(line).ok().or_else(|| {
        let bytes = STANDARD.decode(line).ok()?;
        object(&bytes).or_else(|| event(&bytes))
    })
}

/// Splits a protobuf message into its fields, which must all be length-delimited and have numbers
/// below 16.
fn fields(mut bytes: &[u8]) -> Option<Vec<(u8, &[u8])>> {
    let mut fields = Vec::new();
    while let Some((key, rest)) = bytes.split_first() {
        let (digits, rest) = rest.split_at(rest.iter().position(|byte| *byte < 0x80)? + 1);
        let length = digits.iter().rev().fold(0, |sum, byte| sum << 7 | usize::from(byte & 0x7f));
        let field;
        (field, bytes) = rest.split_at_checked(length)?;
        fields.push((key >> 3, field));
    }
    Some(fields)
}
