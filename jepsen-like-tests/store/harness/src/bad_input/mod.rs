//! The bad-input suite: checks the exact response to each case, on Engram and where possible on
//! etcd, and that the state is unchanged.
//!
//! `rows` is the table of the sixty cases, with the expected responses and this suite's checks of
//! them. `docs/compatibility/bad-input.md` is generated from that table.
//!
//! Invariants: every expected result is written down in this suite, and so is every difference from
//! etcd, with its reason. A check that a row names but that did not run is reported as a failure.
//!
//! Must not know: how a server decodes.

mod administration;
mod clock;
mod data_files;
mod disks;
mod floods;
mod frames;
mod guard;
mod http1;
mod http2;
mod live_damage;
mod page;
mod peer_states;
mod peers;
mod rows;
mod rows_beyond_grpc;
mod services;
mod snapshot_files;
mod sockets;
mod start;
mod start_cases;
mod tokens;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Instant;

use anyhow::Result;

use crate::process::{self, Member, Programs, ServerKind};

pub use page::page;
pub use services::ENGRAM_ONLY_CASES;
pub use start_cases::START_DIFFERENCES;

/// The size and selection of a bad-input run.
#[derive(Debug, Clone)]
pub struct BadInputPlan {
    /// The multiplier for the numbers of flood frames, connections and flipped bytes, relative to
    /// the short run.
    pub scale: u32,
    /// If set, only the parts whose name contains this text are run.
    pub only: Option<String>,
}

/// The results of a bad-input run.
#[derive(Debug, Default)]
pub struct BadInputOutcome {
    /// The number of checks that passed.
    pub passed: u64,
    /// A description of each check that failed.
    pub findings: Vec<String>,
    /// The checks that ran, by row and name.
    ran: BTreeSet<(u8, String)>,
}

impl BadInputOutcome {
    /// Records a check that cannot run on this machine, and reports it as not run.
    fn skip(&mut self, row: u8, name: &str, reason: &str) {
        rig::not_run(&format!("bad input, row {row}, {name}"), reason);
        self.ran.insert((row, name.to_owned()));
    }

    /// Records the result of a check for a table row.
    fn check(&mut self, row: u8, name: &str, result: Result<(), impl std::fmt::Display>) {
        self.ran.insert((row, name.to_owned()));
        match result {
            Ok(()) => self.passed += 1,
            Err(wrong) => self.findings.push(format!("row {row}, {name}: {wrong:#}")),
        }
    }
}

/// Runs every part on fresh servers in `folder`.
///
/// *Errors*: a server could not be started or reached at all.
pub fn run(programs: &Programs, folder: &Path, plan: &BadInputPlan) -> Result<BadInputOutcome> {
    let wanted = |name: &str| plan.only.as_ref().is_none_or(|only| name.contains(only.as_str()));
    macro_rules! parts {
        ($outcome:ident, $($name:literal: $run:expr;)*) => {{
            let mut $outcome = BadInputOutcome::default();
            $(if wanted($name) {
                let (began, before) = (Instant::now(), $outcome.passed);
                $run.await?;
                let (checks, took) = ($outcome.passed - before, began.elapsed().as_secs_f64());
                println!("bad-input {}: {checks} checks in {took:.1} s", $name);
            })*
            anyhow::Ok($outcome)
        }};
    }
    let place = |name: &str| folder.join(name);
    // Run the parts in two concurrent groups, because most of the time is spent waiting for servers
    // to start.
    let one = async || {
        parts! { outcome,
            "services": services_part(programs, &place("services"), plan, &mut outcome);
            "tokens": tokens::run(programs, &place("tokens"), &mut outcome);
            "peers": peers::run(programs, &place("peers"), &mut outcome);
        }
    };
    let other = async || {
        parts! { outcome,
            "start": start::run(programs, &place("start"), &mut outcome);
            "data": data_files::run(programs, &place("data"), plan, &mut outcome);
            "snapshots": snapshot_files::run(programs, &place("files"), plan, &mut outcome);
            "states from peers": peer_states::run(programs, &place("states"), &mut outcome);
            "disks": disks::run(programs, &place("disks"), &mut outcome);
            "live damage": live_damage::run(programs, &place("live"), plan, &mut outcome);
            "clock": clock::run(programs, &place("clock"), &mut outcome);
            "sockets": sockets::run(programs, &place("sockets"), plan, &mut outcome);
        }
    };
    let (one, other) = join_on_threads(one, other);
    let (mut outcome, other) = (one?, other?);
    outcome.passed += other.passed;
    outcome.findings.extend(other.findings);
    outcome.ran.extend(other.ran);
    if plan.only.is_none() {
        for (row, name) in rows::suite_checks() {
            if !outcome.ran.contains(&(row, name.to_owned())) {
                outcome
                    .findings
                    .push(format!("row {row} names the check {name:?}: it did not run"));
            }
        }
    }
    Ok(outcome)
}

