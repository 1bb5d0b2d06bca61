//! The `get`, `put`, `del` and `compaction` commands.
//!
//! Compat: ranges, sort orders and conflicts between flags follow etcdctl.
//!
//! Must not know: how a response is formatted, beyond calling [`super::show`].

use std::io::Read as _;

use clap::{Args, ValueEnum};
use proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse,
};
use proto::mvccpb::KeyValue;

use super::global::Global;
use super::range::{Range, parse_lease_id};
use super::show::{self, Format, Output, Table, json, text};
use crate::ToolError;

/// Options of `get`.
#[derive(Debug, Args)]
pub(crate) struct Get {
    #[command(flatten)]
    range: Range,
    /// The maximum number of keys to return; 0 means no limit.
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    limit: i64,
    /// The revision to read at; 0 means the latest.
    #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
    rev: i64,
    /// `l`inearizable or `s`erializable.
    #[arg(long, value_enum, default_value = "l")]
    consistency: Consistency,
    /// The sort order for `--sort-by`.
    #[arg(long, value_enum, ignore_case = true)]
    order: Option<Order>,
    /// The field to sort the results by.
    #[arg(long, value_enum, ignore_case = true)]
    sort_by: Option<SortTarget>,
    /// Print only the keys, without their values.
    #[arg(long, conflicts_with = "count_only")]
    keys_only: bool,
    /// Print only the number of keys.
    #[arg(long)]
    count_only: bool,
    /// Print only the values, unformatted and without their keys.
    #[arg(long)]
    print_value_only: bool,
    /// Only keys created at or after this revision.
    #[arg(long, default_value_t = 0)]
    min_create_rev: i64,
    /// Only keys created at or before this revision.
    #[arg(long, default_value_t = 0)]
    max_create_rev: i64,
    /// Only keys modified at or after this revision.
    #[arg(long, default_value_t = 0)]
    min_mod_rev: i64,
    /// Only keys modified at or before this revision.
    #[arg(long, default_value_t = 0)]
    max_mod_rev: i64,
    /// Read in chunks with the RangeStream RPC.
    #[arg(long)]
    stream: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Consistency {
    /// Linearizable: returns the latest data that a quorum has committed.
    L,
    /// Serializable: returns the member's local data, which may be stale.
    S,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Order {
    Ascend,
    Descend,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum SortTarget {
    Key,
    Version,
    Create,
    Modify,
    Value,
}

/// Options of `put`.
#[derive(Debug, Args)]
pub(crate) struct Put {
    /// The key.
    key: String,
    /// The value; read from standard input if omitted. Put `--` before a value that starts with
    /// `-`.
    value: Option<String>,
    /// The ID of the lease to attach, in hexadecimal.
    #[arg(long, value_parser = parse_lease_id, default_value = "0")]
    lease: i64,
    /// Print the previous key-value pair.
    #[arg(long)]
    prev_kv: bool,
    /// Keep the current value.
    #[arg(long, conflicts_with = "value")]
    ignore_value: bool,
    /// Keep the current lease.
    #[arg(long)]
    ignore_lease: bool,
}

/// Options of `del`.
#[derive(Debug, Args)]
pub(crate) struct Del {
    #[command(flatten)]
    range: Range,
    /// Print the deleted key-value pairs.
    #[arg(long)]
    prev_kv: bool,
    /// Accepted for compatibility. In etcdctl it skips a two-second delay before a range is
    /// deleted; Engram has no such delay.
    #[arg(long = "range", hide = true)]
    at_once: bool,
}

/// Options of `compaction`.
#[derive(Debug, Args)]
pub(crate) struct Compaction {
    /// History before this revision is discarded.
    revision: i64,
    /// Wait until the compacted history is also removed from disk.
    #[arg(long)]
    physical: bool,
}

pub(crate) async fn get(global: &Global, get: Get) -> Result<(), ToolError> {
    let request = get.request()?;
    let mut client = global.kv().await?;
    let response = if get.stream {
        merge_chunks(client.range_stream(request).await?.into_inner()).await?
    } else {
        client.range(request).await?.into_inner()
    };
    let output = &global.output;
    if get.print_value_only {
        let mut lines = Vec::new();
        response.kvs.iter().for_each(|kv| output.push_simple_line(&kv.value, &mut lines));
        return show::write(&lines);
    }
    if get.count_only && matches!(output.format, Format::Table | Format::Simple) {
        return show::line(response.count.to_string());
    }
    output.show(
        &response,
        || range_lines(output, &response),
        || range_table(output, &response, !get.range.is_one_key(), get.keys_only),
    )
}

async fn merge_chunks(
    mut stream: tonic::Streaming<proto::etcdserverpb::RangeStreamResponse>,
) -> Result<RangeResponse, ToolError> {
    let mut merged_response = RangeResponse::default();
    while let Some(part) = stream.message().await? {
        let Some(part) = part.range_response else { continue };
        merged_response.kvs.extend(part.kvs);
        // Only the last chunk carries the header, `more` and `count`.
        merged_response.header = part.header.or(merged_response.header);
        merged_response.more |= part.more;
        merged_response.count = merged_response.count.max(part.count);
    }
    Ok(merged_response)
}

/// Appends a key and its value as two lines, as the `simple` output format prints them.
pub(crate) fn pair_lines(output: &Output, kv: &KeyValue, into: &mut Vec<u8>) {
    output.push_simple_line(&kv.key, into);
    output.push_simple_line(&kv.value, into);
}

pub(crate) fn range_lines(output: &Output, response: &RangeResponse) -> Vec<u8> {
    let mut lines = Vec::new();
    response.kvs.iter().for_each(|kv| pair_lines(output, kv, &mut lines));
    lines
}

/// The length at which a value is truncated in the table of a range. The value of a single
/// requested key is never truncated.
const VALUE_CHARACTERS_MAX: usize = 100;

pub(crate) fn range_table(
    output: &Output,
    response: &RangeResponse,
    truncate: bool,
    keys_only: bool,
) -> String {
    let mut table = if keys_only {
        Table::new(&["KEY", "CREATED", "MODIFIED", "VERSION"])
    } else {
        Table::new(&["KEY", "VALUE", "CREATED", "MODIFIED", "VERSION", "LEASE"])
    };
    for kv in &response.kvs {
        let mut cells = vec![output.cell(&kv.key)];
        if !keys_only {
            let value = output.cell(&kv.value);
            let max = if truncate { VALUE_CHARACTERS_MAX } else { usize::MAX };
            cells.push(text::truncate(value, max, kv.value.len()));
        }
        cells.extend([kv.create_revision, kv.mod_revision, kv.version].map(|n| n.to_string()));
        if !keys_only {
            let lease = if kv.lease == 0 { "-".into() } else { format!("{:016x}", kv.lease) };
            cells.push(lease);
        }
        table.row(cells);
    }
    let mut text = table.text("no such key");
    if response.more {
        let displayed = response.kvs.len();
        text.push_str(&format!("… {displayed} of {} keys; there are more\n", response.count));
    }
    text
}

impl Get {
    /// Builds the range request. Also used for a `get` line of a transaction.
    pub(crate) fn request(&self) -> Result<RangeRequest, ToolError> {
        let (key, range_end) = self.range.key_range()?;
        for (kind, min, max) in [
            ("create", self.min_create_rev, self.max_create_rev),
            ("mod", self.min_mod_rev, self.max_mod_rev),
        ] {
            if max > 0 && min > max {
                let text = format!("--min-{kind}-rev {min} is above --max-{kind}-rev {max}");
                return Err(ToolError::Usage(text));
            }
        }
        // Compat: without --order the server sorts in ascending order, as it does for etcdctl.
        let sort_order = match self.order {
            Some(Order::Descend) => 2,
            Some(Order::Ascend) => 1,
            None => 0,
        };
        Ok(RangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            limit: self.limit,
            revision: self.rev.max(0),
            sort_order,
            sort_target: self.sort_by.map_or(0, |target| target as i32),
            serializable: self.consistency == Consistency::S,
            keys_only: self.keys_only,
            count_only: self.count_only,
            min_create_revision: self.min_create_rev.max(0),
            max_create_revision: self.max_create_rev.max(0),
            min_mod_revision: self.min_mod_rev.max(0),
            max_mod_revision: self.max_mod_rev.max(0),
        })
    }
}

impl Put {
    /// Builds the put request. `from_input` allows reading a missing value from standard input,
    /// which is not possible for a `put` line of a transaction.
    pub(crate) fn request(self, from_input: bool) -> Result<PutRequest, ToolError> {
        let value = match self.value {
            Some(value) => value.into_bytes(),
            None if self.ignore_value => Vec::new(),
            None if !from_input => {
                return Err(ToolError::Usage("put needs a key and a value".to_owned()));
            }
            None => {
                let mut value = Vec::new();
                std::io::stdin().lock().read_to_end(&mut value)?;
                if value.is_empty() {
                    let text = "put needs a value: as an argument ('' for an empty one) or on \
                                standard input";
                    return Err(ToolError::Usage(text.to_owned()));
                }
                value
            }
        };
        Ok(PutRequest {
            key: self.key.into(),
            value: value.into(),
            lease: self.lease,
            prev_kv: self.prev_kv,
            ignore_value: self.ignore_value,
            ignore_lease: self.ignore_lease,
        })
    }
}

impl Del {
    /// Builds the delete request. Also used for a `del` line of a transaction.
    pub(crate) fn request(&self) -> Result<DeleteRangeRequest, ToolError> {
        let (key, range_end) = self.range.key_range()?;
        Ok(DeleteRangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            prev_kv: self.prev_kv,
        })
    }
}

pub(crate) async fn put(global: &Global, put: Put) -> Result<(), ToolError> {
    let request = put.request(true)?;
    let response = global.kv().await?.put(request).await?.into_inner();
    let output = &global.output;
    output.show(
        &response,
        || put_lines(output, &response),
        || {
            let revision = response.header.map_or(0, |header| header.revision);
            let mut text = format!("OK, revision {revision}\n");
            if let Some(previous) = &response.prev_kv {
                text.push_str("before:\n");
                let before = RangeResponse { kvs: vec![previous.clone()], ..Default::default() };
                text.push_str(&range_table(output, &before, false, false));
            }
            text
        },
    )
}

pub(crate) fn put_lines(output: &Output, response: &PutResponse) -> Vec<u8> {
    let mut lines = b"OK\n".to_vec();
    response.prev_kv.iter().for_each(|kv| pair_lines(output, kv, &mut lines));
    lines
}

pub(crate) async fn del(global: &Global, del: Del) -> Result<(), ToolError> {
    let response = global.kv().await?.delete_range(del.request()?).await?.into_inner();
    let output = &global.output;
    output.show(
        &response,
        || delete_lines(output, &response),
        || {
            let mut text = match response.deleted {
                0 => "nothing deleted: no such key\n".to_owned(),
                1 => "1 key deleted\n".to_owned(),
                many => format!("{many} keys deleted\n"),
            };
            if !response.prev_kvs.is_empty() {
                let before = RangeResponse { kvs: response.prev_kvs.clone(), ..Default::default() };
                text.push_str(&range_table(output, &before, true, false));
            }
            text
        },
    )
}

pub(crate) fn delete_lines(output: &Output, response: &DeleteRangeResponse) -> Vec<u8> {
    let mut lines = format!("{}\n", response.deleted).into_bytes();
    response.prev_kvs.iter().for_each(|kv| pair_lines(output, kv, &mut lines));
    lines
}

pub(crate) async fn compaction(global: &Global, options: Compaction) -> Result<(), ToolError> {
    let request = CompactionRequest { revision: options.revision, physical: options.physical };
    let response = global.kv().await?.compact(request).await?.into_inner();
    if matches!(global.output.format, Format::Fields | Format::Protobuf) {
        return global.output.show_machine_readable(&response);
    }
    global.output.show_line(
        // etcdctl prints a plain line in every format. Engram prints a document if the user
        // requested one.
        || json::with_header(response.header.as_ref()).with("compacted", options.revision).into(),
        || format!("compacted revision {}", options.revision),
    )
}
