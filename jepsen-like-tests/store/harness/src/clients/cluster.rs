//! Runs client programs against a three-member cluster, with rolling restarts on request.
//!
//! A program's arguments are its scenario, the endpoints and one more value. When it prints the
//! line `restart`, each member is stopped with SIGTERM and started again, and the program then
//! receives a line on standard input.
//!
//! Must not know: what a program does.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

use super::{ClientsOutcome, compare};
use crate::process::{self, Member, Programs, ServerKind};

/// How long a program may take. The program's own timeouts are shorter and give more detail.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(360);

/// One run of a program on a fresh cluster.
#[derive(Debug)]
pub(super) struct ClusterScenario {
    pub(super) name: &'static str,
    /// The program's folder in the cache, from which the command is run.
    language: &'static str,
    command: &'static [&'static str],
    /// The program's last argument. If `None`, the path of a member's Unix socket is passed.
    argument: Option<&'static str>,
    /// Whether the output is compared with a run against etcd. Otherwise only Engram is tested.
    is_compared: bool,
}

const fn python(name: &'static str, command: &'static [&'static str]) -> ClusterScenario {
    ClusterScenario { name, language: "python", command, argument: None, is_compared: true }
}

const fn go(
    name: &'static str,
    command: &'static [&'static str],
    argument: Option<&'static str>,
) -> ClusterScenario {
    ClusterScenario { name, language: "go", command, argument, is_compared: false }
}

pub(super) const SCENARIOS: &[ClusterScenario] = &[
    python("authority, grpcio", &["bin/python", "-B", "cluster_program.py", "grpcio"]),
    python("authority, etcdctl 3.4", &["bin/python", "-B", "cluster_program.py", "etcdctl"]),
    go("rolling-restart", &["clientv3", "rolling_restart"], None),
    go("leases-short", &["clientv3", "many_leases"], Some("3000")),
    go("leases-50000", &["clientv3", "many_leases"], Some("50000")),
];

impl ClusterScenario {
    /// Runs the scenario. *Errors*: a member or the program did not start.
    pub(super) async fn run(
        &self,
        programs: &Programs,
        cache: &Path,
        outcome: &mut ClientsOutcome,
    ) -> Result<()> {
        let (home, passed) = (cache.join(self.language), outcome.passed);
        let engram = self.run_on(programs, ServerKind::Engram, &home).await?;
        if self.is_compared {
            let etcd = self.run_on(programs, ServerKind::Etcd, &home).await?;
            compare(self.name, &etcd, &engram, outcome);
        } else {
            for line in engram {
                if line.starts_with("ok ") {
                    outcome.passed += 1;
                } else {
                    outcome.failed.push(format!("{}: {line}", self.name));
                }
            }
        }
        println!("{}: {} steps passed on three members", self.name, outcome.passed - passed);
        Ok(())
    }

    async fn run_on(
        &self,
        programs: &Programs,
        kind: ServerKind,
        home: &Path,
    ) -> Result<Vec<String>> {
        // The path of a socket must be short.
        let folder = tempfile::tempdir()?;
        let socket = folder.path().join("client.sock").display().to_string();
        let mut members = process::cluster(programs, kind, folder.path(), 3, &[])?;
        let urls = format!("--listen-client-urls={},unix://{socket}", members[0].client_url());
        members[0].add_argument(urls);
        members.iter_mut().try_for_each(Member::start)?;
        for member in &mut members {
            member.ready().await?;
        }
        let endpoints: Vec<_> = members
            .iter()
            .map(|member| member.client_url().trim_start_matches("http://"))
            .collect();
        let mut command = Command::new(home.join(self.command[0]));
        command.args(&self.command[1..]).arg(endpoints.join(",")).current_dir(home);
        command.arg(self.argument.unwrap_or(&socket));
        let lines = tokio::time::timeout(PROGRAM_TIMEOUT, drive(command, &mut members)).await;
        let lines = lines.with_context(|| format!("{} did not end", self.name))?;
        lines.with_context(|| {
            format!("{}, from `make fetch WHAT=clients-{}`", self.name, self.language)
        })
    }
}

/// Runs the program, restarts the members when the program requests it, and returns its other
/// output lines.
async fn drive(mut command: Command, members: &mut [Member]) -> Result<Vec<String>> {
    let mut program =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut input = program.stdin.take().context("the input is a pipe")?;
    let mut output = BufReader::new(program.stdout.take().context("the output is a pipe")?).lines();
    let mut lines = Vec::new();
    while let Some(line) = output.next_line().await? {
        if line != "restart" {
            lines.push(line);
            continue;
        }
        for member in &mut *members {
            member.terminate().await?;
            member.start()?;
            member.ready().await?;
        }
        input.write_all(b"\n").await?;
    }
    let status = program.wait().await?;
    if !status.success() || lines.is_empty() {
        lines.push(format!("FAIL program ended with {status}"));
    }
    Ok(lines)
}
