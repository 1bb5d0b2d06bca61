//! `ls`: lists keys as a tree of slash-separated segments.
//!
//! Invariants: all reads use the same revision, and each returns at most one page of keys without
//! values; a segment with more keys than fit on a page is counted by the server and skipped, so
//! that the cost of a listing is proportional to its output.
//!
//! Must not know: what the keys mean.

use clap::Args;
use proto::etcdserverpb::{RangeRequest, RangeResponse};
use proto::key_range::prefix_end;
use services::etcdserverpb::kv_client::KvClient;

use super::global::Global;
use super::show::{Doc, MapBuilder, Output, Table, json};
use crate::ToolError;
use crate::wire::Wire;

/// The maximum number of keys per read.
const PAGE_KEYS: i64 = 500;

/// Options of `ls`.
#[derive(Debug, Args)]
pub(crate) struct Ls {
    /// The prefix of the keys to list.
    #[arg(default_value = "")]
    prefix: String,
    /// The number of levels of segments to show.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=16))]
    depth: u16,
    /// The maximum number of lines to print.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

/// One line of a listing: a key, or a path segment with keys under it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ListingEntry {
    name: Vec<u8>,
    /// The number of keys under the segment, or `None` if the entry is a key.
    key_count: Option<i64>,
    depth: u16,
}

/// A reader that pins all its reads to the revision of the first read.
struct RevisionReader {
    client: KvClient<Wire>,
    revision: i64,
    header: Option<proto::etcdserverpb::ResponseHeader>,
    remaining_lines: usize,
}

pub(crate) async fn run(global: &Global, ls: Ls) -> Result<(), ToolError> {
    let mut reader = RevisionReader {
        client: global.kv().await?,
        revision: 0,
        header: None,
        remaining_lines: ls.limit as usize,
    };
    let prefix = ls.prefix.as_bytes();
    let total = reader.count(prefix).await?;
    let mut entries = Vec::new();
    reader.list(prefix.to_vec(), 1, ls.depth, &mut entries).await?;
    let output = &global.output;
    output.show(
        || document(&reader, total, &entries),
        || {
            let mut lines = Vec::new();
            entries.iter().for_each(|entry| output.push_simple_line(&entry.name, &mut lines));
            lines
        },
        || table(output, &ls, reader.remaining_lines == 0, total, &entries),
    )
}

fn document(reader: &RevisionReader, total: i64, entries: &[ListingEntry]) -> Doc {
    let to_document = |entry: &ListingEntry| {
        MapBuilder::new()
            .with("name", Doc::bytes(&entry.name))
            .with_nonempty("keys", entry.key_count)
            .into()
    };
    json::with_header(reader.header.as_ref())
        .with("keys", total)
        .with("more", reader.remaining_lines == 0)
        .with("entries", Doc::list(entries, to_document))
        .into()
}

fn table(
    output: &Output,
    ls: &Ls,
    is_truncated: bool,
    total: i64,
    entries: &[ListingEntry],
) -> String {
    let mut table = Table::new(&["NAME", "KEYS"]);
    for entry in entries {
        let indent = "  ".repeat(usize::from(entry.depth - 1));
        let key_count = entry.key_count.map(|count| count.to_string()).unwrap_or_default();
        table.row(vec![format!("{indent}{}", output.cell(&entry.name)), key_count]);
    }
    let mut text = table.text(&format!("no key begins with {:?}", ls.prefix));
    if is_truncated {
        text.push_str(&format!("… truncated at {} lines (--limit)\n", ls.limit));
    }
    text.push_str(&format!("{total} keys\n"));
    text
}

impl RevisionReader {
    async fn read(&mut self, request: RangeRequest) -> Result<RangeResponse, ToolError> {
        let request = RangeRequest { revision: self.revision, ..request };
        let response = self.client.range(request).await?.into_inner();
        if self.revision == 0 {
            self.header = response.header;
            self.revision = response.header.map_or(0, |header| header.revision);
        }
        Ok(response)
    }

