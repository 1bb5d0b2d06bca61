//! Compares Engram's JSON gateway and HTTP pages with etcd's, using handwritten cases, a random
//! request sequence in all JSON spellings, corrupted bodies, streams and WebSockets.
//!
//! Invariants: both servers get the same bytes in the same order; status codes, client-visible
//! headers and bodies must be equal, except for [`LEFT_OUT`]. Must not know: the correct response.

pub(crate) mod compare;
pub(crate) mod encode;
pub(crate) mod frames;
mod listed;
pub(crate) mod paths;
mod rows;
pub(crate) mod streams;

use anyhow::Result;

use crate::diff::call;
use crate::diff::generate::{ConversationPosition, DiffStep, Generator};
use crate::http_client;
pub use compare::LEFT_OUT;
use compare::{ALWAYS_DIFFERENT, describe_difference, hidden_by, revision};
use encode::JsonEncoder;
pub use rows::GUARDED;

/// The result of the gateway comparison.
#[derive(Debug, Default)]
pub struct GatewayOutcome {
    /// The number of requests with equal responses.
    pub passed: u64,
    /// The descriptions of the differences found.
    pub findings: Vec<String>,
}

impl GatewayOutcome {
    fn add(&mut self, finding: Option<String>) {
        match finding {
            None => self.passed += 1,
            Some(finding) => self.findings.push(finding),
        }
    }
}

/// The URLs of etcd and of Engram.
pub type UrlPair<'a> = [&'a str; 2];

/// Compares a pair of fresh members with default flags, and a pair started with the [`GUARDED`]
/// flags.
///
/// *Errors*: only failures that prevent the run; a difference is reported as a finding.
pub async fn run(
    plain: UrlPair<'_>,
    guarded: UrlPair<'_>,
    seed: u64,
    requests: u64,
) -> Result<GatewayOutcome> {
    let mut outcome = GatewayOutcome::default();
    let mut unused = ALWAYS_DIFFERENT.to_vec();
    for (pair, cases) in [(plain, rows::CASES), (guarded, rows::GUARDED_CASES)] {
        for (method, path, headers, body) in cases {
            let name = format!("{method} {path} {headers:?} {body}");
            let (finding, [reference, actual]) =
                send_to_both(pair, method, path, headers, body.as_bytes(), &name).await?;
            outcome.add(finding);
            unused.retain(|row| hidden_by(path, &reference, &actual) != Some(row));
        }
    }
    let unused = unused.iter().map(|row| format!("this exception matched nothing: {row}"));
    outcome.findings.extend(unused);
    listed::run(plain, &mut outcome).await?;
    compare_random_requests(plain, seed, requests, &mut outcome).await?;
    streams::run(plain, &mut outcome).await?;
    frames::run(plain, &mut outcome).await?;
    Ok(outcome)
}

/// Sends a seeded random sequence of JSON requests to both servers. Every fourth request is also
/// sent with a corrupted body.
async fn compare_random_requests(
    pair: UrlPair<'_>,
    seed: u64,
    requests: u64,
    outcome: &mut GatewayOutcome,
) -> Result<()> {
    let (mut generator, mut encoder) = (Generator::new(seed), JsonEncoder::new(seed));
    let mut at = ConversationPosition { revision: revision(pair[0]).await?, compacted: 0 };
    for number in 0..requests {
        let mut step = generator.step(at);
        force_sort_by_key(&mut step);
        let Some(call) = step.call() else { continue };
        let message = call::decode_dynamic(call::method(call.rpc)?.input(), &call.request)?;
        let Some((path, body)) = encoder.request(call.rpc, &message)? else { continue };
        let name = format!("seed {seed}, request {number}: {path} {body}");
        if number % 4 == 0 && may_corrupt(&step) {
            let broken = encoder.corrupt(&body);
            let name = format!("broken, {name}: {}", String::from_utf8_lossy(&broken));
            outcome.add(send_to_both(pair, "POST", path, "", &broken, &name).await?.0);
        }
        let (finding, [reference, _]) =
            send_to_both(pair, "POST", path, "", body.as_bytes(), &name).await?;
        outcome.add(finding);
        at.revision = revision(pair[0]).await?;
        if let (DiffStep::Compact(compact), 200) = (&step, reference.code) {
            at.compacted = compact.revision;
        }
    }
    Ok(())
}

/// Makes a range request sort by key, because with other sort targets ties may come in any order.
fn force_sort_by_key(step: &mut DiffStep) {
    if let DiffStep::Range(range) = step {
        range.sort_target = 0;
    }
}

/// Returns whether a step's body may be corrupted. The excluded requests could turn into requests
/// on which the servers need not agree: for example, a lease without an ID gets a random one. See
/// also the masks of the `diff` suite.
fn may_corrupt(step: &DiffStep) -> bool {
    !matches!(step, DiffStep::Compact(_) | DiffStep::Grant(_) | DiffStep::HashKv(_))
}

/// Sends a request to both servers. Returns their difference, if any, and the responses of etcd and
/// Engram.
async fn send_to_both(
    [etcd, engram]: UrlPair<'_>,
    method: &str,
    path: &str,
    headers: &str,
    body: &[u8],
    name: &str,
) -> Result<(Option<String>, [http_client::GatewayResponse; 2])> {
    let (reference, actual) = tokio::join!(
        http_client::send_request(etcd, method, path, headers, body),
        http_client::send_request(engram, method, path, headers, body)
    );
    let (reference, actual) = (reference?, actual?);
    let difference = describe_difference(path, &reference, &actual);
    Ok((difference.map(|difference| format!("{name}\n{difference}")), [reference, actual]))
}
