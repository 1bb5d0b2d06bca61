//! Serializes a list as JSON in chunks, from the cached bytes of its objects.
//!
//! Invariant: a list that is being sent holds only a pointer to each object and never a copy,
//! however slowly the client reads. Must not know: HTTP.

use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};

use super::{ListPage, Object};

/// The maximum size of a chunk, small enough to stay in the CPU cache until the chunk is encrypted.
/// A larger object gets a chunk of its own.
const CHUNK_BYTES: usize = 64 * 1024;
const TAIL: &str = "]}\n";

/// An iterator over the chunks of a JSON list.
#[derive(Debug, Clone)]
pub struct ListJson {
    /// The JSON before the first item. Empty once it has been written.
    head: String,
    /// The JSON that precedes the body of each item.
    item_head: String,
    items: std::vec::IntoIter<Arc<Object>>,
    bytes_left: usize,
}

impl ListJson {
    /// Creates the serializer for a list. `kind` is the list's kind, such as `PodList`.
    ///
    /// Compat: only the items of custom resources include their kind, `item_kind`, and only lists
    /// of custom resources include an empty `continue` field.
    #[must_use]
    pub fn new(list: &ListPage, kind: &str, api_version: &str, item_kind: Option<&str>) -> Self {
        let mut metadata = format!("\"resourceVersion\":\"{}\"", list.revision);
        match &list.continue_token {
            Some(token) => metadata += &format!(",\"continue\":\"{token}\""),
            None if item_kind.is_some() => metadata.insert_str(0, "\"continue\":\"\","),
            None => {}
        }
        if let Some(remaining) = list.remaining {
            metadata += &format!(",\"remainingItemCount\":{remaining}");
        }
        let opening = |kind: &str| format!("{{\"kind\":{kind:?},\"apiVersion\":{api_version:?},");
        let head = format!("{}\"metadata\":{{{metadata}}},\"items\":[", opening(kind));
        let item_head = item_kind.map_or_else(|| "{".to_owned(), opening);
        let items: usize = list.items.iter().map(|item| item_head.len() + item.body().len()).sum();
        let commas = list.items.len().saturating_sub(1);
        let bytes_left = head.len() + items + commas + TAIL.len();
        Self { head, item_head, items: list.items.clone().into_iter(), bytes_left }
    }

    /// Returns the total size of the remaining chunks.
    #[must_use]
    pub fn bytes_left(&self) -> usize {
        self.bytes_left
    }

    /// Serializes the rest of the list as a single chunk.
    #[must_use]
    pub fn into_bytes(mut self) -> Bytes {
        self.next_chunk(usize::MAX).unwrap_or_default()
    }

    fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        if self.bytes_left == 0 {
            return None;
        }
        let mut out = BytesMut::with_capacity(self.bytes_left.min(bytes_max));
        out.put_slice(std::mem::take(&mut self.head).as_bytes());
        while let Some(item) = self.items.next() {
            out.put_slice(self.item_head.as_bytes());
            item.body().put(&mut out);
            let Some(next) = self.items.as_slice().first() else { break };
            out.put_u8(b',');
            if out.len() + self.item_head.len() + next.body().len() + TAIL.len() > bytes_max {
                break;
            }
        }
        if self.items.as_slice().is_empty() {
            out.put_slice(TAIL.as_bytes());
        }
        self.bytes_left -= out.len();
        Some(out.freeze())
    }
}

impl Iterator for ListJson {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        self.next_chunk(CHUNK_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::testing::object;
    use crate::storage::Revision;

    #[test]
    fn chunks_concatenate_to_valid_json_of_the_announced_length() {
        for (count, item_kind) in [(0, None), (1, None), (3000, None), (3000, Some("Thing"))] {
            let items = (0..count).map(|number| object(&format!("a/x{number}"), 7)).collect();
            let revision = Revision::NONE;
            let list = ListPage { items, revision, continue_token: None, remaining: None };
            let json = ListJson::new(&list, "ThingList", "v1", item_kind);
            let chunks: Vec<Bytes> = json.clone().collect();
            assert!(chunks.iter().all(|chunk| chunk.len() <= CHUNK_BYTES));
            let text = chunks.concat();
            assert_eq!(text.len(), json.bytes_left());
            assert_eq!(text, json.into_bytes());
            let parsed: serde_json::Value = serde_json::from_slice(&text).expect("JSON");
            assert_eq!(parsed["items"].as_array().map(Vec::len), Some(count));
            assert_eq!(parsed["items"][0]["kind"].as_str(), item_kind);
        }
    }
}
