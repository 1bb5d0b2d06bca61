//! Rearranges stored JSON into the layout of a response, without parsing it.

use std::ops::Range;

use bytes::{BufMut as _, Bytes, BytesMut};

use super::scan::{JsonMember, members};
use crate::storage::Revision;

/// Returns the JSON that is served for an object that has just been stored as `json`, or `None` if
/// the object has no metadata.
pub fn lay_out_stored(
    json: &[u8],
    kind: &str,
    api_version: &str,
    revision: Revision,
) -> Option<Bytes> {
    let top = members(json, 0)?;
    let metadata = members(json, top.iter().find(|it| it.name == b"metadata")?.value.start)?;
    let head = format!("{{\"kind\":{kind:?},\"apiVersion\":{api_version:?},");
    Some(build_body(&head, json, &top, &metadata, revision).0)
}

/// Returns `head` and an object's body: all fields except `kind` and `apiVersion`, with the
/// revision inserted into the metadata. Also returns the position of the revision's digits.
pub(super) fn build_body(
    head: &str,
    json: &[u8],
    top: &[JsonMember<'_>],
    metadata: &[JsonMember<'_>],
    revision: Revision,
) -> (Bytes, Range<usize>) {
    let digits = revision.to_string();
    let mut out = BytesMut::with_capacity(head.len() + json.len() + digits.len() + 24);
    out.put_slice(head.as_bytes());
    out.put_slice(b"\"metadata\":{\"resourceVersion\":\"");
    let revision_range = out.len()..out.len() + digits.len();
    out.put_slice(digits.as_bytes());
    out.put_slice(b"\"");
    for member in metadata.iter().filter(|member| member.name != b"resourceVersion") {
        out.put_slice(b",");
        out.put_slice(&json[member.whole.clone()]);
    }
    out.put_slice(b"}");
    let known: [&[u8]; 3] = [b"kind", b"apiVersion", b"metadata"];
    for member in top.iter().filter(|member| !known.contains(&member.name)) {
        out.put_slice(b",");
        out.put_slice(&json[member.whole.clone()]);
    }
    out.put_slice(b"}");
    (out.freeze(), revision_range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_has_one_kind_and_one_revision_whatever_was_stored() {
        let head = r#"{"kind":"Pod","apiVersion":"v1","metadata":{"resourceVersion":"7""#;
        for (stored, rest) in [
            (r#"{"metadata":{}}"#, "}}"),
            (r#"{"apiVersion":"v0","kind":"Old","metadata":{"resourceVersion":"1"}}"#, "}}"),
            (
                r#"{"a\"":{"kind":1},"metadata":{"name":"\\"}}"#,
                r#","name":"\\"},"a\"":{"kind":1}}"#,
            ),
        ] {
            let response = lay_out_stored(stored.as_bytes(), "Pod", "v1", Revision(7));
            assert_eq!(response, Some(format!("{head}{rest}").into()), "{stored}");
        }
    }
}
