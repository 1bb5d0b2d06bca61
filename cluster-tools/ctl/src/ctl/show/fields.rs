//! `-o fields`: one line `"Name" : value` per field, as etcdctl prints it.
//!
//! Invariant: text is quoted like Go's `%q`, so that each field is one line and data cannot send
//! control sequences to the terminal.

use std::fmt::{Display, Write as _};

use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::{
    DeleteRangeResponse, Member, PutResponse, RangeResponse, ResponseHeader, StatusResponse,
    TxnResponse, WatchResponse,
};
use proto::mvccpb::KeyValue;
use proto::mvccpb::event::EventType;

use super::Doc;

/// A builder for the output of `-o fields`.
#[derive(Debug, Default)]
pub(crate) struct Fields {
    hex: bool,
    text: String,
}

impl Fields {
    /// Creates an empty builder. With `hex`, IDs are written in hexadecimal.
    pub(crate) fn new(hex: bool) -> Self {
        Self { hex, text: String::new() }
    }

    /// Returns the finished output.
    pub(crate) fn text(self) -> String {
        self.text
    }

    /// Appends a field with an unquoted value.
    pub(crate) fn value(&mut self, name: &str, value: impl Display) {
        // Writing to a String cannot fail.
        let _ = writeln!(self.text, "\"{name}\" : {value}");
    }

    /// Appends a field whose text or bytes are quoted.
    pub(crate) fn quoted(&mut self, name: &str, bytes: impl AsRef<[u8]>) {
        self.value(name, quoted(bytes.as_ref()));
    }

    /// Appends a field with several quoted values on one line.
    pub(crate) fn all_quoted(&mut self, name: &str, all: &[String]) {
        let all: String = all.iter().map(|one| format!(" {}", quoted(one.as_bytes()))).collect();
        let _ = writeln!(self.text, "\"{name}\" :{all}");
    }

    /// Appends a field with a member ID or cluster ID.
    pub(crate) fn id(&mut self, name: &str, id: u64) {
        match self.hex {
            true => self.value(name, format_args!("{id:x}")),
            false => self.value(name, id),
        }
    }

    /// Appends a field with a lease ID.
    pub(crate) fn lease(&mut self, name: &str, id: i64) {
        match self.hex {
            true => self.value(name, format_args!("{id:016x}")),
            false => self.value(name, id),
        }
    }

    /// Appends the empty line that ends each item of a list.
    pub(crate) fn end(&mut self) {
        self.text.push('\n');
    }

    /// Appends the fields of a response header.
    ///
    /// Compat: the revision is omitted if the header has none, as in responses about members.
    pub(crate) fn header(&mut self, header: Option<&ResponseHeader>) {
        let header = header.copied().unwrap_or_default();
        self.id("ClusterID", header.cluster_id);
        self.id("MemberID", header.member_id);
        if header.revision > 0 {
            self.value("Revision", header.revision);
        }
        self.value("RaftTerm", header.raft_term);
    }

    pub(crate) fn key_value(&mut self, prefix: &str, kv: &KeyValue) {
        self.quoted(&format!("{prefix}Key"), &kv.key);
        self.value(&format!("{prefix}CreateRevision"), kv.create_revision);
        self.value(&format!("{prefix}ModRevision"), kv.mod_revision);
        self.value(&format!("{prefix}Version"), kv.version);
        self.quoted(&format!("{prefix}Value"), &kv.value);
        self.lease(&format!("{prefix}Lease"), kv.lease);
    }

    pub(crate) fn range(&mut self, response: &RangeResponse) {
        self.header(response.header.as_ref());
        response.kvs.iter().for_each(|kv| self.key_value("", kv));
        self.value("More", response.more);
        self.value("Count", response.count);
    }

    pub(crate) fn put(&mut self, response: &PutResponse) {
        self.header(response.header.as_ref());
        response.prev_kv.iter().for_each(|kv| self.key_value("Prev", kv));
    }

    pub(crate) fn delete(&mut self, response: &DeleteRangeResponse) {
        self.header(response.header.as_ref());
        self.value("Deleted", response.deleted);
        response.prev_kvs.iter().for_each(|kv| self.key_value("Prev", kv));
    }

    pub(crate) fn txn(&mut self, result: &TxnResponse) {
        self.header(result.header.as_ref());
        self.value("Succeeded", result.succeeded);
        for operation in &result.responses {
            match &operation.response {
                Some(Response::ResponseRange(result)) => self.range(result),
                Some(Response::ResponsePut(result)) => self.put(result),
                Some(Response::ResponseDeleteRange(result)) => self.delete(result),
                Some(Response::ResponseTxn(result)) => self.txn(result),
                None => {}
            }
        }
    }

