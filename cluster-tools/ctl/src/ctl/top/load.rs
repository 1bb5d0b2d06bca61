//! `top --by`: shows the clients, keys and requests that cause the load, or the largest prefixes.

use std::time::Duration;

use clap::ValueEnum;
use proto::admin::{LoadRequest, LoadRow, PrefixSize, SizesRequest, SlowRequest};
use services::admin::admin_client::AdminClient;

use super::super::admin::unpack;
use super::super::show::text::printable;
use super::super::show::units::bytes;
use super::super::show::{Doc, MapBuilder, Table};
use crate::ToolError;
use crate::wire::Wire;

const NO_API_SERVER: &str = "no API server runs in a member's process; `kubectl get --raw /debug/load` \
    shows the load of a separate API server";

/// The subject of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum LoadView {
    User,
    Certificate,
    Address,
    Prefix,
    Key,
    Size,
    Slowest,
    KubernetesUser,
    Resource,
    Namespace,
}

/// A table as text and as a document.
pub(super) struct LoadPage {
    pub(super) text: String,
    pub(super) document: Doc,
}

pub(super) async fn fetch(
    client: &mut AdminClient<Wire>,
    view: LoadView,
    prefix: &[u8],
) -> Result<LoadPage, ToolError> {
    if view == LoadView::Size {
        let sizes = unpack(client.sizes(SizesRequest { prefix: prefix.to_vec().into() }).await)?;
        let headers = ["KEYS", "SIZE", "OLD VERSIONS", "HISTORY", "PREFIX"];
        return Ok(page(&headers, sizes.prefixes.iter().map(size_row), &[]));
    }
    let load = unpack(client.load(LoadRequest {}).await)?;
    if view == LoadView::Slowest {
        let headers = ["DURATION", "AGE", "CLIENT", "REQUEST"];
        return Ok(page(&headers, load.slowest.iter().map(slow_row), &load.missing_members));
    }
    let table = load.tables.iter().find(|table| LoadView::from_str(&table.by, false) == Ok(view));
    let table = table.ok_or_else(|| ToolError::Usage(NO_API_SERVER.to_owned()))?;
    let headers = ["CALLS/S", "IN/S", "OUT/S", "TIME/S", "WATCHES", "LAG", "NAME"];
    Ok(page(&headers, table.rows.iter().map(load_row), &load.missing_members))
}

type PageRow = (Vec<String>, MapBuilder);

fn page(
    headers: &[&'static str],
    rows: impl Iterator<Item = PageRow>,
    missing: &[String],
) -> LoadPage {
    let (mut table, mut documents) = (Table::new(headers), Vec::new());
    for (cells, document) in rows {
        table.row(cells);
        documents.push(document.into());
    }
    let notes = missing
        .iter()
        .map(|name| format!("{} is not included: no report\n", printable(name.as_bytes())));
    LoadPage {
        text: notes.chain([table.text("nothing to show")]).collect(),
        document: MapBuilder::new()
            .with("rows", Doc::List(documents))
            .with("missing_members", missing)
            .into(),
    }
}

fn duration(microseconds: u64) -> String {
    if microseconds == 0 {
        "-".to_owned()
    } else {
        format!("{:.1?}", Duration::from_micros(microseconds))
    }
}

fn load_row(row: &LoadRow) -> PageRow {
    let cells = vec![
        format!("{:.1}", row.calls_per_minute as f64 / 60.0),
        bytes(row.received_bytes_per_minute / 60),
        bytes(row.sent_bytes_per_minute / 60),
        duration(row.time_us_per_minute / 60),
        row.watch_streams.to_string(),
        duration(row.watch_lag_ms * 1000),
        printable(&row.name),
    ];
    let document = MapBuilder::new()
        .with("name", printable(&row.name))
        .with("calls_per_minute", row.calls_per_minute)
        .with("received_bytes_per_minute", row.received_bytes_per_minute)
        .with("sent_bytes_per_minute", row.sent_bytes_per_minute)
        .with("time_us_per_minute", row.time_us_per_minute)
        .with("watch_streams", row.watch_streams)
        .with("watch_lag_ms", row.watch_lag_ms);
    (cells, document)
}

fn size_row(size: &PrefixSize) -> PageRow {
    let PrefixSize { keys, live_bytes, history_versions, history_bytes, .. } = *size;
    let name = if size.prefix.is_empty() { "(none)".to_owned() } else { printable(&size.prefix) };
    let document = MapBuilder::new()
        .with("prefix", &name)
        .with("keys", keys)
        .with("live_bytes", live_bytes)
        .with("history_versions", history_versions)
        .with("history_bytes", history_bytes);
    (
        vec![
            keys.to_string(),
            bytes(live_bytes),
            history_versions.to_string(),
            bytes(history_bytes),
            name,
        ],
        document,
    )
}

fn slow_row(slow: &SlowRequest) -> PageRow {
    let [client, request] = [&slow.client, &slow.request].map(|text| printable(text.as_bytes()));
    let document = MapBuilder::new()
        .with("duration_us", slow.duration_us)
        .with("age_ms", slow.age_ms)
        .with("client", &slow.client)
        .with("request", &slow.request);
    (
        vec![duration(slow.duration_us), format!("{}s", slow.age_ms / 1000), client, request],
        document,
    )
}
