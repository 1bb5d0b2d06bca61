//! Sends invalid requests to the KV, lease and watch services.
//!
//! Invariants: the expected results listed here apply to etcd too, except for the cases in
//! [`ENGRAM_ONLY_CASES`], which give the reason. A rejected request leaves HashKV and the revision
//! unchanged.
//!
//! Must not know: how a server decodes.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use prost::Message as _;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request as Op;
use proto::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseGrantResponse,
    PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
    WatchCreateRequest,
};

use super::BadInputOutcome;
use crate::diff::generate::{DiffStep, STREAMS};
use crate::diff::{DiffPeer, DiffResponse};
use crate::process::POLL;

/// The cases to which etcd responds differently, each with the reason for Engram's behavior.
pub const ENGRAM_ONLY_CASES: &[(&str, &str)] = &[(
    "a transaction nested 101 deep",
    "Engram's decoder stops at 100 levels of messages, and each transaction takes two \
         levels. etcd's decoder accepts 10,000.",
)];

/// The expected response to a case.
#[derive(Debug, Clone, Copy)]
enum ExpectedServiceResponse {
    /// Exactly this error. The state must not change.
    Error(&'static str),
    /// An error that ends with this text. The decoder puts the whole field path before it.
    ErrorEnding(&'static str),
    /// A response that contains this text.
    Contains(&'static str),
}

/// One bad-input request with its expected response.
struct ServiceCase {
    row: u8,
    name: &'static str,
    step: DiffStep,
    expected: ExpectedServiceResponse,
}

/// Runs every case on both servers.
pub(super) async fn run(
    etcd_url: &str,
    engram_url: &str,
    outcome: &mut BadInputOutcome,
) -> Result<()> {
    let mut peers =
        [("etcd", DiffPeer::open(etcd_url).await?), ("engram", DiffPeer::open(engram_url).await?)];
    for (name, peer) in &mut peers {
        for step in preparation() {
            let response = peer.send_step(&step).await?;
            ensure!(response.succeeded, "{name}: preparing with {step:?}: {}", response.text);
        }
    }
    for (name, _) in ENGRAM_ONLY_CASES {
        let is_used = cases().iter().any(|case| case.name == *name);
        ensure!(is_used, "this exception matched nothing: {name}");
    }
    for case in cases() {
        let is_engram_only = ENGRAM_ONLY_CASES.iter().any(|(name, _)| *name == case.name);
        let mut result = Ok(());
        for (name, peer) in &mut peers {
            if *name == "etcd" && is_engram_only {
                continue;
            }
            if let Some(finding) = run_case(peer, &case).await? {
                result = Err(format!("{name}: {finding}"));
            }
        }
        outcome.check(case.row, case.name, result);
    }
    let [(_, etcd), (_, engram)] = &mut peers;
    watches(etcd, engram, outcome).await
}

/// Returns the row number and name of every case.
pub(super) fn names() -> Vec<(u8, &'static str)> {
    let named = cases().into_iter().map(|case| (case.row, case.name));
    let watches = watch_cases().into_iter().map(|(row, name, ..)| (row, name));
    named.chain(watches).chain(MULTI_REQUEST_CASES.iter().copied()).collect()
}

/// The cases that consist of more than one request.
const MULTI_REQUEST_CASES: [(u8, &str); 3] = [
    (19, "a progress request before any watch"),
    (20, "10,000 watches on one stream"),
    (5, "the last byte that fits"),
];

async fn run_case(peer: &mut DiffPeer, case: &ServiceCase) -> Result<Option<String>> {
    let before = state(peer).await?;
    let text = format_response(&case.step, peer.send_step(&case.step).await?)?;
    let unchanged = state(peer).await? == before;
    let wrong = match case.expected {
        ExpectedServiceResponse::Error(expected) if text != format!("error {expected}") => {
            Some(expected)
        }
        ExpectedServiceResponse::Contains(expected) if !text.contains(expected) => Some(expected),
        ExpectedServiceResponse::ErrorEnding(expected)
            if !(text.starts_with("error Internal: ") && text.ends_with(expected)) =>
        {
            Some(expected)
        }
        ExpectedServiceResponse::Error(_) | ExpectedServiceResponse::ErrorEnding(_)
            if !unchanged =>
        {
            Some("an unchanged state")
        }
        _ => None,
    };
    Ok(wrong.map(|expected| format!("expected {expected}, got {}", clip(&text))))
}

/// Formats a response with the `Debug` output of its message type.
fn format_response(step: &DiffStep, response: DiffResponse) -> Result<String> {
    let Some(message) = response.message else { return Ok(response.text) };
    Ok(match step {
        DiffStep::Range(_) => format!("{:?}", RangeResponse::decode(message)?),
        DiffStep::Put(_) => format!("{:?}", PutResponse::decode(message)?),
        DiffStep::Txn(_) => format!("{:?}", TxnResponse::decode(message)?),
        DiffStep::Grant(_) => format!("{:?}", LeaseGrantResponse::decode(message)?),
        _ => response.text,
    })
}

fn clip(text: &str) -> &str {
    text.char_indices().nth(300).map_or(text, |(end, _)| &text[..end])
}

/// Returns the revision and the hash of all key-value pairs.
async fn state(peer: &mut DiffPeer) -> Result<String> {
    Ok(peer.send_step(&DiffStep::HashKv(0)).await?.text)
}

fn preparation() -> Vec<DiffStep> {
    vec![
        DiffStep::Put(put(b"a", b"1")),
        DiffStep::Put(put(b"a", b"2")),
        DiffStep::Put(put(b"b", b"1")),
        DiffStep::Grant(LeaseGrantRequest { id: 77, ttl: 6000 }),
        DiffStep::Compact(CompactionRequest { revision: 2, physical: true }),
    ]
}

fn put(key: &[u8], value: &[u8]) -> PutRequest {
    PutRequest { key: key.to_vec().into(), value: value.to_vec().into(), ..PutRequest::default() }
}

fn range(key: &[u8], range_end: &[u8]) -> RangeRequest {
    RangeRequest {
        key: key.to_vec().into(),
        range_end: range_end.to_vec().into(),
        ..RangeRequest::default()
    }
}

fn operation(request: Op) -> RequestOp {
    RequestOp { request: Some(request) }
}

fn txn_of(operations: Vec<Op>) -> TxnRequest {
    TxnRequest { success: operations.into_iter().map(operation).collect(), ..TxnRequest::default() }
}

/// Builds transactions nested `depth` levels deep, with a put in the innermost transaction.
fn nested(depth: usize) -> TxnRequest {
    (1..depth).fold(txn_of(vec![Op::RequestPut(put(b"deep", b"x"))]), |inner, _| {
        txn_of(vec![Op::RequestTxn(inner)])
    })
}

fn compare(target: CompareTarget, union: Option<TargetUnion>, range_end: &[u8]) -> DiffStep {
    DiffStep::Txn(TxnRequest {
        compare: vec![Compare {
            result: CompareResult::Equal as i32,
            target: target as i32,
            key: b"a".to_vec().into(),
            target_union: union,
            range_end: range_end.to_vec().into(),
        }],
        ..TxnRequest::default()
    })
}

const EMPTY_KEY: &str = "InvalidArgument: etcdserver: key is not provided";
const TOO_LARGE: &str = "InvalidArgument: etcdserver: request is too large";
const NO_LEASE: &str = "NotFound: etcdserver: requested lease not found";
const TOO_MANY: &str = "InvalidArgument: etcdserver: too many operations in txn request";
const DUPLICATE: &str = "InvalidArgument: etcdserver: duplicate key given in txn request";
const TOO_DEEP: &str = "recursion limit reached";
const BAD_SORT: &str = "InvalidArgument: etcdserver: invalid sort option";

fn cases() -> Vec<ServiceCase> {
    let mut cases = Vec::new();
    let mut case =
        |row, name, step, expected| cases.push(ServiceCase { row, name, step, expected });
    keys_and_sizes(&mut case);
    numbers_and_leases(&mut case);
    transactions(&mut case);
    ranges_and_options(&mut case);
    cases
}

/// How much the encoded length of the request ID in etcd's log entries varies.
const ID_LENGTH_VARIES_BYTES: usize = 1;

type Add<'a> = &'a mut dyn FnMut(u8, &'static str, DiffStep, ExpectedServiceResponse);

fn keys_and_sizes(case: Add<'_>) {
    use ExpectedServiceResponse::{Contains, Error};
    case(1, "put with an empty key", DiffStep::Put(put(b"", b"x")), Error(EMPTY_KEY));
    case(
        1,
        "delete with an empty key",
        DiffStep::Delete(DeleteRangeRequest::default()),
        Error(EMPTY_KEY),
    );
    case(2, "range end before the key", DiffStep::Range(range(b"b", b"a")), Contains("count: 0"));
    case(
        3,
        "range end of one zero byte",
        DiffStep::Range(range(b"b", b"\0")),
        Contains("count: 1"),
    );
    case(4, "a key of 64 KiB", DiffStep::Put(put(&[b'k'; 65_536], b"x")), Contains("PutResponse"));
    case(4, "a key of 1.5 MiB", DiffStep::Put(put(&[b'k'; 1_572_864], b"x")), Error(TOO_LARGE));
    // The limit applies to the log entry, whose header length differs between the servers.
    case(
        5,
        "a request near the limit",
        DiffStep::Put(put(b"v", &[0; 1_572_800])),
        Contains("PutResponse"),
    );
    case(
        5,
        "a request over the limit",
        DiffStep::Put(put(b"v", &[0; 1_572_865])),
        Error(TOO_LARGE),
    );
}

fn numbers_and_leases(case: Add<'_>) {
    use ExpectedServiceResponse::{Contains, Error};
    let limited = |limit| RangeRequest { limit, ..range(b"a", b"\0") };
    let at = |revision| RangeRequest { revision, ..range(b"a", b"") };
    let leased = |lease| PutRequest { lease, ..put(b"a", b"x") };
    let grant = |id, ttl| DiffStep::Grant(LeaseGrantRequest { id, ttl });
    case(6, "a negative limit", DiffStep::Range(limited(-1)), Contains("more: false"));
    case(6, "a negative revision", DiffStep::Range(at(-1)), Contains("count: 1"));
    case(6, "a negative lease id", DiffStep::Put(leased(-3)), Error(NO_LEASE));
    case(6, "a negative time to live", grant(701, -5), Contains("ttl: 2,"));
    case(7, "a time to live of zero", grant(702, 0), Contains("ttl: 2,"));
    let too_large = "OutOfRange: etcdserver: too large lease TTL";
    case(7, "the largest time to live", grant(703, i64::MAX), Error(too_large));
    let taken = "FailedPrecondition: etcdserver: lease already exists";
    case(8, "a lease id that is taken", grant(77, 10), Error(taken));
    case(16, "a put with an unknown lease", DiffStep::Put(leased(4711)), Error(NO_LEASE));
    let future = "OutOfRange: etcdserver: mvcc: required revision is a future revision";
    let compacted = "OutOfRange: etcdserver: mvcc: required revision has been compacted";
    case(6, "a future revision", DiffStep::Range(at(1 << 40)), Error(future));
    case(6, "a compacted revision", DiffStep::Range(at(1)), Error(compacted));
    let compact = |revision| DiffStep::Compact(CompactionRequest { revision, physical: false });
    case(6, "compaction at a future revision", compact(1 << 40), Error(future));
    case(6, "compaction at a compacted revision", compact(2), Error(compacted));
    case(6, "compaction at a negative revision", compact(-1), Error(compacted));
}

fn transactions(case: Add<'_>) {
    use ExpectedServiceResponse::{Contains, Error, ErrorEnding};
    let many = |count: usize| {
        let puts = (0..count).map(|number| put(format!("m{number}").as_bytes(), b"x"));
        DiffStep::Txn(txn_of(puts.map(Op::RequestPut).collect()))
    };
    case(9, "a transaction of 129 operations", many(129), Error(TOO_MANY));
    case(9, "a transaction of 128 operations", many(128), Contains("succeeded: true"));
    case(
        9,
        "an empty transaction",
        DiffStep::Txn(TxnRequest::default()),
        Contains("succeeded: true"),
    );
    let empty = TxnRequest { success: vec![RequestOp { request: None }], ..TxnRequest::default() };
    let not_found = "InvalidArgument: etcdserver: key not found";
    case(9, "an operation without a request", DiffStep::Txn(empty), Error(not_found));
    for (name, depth) in [("nested 2 deep", 2), ("nested 8 deep", 8), ("nested 9 deep", 9)] {
        case(10, name, DiffStep::Txn(nested(depth)), Contains("succeeded: true"));
    }
    case(10, "a transaction nested 101 deep", DiffStep::Txn(nested(101)), ErrorEnding(TOO_DEEP));
    let twice = txn_of(vec![Op::RequestPut(put(b"d", b"1")), Op::RequestPut(put(b"d", b"2"))]);
    case(11, "one key put twice", DiffStep::Txn(twice.clone()), Error(DUPLICATE));
    let delete = DeleteRangeRequest {
        key: b"c".to_vec().into(),
        range_end: b"e".to_vec().into(),
        prev_kv: false,
    };
    let overlap = txn_of(vec![
        Op::RequestTxn(txn_of(vec![Op::RequestPut(put(b"d", b"1"))])),
        Op::RequestDeleteRange(delete),
    ]);
    case(11, "a put under a delete, nested", DiffStep::Txn(overlap), Error(DUPLICATE));
    let inner = txn_of(vec![Op::RequestTxn(twice)]);
    case(11, "one key put twice, nested", DiffStep::Txn(inner), Error(DUPLICATE));
    let version = Some(TargetUnion::Version(0));
    case(
        12,
        "a compare with another target's value",
        compare(CompareTarget::Mod, version, b""),
        Contains("succeeded: false"),
    );
    case(
        12,
        "a compare without a value",
        compare(CompareTarget::Create, None, b""),
        Contains("succeeded: false"),
    );
    let two = Some(TargetUnion::Version(2));
    case(
        12,
        "a compare of a range",
        compare(CompareTarget::Version, two, b"\0"),
        Contains("succeeded: false"),
    );
}

fn ranges_and_options(case: Add<'_>) {
    use ExpectedServiceResponse::{Contains, Error};
    let sorted = |sort_order, sort_target| {
        DiffStep::Range(RangeRequest { sort_order, sort_target, ..range(b"a", b"\0") })
    };
    case(13, "an unknown sort order", sorted(7, 0), Error(BAD_SORT));
    case(13, "an unknown sort target", sorted(1, 9), Error(BAD_SORT));
    case(13, "a negative sort order", sorted(-1, 0), Error(BAD_SORT));
    let all = RangeRequest { count_only: true, keys_only: true, limit: 1, ..range(b"a", b"c") };
    case(
        14,
        "count only, keys only and a limit",
        DiffStep::Range(all),
        Contains("kvs: [], more: false, count: 2"),
    );
    let crossed = RangeRequest { min_mod_revision: 9, max_mod_revision: 3, ..range(b"a", b"c") };
    case(
        14,
        "crossed filters",
        DiffStep::Range(crossed),
        Contains("kvs: [], more: false, count: 2"),
    );
    let keep_value = |key: &[u8], value: &[u8]| {
        DiffStep::Put(PutRequest { ignore_value: true, ..put(key, value) })
    };
    let keep_lease = |key: &[u8], lease| {
        DiffStep::Put(PutRequest { ignore_lease: true, lease, ..put(key, b"x") })
    };
    let not_found = "InvalidArgument: etcdserver: key not found";
    case(15, "ignore_value on a missing key", keep_value(b"none", b""), Error(not_found));
    case(15, "ignore_lease on a missing key", keep_lease(b"none", 0), Error(not_found));
    let value = "InvalidArgument: etcdserver: value is provided";
    case(15, "ignore_value with a value", keep_value(b"a", b"x"), Error(value));
    let lease = "InvalidArgument: etcdserver: lease is provided";
    case(15, "ignore_lease with a lease", keep_lease(b"a", 77), Error(lease));
}

/// Row, name, the requests on one stream, and a part of the expected response.
type WatchCase = (u8, &'static str, Vec<WatchCreateRequest>, &'static str);

fn watch_cases() -> Vec<WatchCase> {
    let create = |watch_id, start_revision, key: &'static [u8], range_end: &'static [u8]| {
        WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            watch_id,
            start_revision,
            ..WatchCreateRequest::default()
        }
    };
    vec![
        (
            17,
            "a watch id given twice",
            vec![create(5, 0, b"w", b""), create(5, 0, b"w", b"")],
            "duplicate watch ID",
        ),
        (17, "a watch id of -1", vec![create(-1, 0, b"w", b"")], "created"),
        (17, "a range that is empty", vec![create(0, 0, b"z", b"y")], "watcher range is empty"),
        (18, "a negative start revision", vec![create(0, -1, b"w", b"")], "has been compacted"),
        (18, "a compacted start revision", vec![create(0, 1, b"w", b"")], "compact_revision 2"),
        (18, "a future start revision", vec![create(0, i64::MAX, b"w", b"")], "created"),
    ]
}

/// Runs rows 17 to 20. The watch streams of both servers must deliver the same messages, which must
/// contain the expected text.
async fn watches(
    etcd: &mut DiffPeer,
    engram: &mut DiffPeer,
    outcome: &mut BadInputOutcome,
) -> Result<()> {
    for (row, name, creates, expected) in watch_cases() {
        for peer in [&*etcd, &*engram] {
            let stream = &peer.streams[STREAMS - 1];
            stream.cancel(9_999).await?;
            for create in &creates {
                stream.create(create.clone()).await?;
            }
        }
        let outputs = collect_watch_output(etcd, engram, expected).await;
        let agree = outputs[0] == outputs[1] && outputs[1].contains(expected);
        let finding = || format!("etcd {}, engram {}", outputs[0], outputs[1]);
        outcome.check(row, name, agree.then_some(()).ok_or_else(finding));
    }
    let found = [
        progress_before_any_watch(etcd, engram).await?,
        ten_thousand_watches(engram).await?,
        largest_request(etcd, engram).await?,
    ];
    for ((row, name), found) in MULTI_REQUEST_CASES.into_iter().zip(found) {
        outcome.check(row, name, found.map_or(Ok(()), Err));
    }
    Ok(())
}

/// Returns the messages of both watch streams once they are equal and contain `expected`, or after
/// a timeout.
async fn collect_watch_output(etcd: &DiffPeer, engram: &DiffPeer, expected: &str) -> [String; 2] {
    let deadline = Instant::now() + Duration::from_secs(5);
    let mut lines = [const { Vec::<String>::new() }; 2];
    loop {
        for (lines, peer) in lines.iter_mut().zip([etcd, engram]) {
            for (watch, more) in peer.streams[STREAMS - 1].take() {
                lines.extend(more.iter().map(|line| format!("{watch}: {line}")));
            }
        }
        let agree = lines[0] == lines[1] && lines[1].iter().any(|line| line.contains(expected));
        if agree || Instant::now() > deadline {
            return lines.map(|lines| lines.join("; "));
        }
        crate::pause::pause(POLL).await;
    }
}

/// Checks row 19: a progress request before any watch is not an error, is handled as by etcd, and
/// leaves the stream usable.
async fn progress_before_any_watch(etcd: &DiffPeer, engram: &DiffPeer) -> Result<Option<String>> {
    let mut outputs = Vec::new();
    for peer in [etcd, engram] {
        let stream = peer.stream_without_watches();
        stream.progress().await?;
        let create = WatchCreateRequest { key: b"w".as_slice().into(), ..Default::default() };
        stream.create(create).await?;
        let before = stream.progress_responses();
        stream.wait_until_quiet(1).await?;
        outputs.push(format!("{before} responses before the watch, then {:?}", stream.take()));
    }
    let is_correct = outputs[0] == outputs[1] && outputs[1].contains("created");
    let finding = || format!("etcd {}, engram {}", outputs[0], outputs[1]);
    Ok((!is_correct).then(finding))
}

/// Checks row 20: one stream can create 10,000 watches.
async fn ten_thousand_watches(engram: &DiffPeer) -> Result<Option<String>> {
    const WATCHES: usize = 10_000;
    let stream = &engram.streams[0];
    stream.take();
    for number in 0..WATCHES {
        let create = WatchCreateRequest {
            key: format!("watched/{number}").into(),
            ..WatchCreateRequest::default()
        };
        stream.create(create).await?;
    }
    let created = stream.take().values().flatten().filter(|line| *line == "created").count();
    let finding = || format!("{created} of {WATCHES} watches on one stream were created");
    Ok((created != WATCHES).then(finding))
}

/// Checks row 5 by finding the largest request that each server accepts. The limit applies to the
/// log entry, and etcd's entry has an ID whose length varies by a byte, so the two results may
/// differ by that much.
async fn largest_request(etcd: &mut DiffPeer, engram: &mut DiffPeer) -> Result<Option<String>> {
    let mut edges = Vec::new();
    for peer in [etcd, engram] {
        // Invariant: a value of size `fits` was accepted, and a value of size `too_large` was
        // rejected with etcd's message.
        let (mut fits, mut too_large) = (1_572_700, 1_572_865);
        while too_large - fits > 1 {
            let middle = fits + (too_large - fits) / 2;
            let DiffResponse { text, .. } =
                peer.send_step(&DiffStep::Put(put(b"v", &vec![0; middle]))).await?;
            match text.starts_with("error ") {
                false => fits = middle,
                true if text == format!("error {TOO_LARGE}") => too_large = middle,
                true => return Ok(Some(format!("{middle} bytes: {}", clip(&text)))),
            }
        }
        edges.push(fits);
    }
    let apart = edges[0].abs_diff(edges[1]);
    let finding = || format!("etcd accepts up to {} bytes, engram {}", edges[0], edges[1]);
    Ok((apart > ID_LENGTH_VARIES_BYTES).then(finding))
}
