//! The test matrix of a differential run: cluster size × authentication × protocol. Each cell is
//! one conversation (request sequence) with fresh clusters.
//!
//! Must not know: which requests are sent.

use std::path::Path;

use anyhow::{Result, bail};
use clap::ValueEnum;

use super::{ConversationOutcome, ConversationPlan, run};
use crate::process::{self, Member, Programs, ServerKind};

/// The set of RPCs that a conversation uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Rpcs {
    /// All RPCs.
    All,
    /// Only the key-value, lease and watch RPCs.
    Keys,
}

/// Whether authentication is on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Auth {
    /// Authentication is never enabled.
    Off,
    /// Authentication is enabled early and stays enabled most of the time.
    On,
}

/// The protocol in which requests are sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum WireProtocol {
    /// gRPC.
    Grpc,
    /// The gateway's JSON, over HTTP and WebSockets.
    Json,
}

fn members(text: &str) -> Result<usize> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        other => bail!("1 or 3 members, not {other}"),
    }
}

/// Selects the cells of the test matrix to run. An omitted option selects all of its values.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct CellFilter {
    /// The number of members in each cluster: 1 or 3.
    #[arg(long, value_parser = members)]
    members: Option<usize>,
    /// Whether to run with authentication.
    #[arg(long)]
    auth: Option<Auth>,
    /// The protocol in which requests are sent.
    #[arg(long)]
    wire: Option<WireProtocol>,
    /// The RPCs to test. On its own, `keys` runs one member, without authentication, over gRPC.
    #[arg(long, default_value = "all")]
    rpcs: Rpcs,
    /// Print every request with etcd's response.
    #[arg(long)]
    trace: bool,
}

impl CellFilter {
    /// Returns the plan of each selected cell.
    #[must_use]
    pub fn plans(&self) -> Vec<ConversationPlan> {
        let keys_only = self.rpcs == Rpcs::Keys;
        let one_of = |all: [usize; 2]| if keys_only { all[..1].to_vec() } else { all.to_vec() };
        let mut plans = Vec::new();
        for json in one_of([0, 1]) {
            for members in one_of([1, 3]) {
                for auth in one_of([0, 1]) {
                    let (auth, json, trace) = (auth == 1, json == 1, self.trace);
                    plans.push(ConversationPlan { members, auth, json, keys_only, trace });
                }
            }
        }
        let auth = |plan: &ConversationPlan| if plan.auth { Auth::On } else { Auth::Off };
        let wire = |plan: &ConversationPlan| {
            if plan.json { WireProtocol::Json } else { WireProtocol::Grpc }
        };
        if keys_only {
            for plan in &mut plans {
                plan.members = self.members.unwrap_or(plan.members);
                plan.json = self.wire.map_or(plan.json, |wire| wire == WireProtocol::Json);
            }
        }
        plans.retain(|plan| {
            self.members.is_none_or(|members| plan.members == members)
                && self.auth.is_none_or(|wanted| auth(plan) == wanted)
                && self.wire.is_none_or(|wanted| wire(plan) == wanted)
        });
        plans
    }
}

/// Returns the command-line arguments that select only this cell.
fn arguments(plan: ConversationPlan) -> String {
    let auth = if plan.auth { "on" } else { "off" };
    let wire = if plan.json { "json" } else { "grpc" };
    let rpcs = if plan.keys_only { " --rpcs keys" } else { "" };
    format!("--members {} --auth {auth} --wire {wire}{rpcs}", plan.members)
}

/// Runs one conversation against fresh etcd and Engram clusters and prints the result. Returns true
/// if they agree.
///
/// *Errors*: only failures that prevent the cell from running.
pub async fn converse(
    programs: &Programs,
    plan: ConversationPlan,
    (seed, requests): (u64, u64),
) -> Result<bool> {
    let folder = tempfile::tempdir()?;
    let etcd = start(programs, ServerKind::Etcd, &folder.path().join("etcd"), plan).await?;
    let engram = start(programs, ServerKind::Engram, &folder.path().join("engram"), plan).await?;
    let urls = |members: &'_ [Member]| -> Vec<String> {
        members.iter().map(|member| member.client_url().to_owned()).collect()
    };
    let (etcd_urls, engram_urls) = (urls(&etcd), urls(&engram));
    let etcd_urls: Vec<&str> = etcd_urls.iter().map(String::as_str).collect();
    let engram_urls: Vec<&str> = engram_urls.iter().map(String::as_str).collect();
    let cell = arguments(plan);
    let again =
        format!("engram-harness diff {cell} --seed {seed} --conversations 1 --requests {requests}");
    let outcome = match run(&etcd_urls, &engram_urls, plan, (seed, requests)).await {
        Ok(outcome) => outcome,
        Err(error) => {
            println!("diff {cell}, seed {seed}: {error:#}\n  again:  {again}");
            print_log_tails(&engram);
            return Ok(false);
        }
    };
    let ConversationOutcome { requests, rpcs, watch_lines, hashes, difference } = outcome;
    let agree = difference.is_none();
    let all = super::call::rpcs();
    let covered = all.iter().filter(|rpc| rpcs.contains(rpc.as_str())).count();
    println!(
        "diff {cell}, seed {seed}: {requests} requests of {covered} of {} RPCs, {watch_lines} watch \
         lines, {hashes} hashes compared",
        all.len()
    );
    if let Some(difference) = difference {
        println!("  step {}: {}", difference.step, difference.request);
        println!("  etcd:   {}\n  engram: {}", difference.etcd, difference.engram);
        println!("  again:  {again}");
        print_log_tails(&engram);
    }
    Ok(agree)
}

fn print_log_tails(engram: &[Member]) {
    for (number, member) in engram.iter().enumerate() {
        println!("  the log of engram's member {number}: {}", member.tail());
    }
}

async fn start(
    programs: &Programs,
    kind: ServerKind,
    folder: &Path,
    plan: ConversationPlan,
) -> Result<Vec<Member>> {
    std::fs::create_dir_all(folder)?;
    let mut flags = vec!["--bcrypt-cost=4"];
    if kind == ServerKind::Etcd {
        flags.push("--unsafe-no-fsync");
    }
    if plan.members > 1 {
        // Long timeouts, so that a busy machine does not cause an unplanned election.
        flags.extend(["--heartbeat-interval=300", "--election-timeout=3000"]);
    }
    let mut cluster = process::cluster(programs, kind, folder, plan.members, &flags)?;
    for member in &mut cluster {
        member.start()?;
    }
    for member in &mut cluster {
        member.ready().await?;
    }
    Ok(cluster)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_filter_selects_all_cells_and_keys_selects_one() {
        let mut wanted =
            CellFilter { members: None, auth: None, wire: None, rpcs: Rpcs::All, trace: false };
        assert_eq!(wanted.plans().len(), 8);
        wanted.members = Some(3);
        wanted.auth = Some(Auth::On);
        assert_eq!(wanted.plans().len(), 2);
        let wanted =
            CellFilter { members: Some(3), auth: None, wire: None, rpcs: Rpcs::Keys, trace: false };
        let keys = ConversationPlan {
            members: 3,
            auth: false,
            json: false,
            keys_only: true,
            trace: false,
        };
        assert_eq!(wanted.plans(), [keys]);
    }
}