    async fn count(&mut self, prefix: &[u8]) -> Result<i64, ToolError> {
        let key = if prefix.is_empty() { vec![0] } else { prefix.to_vec() };
        let request = RangeRequest {
            key: key.into(),
            range_end: prefix_end(prefix).into(),
            count_only: true,
            ..RangeRequest::default()
        };
        Ok(self.read(request).await?.count)
    }

    /// Appends the entries under a prefix, recursing down to `depth_max`.
    async fn list(
        &mut self,
        prefix: Vec<u8>,
        depth: u16,
        depth_max: u16,
        entries: &mut Vec<ListingEntry>,
    ) -> Result<(), ToolError> {
        for (name, key_count) in self.list_level(&prefix).await? {
            if self.remaining_lines == 0 {
                return Ok(());
            }
            self.remaining_lines -= 1;
            entries.push(ListingEntry { name: name.clone(), key_count, depth });
            if key_count.is_some() && depth < depth_max {
                Box::pin(self.list(name, depth + 1, depth_max, entries)).await?;
            }
        }
        Ok(())
    }

    /// Returns the entries directly under a prefix: keys, and segments with their key counts.
    async fn list_level(
        &mut self,
        prefix: &[u8],
    ) -> Result<Vec<(Vec<u8>, Option<i64>)>, ToolError> {
        let end = prefix_end(prefix);
        let mut from = if prefix.is_empty() { vec![0] } else { prefix.to_vec() };
        let mut found: Vec<(Vec<u8>, Option<i64>)> = Vec::new();
        while found.len() <= self.remaining_lines {
            let page = self.page(&from, &end).await?;
            let Some(last) = page.kvs.last() else { break };
            from = [&last.key[..], &[0]].concat();
            for kv in &page.kvs {
                match segment(&kv.key, prefix.len()) {
                    None => found.push((kv.key.to_vec(), None)),
                    Some(segment) => match found.last_mut() {
                        Some((name, Some(count))) if name == segment => *count += 1,
                        _ => found.push((segment.to_vec(), Some(1))),
                    },
                }
            }
            if !page.more {
                break;
            }
            // The last segment may continue beyond this page. Let the server count its keys, and
            // skip them.
            if let Some((name, Some(count))) = found.last_mut() {
                let name = name.clone();
                *count = self.count(&name).await?;
                from = prefix_end(&name);
                if from == [0] {
                    break;
                }
            }
        }
        Ok(found)
    }

    async fn page(&mut self, from: &[u8], end: &[u8]) -> Result<RangeResponse, ToolError> {
        let request = RangeRequest {
            key: from.to_vec().into(),
            range_end: end.to_vec().into(),
            limit: PAGE_KEYS,
            keys_only: true,
            ..RangeRequest::default()
        };
        self.read(request).await
    }
}

/// Returns the key up to and including the slash that ends its next segment, or `None` if there is
/// no such slash.
fn segment(key: &[u8], prefix_len: usize) -> Option<&[u8]> {
    // A slash directly after the prefix starts the segment and does not end it: `/a` in `/a/b`.
    let skip = prefix_len + usize::from(key.get(prefix_len) == Some(&b'/'));
    let rest = key.get(skip..)?;
    let slash = rest.iter().position(|byte| *byte == b'/')?;
    Some(&key[..=skip + slash])
}

#[cfg(test)]
mod tests {
    use super::segment;

    #[test]
    fn key_segment_extends_through_the_next_slash_after_the_prefix() {
        let cases: [(&str, usize, Option<&str>); 6] = [
            ("a/b/c", 0, Some("a/")),
            ("/registry/pods/x", 0, Some("/registry/")),
            ("/registry/pods/x", "/registry/".len(), Some("/registry/pods/")),
            ("/registry/pods/x", "/registry".len(), Some("/registry/pods/")),
            ("plain", 0, None),
            ("/registry/pods/x", "/registry/pods/".len(), None),
        ];
        for (key, prefix, expected) in cases {
            assert_eq!(
                segment(key.as_bytes(), prefix),
                expected.map(str::as_bytes),
                "{key} {prefix}"
            );
        }
    }
}
