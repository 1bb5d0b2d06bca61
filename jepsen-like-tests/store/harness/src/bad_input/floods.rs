//! Tests clients that do not read their responses, and floods of frames that are cheap to send.
//!
//! Invariants: other clients are still served, and the member's memory growth is bounded. Closing
//! the connection is as acceptable as serving it.
//!
//! Must not know: how the server detects a flood.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use prost::Message as _;
use proto::etcdserverpb as pb;
use services::etcdserverpb::kv_client::KvClient;

use super::http2::{INITIAL_WINDOW, RawConnection, flag, frame, headers, kind, message};
use super::{BadInputOutcome, BadInputPlan, guard};
use crate::process::{Member, dial};

/// The maximum memory growth that any flood may cause in the server.
const FLOOD_BYTES_MAX: u64 = 64 << 20;
/// The maximum memory growth that clients that do not read may cause. It is less than a tenth of
/// the unread data.
const UNREAD_BYTES_MAX: u64 = 256 << 20;
/// The time within which another client's read must complete during a flood.
const READ_WITHIN: Duration = Duration::from_secs(3);
/// The maximum duration of a flood, even if the server reads it slowly.
const FLOOD_WITHIN: Duration = Duration::from_secs(2);

const RANGE: &str = "/etcdserverpb.KV/Range";
const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// A flood of frames: its name, the bytes sent once at the start, and a function that builds each
/// repeated part from its number.
struct Flood {
    name: &'static str,
    times: u32,
    begin: Vec<u8>,
    more: Box<dyn Fn(u32) -> Vec<u8> + Send + Sync>,
}

/// Runs all flood cases against one member.
pub(super) async fn run(
    member: &mut Member,
    plan: &BadInputPlan,
    outcome: &mut BadInputOutcome,
) -> Result<()> {
    let url = member.client_url().to_owned();
    for flood in floods(&url, plan.scale) {
        let result = check_flood(member, &url, &flood).await;
        outcome.check(22, flood.name, result);
    }
    let result = zero_windows(member, &url).await;
    outcome.check(22, "a hundred responses blocked by flow control", result);
    let result = unread_watches(member, &url).await;
    outcome.check(21, "twenty watches whose client never reads", result);
    Ok(())
}

fn floods(url: &str, scale: u32) -> Vec<Flood> {
    let flood = |name, times: u32, begin, more| Flood { name, times: times * scale, begin, more };
    let call = headers(url, RANGE, &[]);
    let (open, unfinished) =
        (frame(kind::HEADERS, flag::END_HEADERS, 1, &call), frame(kind::HEADERS, 0, 1, &call));
    let block = super::http2::literal("x", &"y".repeat(16_000));
    let huge = headers(url, RANGE, &[("x-large", &"y".repeat(900_000))]);
    let pieces: Vec<Vec<u8>> = huge.chunks(16_000).map(<[u8]>::to_vec).collect();
    let last = u32::try_from(pieces.len()).unwrap_or(u32::MAX) - 1;
    vec![
        flood("streams that are reset at once", 20_000, Vec::new(), {
            Box::new(move |number| {
                let stream = 2 * number + 1;
                let reset = frame(kind::RST_STREAM, 0, stream, &8_u32.to_be_bytes());
                [frame(kind::HEADERS, flag::END_HEADERS, stream, &call), reset].concat()
            })
        }),
        flood("streams that the server resets", 100_000, Vec::new(), {
            // These requests have no path, so the server responds before they have ended.
            Box::new(|number| frame(kind::HEADERS, flag::END_HEADERS, 2 * number + 1, b"\x83\x86"))
        }),
        flood("streams with the headers of a response", 100_000, Vec::new(), {
            Box::new(|number| frame(kind::HEADERS, flag::END_HEADERS, 2 * number + 1, b"\x88"))
        }),
        flood("endless headers", 4_000, unfinished, {
            Box::new(move |_| frame(kind::CONTINUATION, 0, 1, &block))
        }),
        flood("empty DATA frames", 200_000, open, Box::new(|_| frame(kind::DATA, 0, 1, &[]))),
        flood("pings", 200_000, Vec::new(), Box::new(|_| frame(kind::PING, 0, 0, &[7; 8]))),
        flood("settings", 100_000, Vec::new(), Box::new(|_| frame(kind::SETTINGS, 0, 0, &[]))),
        Flood {
            name: "headers of a megabyte",
            times: last + 1,
            begin: Vec::new(),
            more: Box::new(move |number| {
                let kind = if number == 0 { kind::HEADERS } else { kind::CONTINUATION };
                let flags = if number == last { flag::END_HEADERS } else { 0 };
                pieces
                    .get(number as usize)
                    .map_or_else(Vec::new, |piece| frame(kind, flags, 1, piece))
            }),
        },
    ]
}

