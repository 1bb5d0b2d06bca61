//! Compares `engram ctl` with etcdctl. Both run the same command lines, each against its own etcd,
//! and their outputs and exit codes are compared in every machine-readable format of etcdctl.
//!
//! Invariant: both servers are etcd, so only the programs can differ.
//!
//! Must not know: how either program works.

mod lines;
mod mask;
pub mod replace;
pub mod sessions;
pub mod verbs;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result};
use proto::etcdserverpb::{MemberListRequest, ResponseHeader};
use services::etcdserverpb::cluster_client::ClusterClient;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::process::{dial, list_leases};
use lines::{CtlLine, LINES};

/// How long one command may take.
const DEADLINE: Duration = Duration::from_secs(20);

/// One of the two programs, with the IDs of its server.
struct CtlSide<'a> {
    program: &'a Path,
    endpoint: &'a str,
    cluster_id: u64,
    member_id: u64,
    /// The lease that was granted last.
    lease_id: Option<u64>,
}

/// The exit code and masked output of a command.
#[derive(Debug, PartialEq, Eq)]
struct CtlOutcome {
    code: Option<i32>,
    text: String,
}

const DOCUMENT: &str = "`defrag`, `compaction`, `auth enable` and `auth disable`";
const FORMAT: &str = "`-w fields` and `-w protobuf`, where etcdctl exits with 4";
const LEASES: &str = "`lease` commands with `-w protobuf`";

/// The accepted differences from etcdctl. The suite fails if one of them matches nothing.
const ACCEPTED: [(&str, &str); 3] = [
    (DOCUMENT, "print the requested format; etcdctl always prints a sentence"),
    (FORMAT, "print the response; etcdctl lacks the format for that command"),
    (LEASES, "print the whole response; etcdctl prints only its header"),
];

/// The exceptions that have not matched anything yet.
#[derive(Debug)]
pub struct UnusedExceptions(BTreeSet<&'static str>);

impl UnusedExceptions {
    /// Starts with every row of `ACCEPTED`, and every line that is marked as `better`.
    #[must_use]
    pub fn all() -> Self {
        let lines =
            LINES.iter().filter(|line| line.etcdctl_ignores_format).map(|line| line.arguments);
        Self(ACCEPTED.iter().map(|(what, _)| *what).chain(lines).collect())
    }

    /// Returns one finding for each exception that matched nothing.
    #[must_use]
    pub fn findings(&self) -> Vec<String> {
        self.0.iter().map(|what| format!("this exception matched nothing: {what}")).collect()
    }
}

/// Runs all command lines with both programs. Returns the number that match, and a description of
/// each difference.
pub async fn run(
    etcdctl: (&Path, &str),
    engram: (&Path, &str),
    format: &str,
    unused: &mut UnusedExceptions,
) -> Result<(usize, Vec<String>)> {
    let mut etcdctl_side = CtlSide::new(etcdctl).await?;
    let mut engram_side = CtlSide::new(engram).await?;
    let (mut passed, mut findings) = (0, Vec::new());
    for line in LINES {
        let expected = etcdctl_side.run(line, format).await?;
        let found = engram_side.run(line, format).await?;
        if expected == found && found.code.is_some() {
            passed += 1;
            continue;
        }
        if let Some(row) = accepted_by(line, format, &expected, &found) {
            unused.0.remove(row);
            if row == DOCUMENT {
                unused.0.remove(line.arguments);
            }
            passed += 1;
            continue;
        }
        findings.push(format!(
            "{} -w {format}\n    etcdctl:    {:?} {}\n    engram ctl: {:?} {}",
            line.arguments, expected.code, expected.text, found.code, found.text
        ));
    }
    Ok((passed, findings))
}

/// Returns the row of [`ACCEPTED`] that covers a difference. `engram ctl` must have succeeded and
/// printed the requested format.
fn accepted_by(
    line: &CtlLine,
    format: &str,
    expected: &CtlOutcome,
    found: &CtlOutcome,
) -> Option<&'static str> {
    let start = match format {
        "json" | "protobuf" => '{',
        "fields" => '"',
        _ => return None,
    };
    if found.code != Some(0) || !found.text.starts_with(start) {
        return None;
    }
    let adds_to_header = format == "protobuf"
        && line.arguments.starts_with("lease ")
        && found.text.starts_with(&format!("{{1:{}", expected.text));
    match expected.code? {
        0 if line.etcdctl_ignores_format => Some(DOCUMENT),
        0 if adds_to_header => Some(LEASES),
        BAD_FEATURE if format != "json" => Some(FORMAT),
        _ => None,
    }
}

