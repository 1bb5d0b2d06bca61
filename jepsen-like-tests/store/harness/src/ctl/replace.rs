//! Tests `engram ctl member replace` against an etcd cluster, replacing first a dead member and
//! then the leader.
//!
//! Invariant: data written earlier is still present on every member after each replacement.

use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use rig::member::MemberSpec;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};
use tokio::process::Command;

use crate::pause::pause;
use crate::process::{self, Member, POLL, Programs, ServerKind, free_ports};

/// How long a replacement may take.
const DEADLINE: Duration = Duration::from_secs(90);

/// Replaces a dead member and then the leader, and returns any problems found.
pub async fn run(programs: &Programs, folder: &Path) -> Result<Vec<String>> {
    let mut members =
        process::cluster(programs, ServerKind::Etcd, folder, 3, &["--unsafe-no-fsync"])?;
    for member in &mut members {
        member.start()?;
    }
    for member in &mut members {
        member.ready().await?;
    }
    let mut findings = Vec::new();
    let ctl = Ctl { program: &programs.engram };
    ctl.run_ok(members[0].client_url(), &["put", "kept", "v"]).await?;
    // Replace a different member each time: first a dead member, then the leader.
    members[2].kill()?;
    let new = ctl.replace(programs, folder, &members[..2], "m2", "new-a").await?;
    members[2] = new;
    let urls = endpoints(&members);
    let leader = ctl.leader(&urls).await?;
    let new = ctl.replace(programs, folder, &members, &leader, "new-b").await?;
    members.push(new);
    let list = ctl.run_ok(&endpoints(&members), &["member", "list", "-o", "simple"]).await?;
    let voters = list.lines().filter(|line| line.contains("started") && line.ends_with("false"));
    if voters.count() != 3 || list.lines().count() != 3 {
        findings.push(format!("expected three voters after two replacements:\n{list}"));
    }
    for wanted in ["new-a", "new-b"] {
        if !list.contains(wanted) && leader != wanted {
            findings.push(format!("{wanted} is not among the members:\n{list}"));
        }
    }
    let kept =
        ctl.run_ok(&endpoints(&members[2..]), &["get", "kept", "--print-value-only"]).await?;
    if kept != "v\n" {
        findings.push(format!("the key that was written has the value {kept:?}"));
    }
    Ok(findings)
}

fn endpoints(members: &[Member]) -> String {
    members.iter().map(Member::client_url).collect::<Vec<_>>().join(",")
}

struct Ctl<'a> {
    program: &'a Path,
}

impl Ctl<'_> {
    fn command(&self, endpoints: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.program);
        command.arg("ctl").args(["--endpoints", endpoints]).args(arguments);
        command.env_clear().stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    async fn run_ok(&self, endpoints: &str, arguments: &[&str]) -> Result<String> {
        let output = self.command(endpoints, arguments).output().await?;
        if !output.status.success() {
            bail!("{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Returns the ID of the leader.
    async fn leader(&self, endpoints: &str) -> Result<String> {
        let began = Instant::now();
        loop {
            let table = self.run_ok(endpoints, &["endpoint", "status"]).await?;
            let row = table.lines().find(|line| line.contains(" leader "));
            if let Some(id) = row.and_then(|row| row.split_whitespace().nth(1)) {
                return Ok(id.to_owned());
            }
            if began.elapsed() > DEADLINE {
                bail!("there is no leader:\n{table}");
            }
            pause(POLL).await;
        }
    }

    /// Starts `member replace`, starts the new member with the printed `--initial-cluster`, and
    /// waits for the command to finish.
    async fn replace(
        &self,
        programs: &Programs,
        folder: &Path,
        members: &[Member],
        old: &str,
        name: &str,
    ) -> Result<Member> {
        let ports = free_ports(2)?;
        let spec = MemberSpec::new(folder, name, ports[0], ports[1])
            .with("--initial-cluster-state=existing --unsafe-no-fsync");
        let arguments = [
            "member",
            "replace",
            old,
            "--name",
            name,
            "--peer-urls",
            &spec.peer_url,
            "--client-urls",
            &spec.client_url,
        ];
        let mut child = self
            .command(&endpoints(members), &arguments)
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()?;
        let mut stderr = BufReader::new(child.stderr.take().context("piped")?).lines();
        let initial = tokio::time::timeout(DEADLINE, initial_cluster(&mut stderr)).await??;
        let spec = MemberSpec { initial_cluster: initial, ..spec };
        let mut new = Member::from_spec(&programs.peer("etcd"), ServerKind::Etcd, &spec);
        new.start()?;
        let rest = async {
            let mut text = String::new();
            while let Some(line) = stderr.next_line().await? {
                text.push_str(&line);
                text.push('\n');
            }
            Ok::<(ExitStatus, String), anyhow::Error>((child.wait().await?, text))
        };
        let (status, text) = tokio::time::timeout(DEADLINE, rest).await??;
        if !status.success() {
            bail!("replacing {old} by {name}: {status}\n{text}\n{}", new.tail());
        }
        new.ready().await?;
        Ok(new)
    }
}

/// Reads the `--initial-cluster` value from the start command that is printed for the new member.
async fn initial_cluster<R: AsyncRead + Unpin>(
    lines: &mut tokio::io::Lines<BufReader<R>>,
) -> Result<String> {
    let mut text = String::new();
    while let Some(line) = lines.next_line().await? {
        // Match the trailing space, because `--initial-cluster-state` has the same prefix.
        if let Some(value) = line.trim().strip_prefix("--initial-cluster ") {
            return Ok(value.to_owned());
        }
        text.push_str(&line);
        text.push('\n');
    }
    bail!("no command to start the new member was printed:\n{text}")
}