/// Sends a flood and checks the member during and after it.
async fn check_flood(member: &Member, url: &str, flood: &Flood) -> Result<()> {
    let before = guard::before(member).await?;
    let mut raw = RawConnection::open(url, &[]).await?;
    let deadline = Instant::now() + FLOOD_WITHIN;
    let sending = async {
        let mut bytes = flood.begin.clone();
        for number in 0..flood.times {
            bytes.extend((flood.more)(number));
            if bytes.len() > 32 * 1024 {
                // Stop if the server closes the connection, which is a valid reaction to a flood.
                if raw.send(&bytes).await.is_err() || Instant::now() > deadline {
                    return;
                }
                bytes.clear();
            }
        }
        drop(raw.send(&bytes).await);
    };
    let reading = async {
        let mut slowest = Duration::ZERO;
        for _ in 0..5 {
            slowest = slowest.max(guard::read(member).await?);
        }
        anyhow::Ok(slowest)
    };
    let ((), slowest) = tokio::join!(sending, reading);
    let slowest = slowest?;
    ensure!(slowest <= READ_WITHIN, "a read of another client took {slowest:?}");
    guard::after(member, before, FLOOD_BYTES_MAX).await
}

/// Requests responses of one megabyte each from a client whose flow control window is zero.
async fn zero_windows(member: &Member, url: &str) -> Result<()> {
    put(member, "large", 1 << 20).await?;
    let before = guard::before(member).await?;
    let mut raw = RawConnection::open(url, &[(INITIAL_WINDOW, 0)]).await?;
    let range = pb::RangeRequest { key: "large".into(), ..Default::default() }.encode_to_vec();
    for number in 0..100 {
        let stream = 2 * number + 1;
        let call = frame(kind::HEADERS, flag::END_HEADERS, stream, &headers(url, RANGE, &[]));
        let body = frame(kind::DATA, flag::END_STREAM, stream, &message(&range));
        raw.send(&[call, body].concat()).await?;
    }
    // The response headers arrive, while flow control holds back the bodies.
    for _ in 0..100 {
        raw.next(kind::HEADERS).await?;
    }
    guard::after(member, before, UNREAD_BYTES_MAX).await
}

/// Opens watches that are never read, on a key that is then written 200 times with half a megabyte.
async fn unread_watches(member: &Member, url: &str) -> Result<()> {
    let mut watchers = Vec::new();
    for _ in 0..20 {
        let mut raw = RawConnection::open(url, &[]).await?;
        let create = pb::WatchCreateRequest { key: "large".into(), ..Default::default() };
        let create = pb::watch_request::RequestUnion::CreateRequest(create);
        let create = pb::WatchRequest { request_union: Some(create) }.encode_to_vec();
        let call = frame(kind::HEADERS, flag::END_HEADERS, 1, &headers(url, WATCH, &[]));
        raw.send(&[call, frame(kind::DATA, 0, 1, &message(&create))].concat()).await?;
        raw.next(kind::DATA).await?;
        watchers.push(raw);
    }
    let resident = member.resident_bytes();
    for _ in 0..200 {
        put(member, "large", 512 * 1024).await?;
    }
    let grown = member.resident_bytes().saturating_sub(resident);
    ensure!(grown <= UNREAD_BYTES_MAX, "its memory grew by {} MiB", grown >> 20);
    let before = guard::before(member).await?;
    drop(watchers);
    guard::after(member, before, FLOOD_BYTES_MAX).await
}

async fn put(member: &Member, key: &'static str, bytes: usize) -> Result<()> {
    let mut kv = KvClient::new(dial(member.client_url()).await?);
    let value = vec![7; bytes].into();
    kv.put(pb::PutRequest { key: key.into(), value, ..Default::default() }).await?;
    Ok(())
}
