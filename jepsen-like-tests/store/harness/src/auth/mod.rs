//! The differential test with authentication enabled. Several users send the same sequence of
//! calls, first scripted and then random, to etcd and to Engram.
//!
//! Every response is compared, including error codes and messages, and so is HashKV at the end.
//! Afterwards, Engram's log and files are searched for passwords and tokens.
//!
//! Invariants: both servers get the same calls from the same users in the same order. With several
//! members, each call goes to the corresponding member of both clusters, after that member has
//! caught up. Must not know: what the correct response is.

mod calls;
pub mod jwt;
mod random;
mod script;
mod secrets;
mod step;

use std::path::Path;

use anyhow::{Context, Result};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use crate::process::{self, Member, Programs, ServerKind};
use calls::AuthPeer;
use random::StepGenerator;
use step::{AuthCall, AuthStep, CallerKind};

/// The type of auth token that a run uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tokens {
    /// Simple tokens: `--auth-token simple`.
    Simple,
    /// JSON Web Tokens: `--auth-token jwt,sign-method=HS256,…`.
    Jwt,
}

/// The result of one run of the authentication comparison.
#[derive(Debug, Default)]
pub struct AuthOutcome {
    /// The number of calls that were compared.
    pub calls: u64,
    /// The differences and leaked secrets that were found. The first difference ends the run.
    pub findings: Vec<String>,
}

/// The signing secret for runs with JWTs.
const JWT_SECRET: &str = "a secret that both servers share";

/// Runs one comparison on fresh clusters of `members` members each.
///
/// *Errors*: only problems that prevent the runner from working.
pub async fn run(
    programs: &Programs,
    folder: &Path,
    (members, tokens): (usize, Tokens),
    (seed, random_calls): (u64, u64),
) -> Result<AuthOutcome> {
    let flags = flags(folder, tokens)?;
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let etcd = start(programs, ServerKind::Etcd, &folder.join("etcd"), members, &flags).await?;
    let engram =
        start(programs, ServerKind::Engram, &folder.join("engram"), members, &flags).await?;
    let mut peers = [AuthPeer::open(&etcd).await?, AuthPeer::open(&engram).await?];
    let mut outcome = AuthOutcome::default();
    let mut generator = StepGenerator::new(ChaCha8Rng::seed_from_u64(seed), members);
    let random = (0..random_calls).map(|_| generator.step());
    for step in script::steps(members).into_iter().chain(random).chain(script::last()) {
        outcome.calls += 1;
        if let Some(finding) = compare(&mut peers, &step, outcome.calls).await? {
            outcome.findings.push(finding);
            outcome.findings.push(format!("engram's log: {}", engram[0].tail()));
            return Ok(outcome);
        }
    }
    let [_, engram_peer] = &peers;
    outcome.findings.extend(secrets::find_leaks(&folder.join("engram"), engram_peer.tokens())?);
    Ok(outcome)
}

fn flags(folder: &Path, tokens: Tokens) -> Result<Vec<String>> {
    let mut flags = vec!["--bcrypt-cost=4".to_owned()];
    if tokens == Tokens::Jwt {
        let file = folder.join("jwt.key");
        std::fs::write(&file, JWT_SECRET)?;
        let file = file.display();
        flags.push(format!("--auth-token=jwt,sign-method=HS256,priv-key={file},ttl=20m"));
    }
    Ok(flags)
}

async fn start(
    programs: &Programs,
    kind: ServerKind,
    folder: &Path,
    members: usize,
    flags: &[&str],
) -> Result<Vec<Member>> {
    std::fs::create_dir_all(folder)?;
    let mut flags = flags.to_vec();
    flags.push(match kind {
        ServerKind::Etcd => "--unsafe-no-fsync",
        // Enable debug logging, because the log is searched for secrets afterwards.
        ServerKind::Engram => "--log-level=debug",
    });
    let mut cluster = process::cluster(programs, kind, folder, members, &flags)?;
    for member in &mut cluster {
        member.start()?;
    }
    for member in &mut cluster {
        member.ready().await?;
    }
    Ok(cluster)
}

/// Sends one call to both clusters and returns a description of the difference, if any.
async fn compare(
    peers: &mut [AuthPeer; 2],
    step: &AuthStep,
    number: u64,
) -> Result<Option<String>> {
    let [etcd, engram] = peers;
    let at = || format!("call {number}: {step:?}");
    if etcd.is_cluster() {
        // Let the members catch up, because responses served from local state would otherwise
        // depend on timing.
        etcd.catch_up(step.member).await.with_context(at)?;
        engram.catch_up(step.member).await.with_context(at)?;
    }
    let (reference, actual) = tokio::join!(etcd.send(step), engram.send(step));
    let (reference, actual) = (reference.with_context(at)?, actual.with_context(at)?);
    let differs = !crate::diff::mask::agree(&reference, &actual);
    Ok(differs.then(|| format!("{}\n    etcd:   {reference}\n    engram: {actual}", at())))
}