    pub(crate) fn watch(&mut self, response: &WatchResponse) {
        self.header(response.header.as_ref());
        for event in &response.events {
            let kind = EventType::try_from(event.r#type).map_or("?", |kind| kind.as_str_name());
            self.value("Type", kind);
            event.prev_kv.iter().for_each(|kv| self.key_value("Prev", kv));
            self.key_value("", event.kv.as_ref().unwrap_or(&KeyValue::default()));
        }
    }

    pub(crate) fn member(&mut self, member: &Member) {
        self.id("ID", member.id);
        self.quoted("Name", &member.name);
        member.peer_urls.iter().for_each(|url| self.quoted("PeerURL", url));
        member.client_urls.iter().for_each(|url| self.quoted("ClientURL", url));
        self.value("IsLearner", member.is_learner);
        self.end();
    }

    pub(crate) fn status(&mut self, endpoint: &str, response: &StatusResponse) {
        self.header(response.header.as_ref());
        self.quoted("Version", &response.version);
        self.quoted("StorageVersion", &response.storage_version);
        self.value("DBSize", response.db_size);
        self.value("DBSizeInUse", response.db_size_in_use);
        self.value("DBSizeQuota", response.db_size_quota);
        self.value("Leader", response.leader);
        self.value("IsLearner", response.is_learner);
        self.value("RaftIndex", response.raft_index);
        self.value("RaftAppliedIndex", response.raft_applied_index);
        self.value("Errors", format_args!("[{}]", response.errors.join(" ")));
        self.quoted("Endpoint", endpoint);
        let downgrade = response.downgrade_info.clone().unwrap_or_default();
        self.quoted("DowngradeTargetVersion", &downgrade.target_version);
        self.value("DowngradeEnabled", downgrade.enabled);
        self.end();
    }

    /// Appends every field of an Engram-specific document, for which etcdctl has no `fields`
    /// layout.
    pub(crate) fn document(&mut self, name: &str, document: &Doc) {
        match document {
            Doc::Map(fields) => {
                for (name, value) in fields {
                    self.document(name, value);
                }
            }
            Doc::List(items) => {
                for item in items {
                    self.document(name, item);
                    if matches!(item, Doc::Map(_)) {
                        self.end();
                    }
                }
            }
            Doc::Null => self.value(name, ""),
            Doc::Bool(value) => self.value(name, value),
            Doc::Int(value) => self.value(name, value),
            Doc::Uint(value) => self.value(name, value),
            Doc::Float(value) => self.value(name, value),
            Doc::Text(value) => self.quoted(name, value),
        }
    }
}

/// Quotes bytes as Go's `%q` quotes a string.
fn quoted(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() + 2);
    text.push('"');
    for chunk in bytes.utf8_chunks() {
        chunk.valid().chars().for_each(|character| push(&mut text, character));
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text.push('"');
    text
}

fn push(text: &mut String, character: char) {
    let code = u32::from(character);
    let _ = match character {
        '"' | '\\' => write!(text, "\\{character}"),
        '\u{7}' => write!(text, "\\a"),
        '\u{8}' => write!(text, "\\b"),
        '\u{c}' => write!(text, "\\f"),
        '\n' => write!(text, "\\n"),
        '\r' => write!(text, "\\r"),
        '\t' => write!(text, "\\t"),
        '\u{b}' => write!(text, "\\v"),
        ' '..='~' => write!(text, "{character}"),
        '\0'..='\u{7f}' => write!(text, "\\x{code:02x}"),
        _ if go_text::quote::is_printable(character) => write!(text, "{character}"),
        '\u{80}'..='\u{ffff}' => write!(text, "\\u{code:04x}"),
        _ => write!(text, "\\U{code:08x}"),
    };
}

#[cfg(test)]
mod tests {
    use super::{Doc, Fields, quoted};
    use crate::ctl::show::MapBuilder;

    #[test]
    fn text_is_quoted_like_go_percent_q() {
        let cases: [(&[u8], &str); 8] = [
            (b"plain 'text'", r#""plain 'text'""#),
            (b"\"\\", r#""\"\\""#),
            (b"\x00\x07\x08\x0b\x0c\n\r\t\x1b\x7f", r#""\x00\a\b\v\f\n\r\t\x1b\x7f""#),
            (b"\xff\xc3\x28", r#""\xff\xc3(""#),
            ("grün 東".as_bytes(), r#""grün 東""#),
            ("\u{a0}\u{200b}\u{202e}".as_bytes(), r#""\u00a0\u200b\u202e""#),
            ("e\u{301}".as_bytes(), "\"e\u{301}\""),
            ("\u{e0001}".as_bytes(), r#""\U000e0001""#),
        ];
        for (bytes, text) in cases {
            assert_eq!(quoted(bytes), text);
        }
    }

    #[test]
    fn fields_output_has_one_line_per_document_field() {
        let inner = MapBuilder::new().with("role", "leader").with("lag", 3i64);
        let whole =
            MapBuilder::new().with("members", Doc::List(vec![inner.into()])).with("ok", true);
        let mut fields = Fields::new(false);
        fields.document("", &whole.into());
        assert_eq!(fields.text(), "\"role\" : \"leader\"\n\"lag\" : 3\n\n\"ok\" : true\n");
    }
}