/// etcdctl's exit code if a command does not support the requested output format.
const BAD_FEATURE: i32 = 4;

impl<'a> CtlSide<'a> {
    async fn new((program, endpoint): (&'a Path, &'a str)) -> Result<Self> {
        let mut client = ClusterClient::new(dial(endpoint).await?);
        let list = client.member_list(MemberListRequest::default()).await?.into_inner();
        let ResponseHeader { cluster_id, member_id, .. } =
            list.header.context("a member list without a header")?;
        Ok(Self { program, endpoint, cluster_id, member_id, lease_id: None })
    }

    async fn run(&mut self, line: &CtlLine, format: &str) -> Result<CtlOutcome> {
        let arguments = line.arguments.split(' ').map(|word| match word {
            "''" => String::new(),
            "$LEASE" => format!("{:x}", self.lease_id.unwrap_or_default()),
            "$MEMBER" => format!("{:x}", self.member_id),
            word => word.to_owned(),
        });
        // When invoked under the name `etcdctl`, the Engram binary acts as etcdctl.
        let mut child = Command::new(self.program)
            .arg0("etcdctl")
            .args(arguments)
            .args(["-w", format])
            .env_clear()
            .env("ETCDCTL_ENDPOINTS", self.endpoint)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("starting {}", self.program.display()))?;
        if let Some(mut input) = child.stdin.take() {
            // Ignore write errors: a program that does not read its input may have closed it.
            drop(input.write_all(line.input.as_bytes()).await);
        }
        let output = tokio::time::timeout(DEADLINE, child.wait_with_output())
            .await
            .with_context(|| format!("{} does not end", line.arguments))??;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if line.arguments.starts_with("lease grant ") {
            self.lease_id = list_leases(self.endpoint).await?.pop();
        }
        let mut ids = vec![(self.cluster_id, "<cluster>"), (self.member_id, "<member>")];
        ids.extend(self.lease_id.map(|id| (id, "<lease>")));
        let text = match mask::message(&ids, &output.stdout).filter(|_| format == "protobuf") {
            Some(message) => message,
            None => mask::mask(&ids, line.arguments, &text),
        };
        Ok(CtlOutcome { code: output.status.code(), text })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comparison_has_at_least_60_command_lines() {
        assert!(LINES.len() >= 60, "{}", LINES.len());
    }

    #[test]
    fn generated_page_lists_every_accepted_ctl_difference() {
        rig::generated::check_table(
            "docs/testing/etcd.md",
            "## etcdctl and `engram ctl`",
            &ACCEPTED,
        );
    }

    #[test]
    fn testing_page_names_the_flags_that_the_help_may_omit() {
        let page = include_str!("../../../../../docs/testing/etcd.md");
        for flag in verbs::HIDDEN {
            let flag = flag.trim_start_matches("options ");
            assert!(page.contains(&format!("`{flag}`")), "the page lacks {flag}");
        }
    }

    #[test]
    fn a_format_that_etcdctl_lacks_must_still_be_printed() {
        let outcome = |code, text: &str| CtlOutcome { code: Some(code), text: text.to_owned() };
        let accepted = |found| accepted_by(&LINES[0], "fields", &outcome(BAD_FEATURE, ""), &found);
        assert_eq!(accepted(outcome(0, "\"Revision\" : 2")), Some(FORMAT));
        assert_eq!(accepted(outcome(0, "")), None);
    }
}