/// Runs two groups of checks on separate threads. Some checks block while a command runs, and in a
/// shared task the other group would measure that time as a member's latency.
fn join_on_threads<T: Send>(
    one: impl AsyncFnOnce() -> T,
    other: impl AsyncFnOnce() -> T + Send,
) -> (T, T) {
    let runtime = tokio::runtime::Handle::current();
    tokio::task::block_in_place(|| {
        std::thread::scope(|scope| {
            let other = scope.spawn(|| runtime.block_on(other()));
            let one = runtime.block_on(one());
            (one, other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        })
    })
}

/// Runs the checks that share one etcd member and one Engram member, which must survive all of
/// them.
async fn services_part(
    programs: &Programs,
    folder: &Path,
    plan: &BadInputPlan,
    outcome: &mut BadInputOutcome,
) -> Result<()> {
    let [mut etcd, mut engram] = start_pair(programs, folder, &[]).await?;
    let (etcd_url, engram_url) = (etcd.client_url().to_owned(), engram.client_url().to_owned());
    services::run(&etcd_url, &engram_url, outcome).await?;
    frames::run(&etcd_url, &mut engram, outcome).await?;
    http1::run(&engram, outcome).await?;
    floods::run(&mut engram, plan, outcome).await?;
    administration::run(&etcd_url, &engram_url, outcome).await?;
    guard::check_no_panic(&engram)?;
    engram.kill()?;
    etcd.kill()
}

/// Starts a fresh etcd member and a fresh Engram member, and waits until both are ready.
async fn start_pair(programs: &Programs, folder: &Path, flags: &[&str]) -> Result<[Member; 2]> {
    let (etcd_folder, engram_folder) = (folder.join("etcd"), folder.join("engram"));
    let (etcd, engram) = tokio::join!(
        start_fresh(programs, ServerKind::Etcd, &etcd_folder, flags),
        start_fresh(programs, ServerKind::Engram, &engram_folder, flags)
    );
    Ok([etcd?, engram?])
}

/// Starts a fresh member, and waits until it is ready.
async fn start_fresh(
    programs: &Programs,
    kind: ServerKind,
    folder: &Path,
    flags: &[&str],
) -> Result<Member> {
    std::fs::create_dir_all(folder)?;
    let mut flags = flags.to_vec();
    if kind == ServerKind::Etcd {
        flags.push("--unsafe-no-fsync");
    }
    let mut member = process::cluster(programs, kind, folder, 1, &flags)?.remove(0);
    member.start()?;
    member.ready().await?;
    Ok(member)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_group_that_blocks_does_not_delay_the_other() {
        let (sender, receiver) = mpsc::channel();
        let blocks = async || receiver.recv_timeout(Duration::from_secs(30)).is_ok();
        assert_eq!(super::join_on_threads(blocks, async || sender.send(()).is_ok()), (true, true));
    }
}
