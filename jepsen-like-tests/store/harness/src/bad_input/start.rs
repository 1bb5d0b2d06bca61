//! Starts etcd and Engram with invalid command lines, files and directories.
//!
//! Invariants: a rejected start exits by itself with the expected code and one error line, and
//! neither creates a data directory nor changes an existing one. A server that does start must
//! serve a read.
//!
//! Must not know: how a server reads its configuration.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use rig::Process;

use super::BadInputOutcome;
use super::start_cases::{CASES, ExpectedStart, StartCase, StartSetup, TOOLS, prepare};
use crate::process::{POLL, Programs, ServerKind, free_ports, serves_reads};

/// The time within which a server must either exit or serve.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// The limit on a starting server's data segment, in KiB. It proves that a one-gigabyte
/// configuration file is not read whole.
const DATA_KIB_MAX: u64 = 900 * 1024;

/// The outcome of a start.
#[derive(Debug, PartialEq, Eq)]
enum StartOutcome {
    /// The server exited with this code and error message.
    Rejected(i32, String),
    Serves,
}

/// Runs all start cases on both servers, and the offline tool cases on both tools.
pub(super) async fn run(
    programs: &Programs,
    folder: &Path,
    outcome: &mut BadInputOutcome,
) -> Result<()> {
    let ports = free_ports(4)?;
    for case in CASES {
        if let Some(reason) = skip_reason(case.prepared) {
            outcome.skip(case.row, case.name, &reason);
            continue;
        }
        let result = compare(programs, folder, &ports, case).await;
        outcome.check(case.row, case.name, result);
        let cleared = std::fs::remove_dir_all(folder);
        cleared.context("the folder of a case")?;
    }
    for (row, name, args, code, text) in TOOLS {
        let result = tools(programs, folder, args, *code, text);
        outcome.check(*row, name, result);
    }
    Ok(())
}

/// Returns the reason why a case's setup is impossible on this machine, if any.
fn skip_reason(prepared: StartSetup) -> Option<String> {
    let StartSetup::ReadOnly = prepared else { return None };
    let tried = Command::new("unshare").args(["--mount", "mount", "--bind", "/", "/"]).output();
    match tried {
        Ok(tried) if tried.status.success() => None,
        Ok(tried) => Some(String::from_utf8_lossy(&tried.stderr).trim().to_owned()),
        Err(error) => Some(error.to_string()),
    }
}

async fn compare(
    programs: &Programs,
    folder: &Path,
    ports: &[u16],
    case: &StartCase,
) -> Result<()> {
    let sides = [(ServerKind::Etcd, &ports[..2]), (ServerKind::Engram, &ports[2..])];
    let [etcd, engram] = sides.map(|(kind, ports)| {
        let folder = folder.join(format!("{kind:?}"));
        let ports = [ports[0], ports[1]];
        async move {
            std::fs::create_dir_all(&folder)?;
            let place = StartSite { kind, folder, ports };
            prepare(case, &place.folder)?;
            if let StartSetup::Yaml(text) = case.prepared
                && let Ok(text) = str::from_utf8(text)
            {
                std::fs::write(place.folder.join("etcd.yaml"), place.expand_placeholders(text))?;
            }
            place.start(programs, case).await
        }
    });
    match case.expected {
        ExpectedStart::Both(code, text) => {
            let (etcd, engram) = tokio::join!(etcd, engram);
            check_rejection("etcd", &etcd?, code, text)?;
            check_rejection("engram", &engram?, code, text)
        }
        ExpectedStart::EngramOnly(code, text) => {
            check_rejection("engram", &engram.await?, code, text)
        }
        ExpectedStart::Served => {
            let engram = engram.await?;
            ensure!(engram == StartOutcome::Serves, "engram: {engram:?} instead of serving");
            Ok(())
        }
    }
}

fn check_rejection(side: &str, end: &StartOutcome, code: i32, text: &str) -> Result<()> {
    match end {
        StartOutcome::Rejected(found, message) if *found == code && message.contains(text) => {
            Ok(())
        }
        end => bail!("{side}: expected code {code} and {text:?}, got {end:?}"),
    }
}

/// The folder and ports with which one server is started.
struct StartSite {
    kind: ServerKind,
    folder: PathBuf,
    ports: [u16; 2],
}

impl StartSite {
    /// Replaces the placeholders in a case's text with this server's folder and URLs.
    fn expand_placeholders(&self, word: &str) -> String {
        let folder = self.folder.display().to_string();
        word.replace("{dir}", &folder)
            .replace("{client}", &format!("http://127.0.0.1:{}", self.ports[0]))
            .replace("{tls-client}", &format!("https://127.0.0.1:{}", self.ports[0]))
            .replace("{peer}", &format!("http://127.0.0.1:{}", self.ports[1]))
    }

    /// Returns a wrapper command that prevents the server from writing to its data directory if the
    /// case requires that, even when it runs as root.
    fn confinement_command(&self, prepared: StartSetup) -> Command {
        let data = self.folder.join("data").display().to_string();
        match prepared {
            StartSetup::Unwritable if rustix::process::geteuid().is_root() => {
                let mut command = Command::new("setpriv");
                command.args(["--bounding-set", "-dac_override,-dac_read_search", "--"]);
                command
            }
            StartSetup::ReadOnly => {
                let script = format!(
                    "mount --bind {data} {data} && mount -o remount,bind,ro {data} && \
                     exec \"$0\" \"$@\""
                );
                let mut command = Command::new("unshare");
                command.args(["--mount", "sh", "-c", &script]);
                command
            }
            _ => Command::new("env"),
        }
    }

    fn command(&self, programs: &Programs, case: &StartCase) -> Command {
        let mut command = self.confinement_command(case.prepared);
        // Use a shell, so that the limits apply only to the server.
        command.arg("sh");
        let limits = format!("ulimit -d {DATA_KIB_MAX}; exec \"$0\" \"$@\"");
        match self.kind {
            ServerKind::Etcd => {
                command.args(["-c", "exec \"$0\" \"$@\""]).arg(programs.peer("etcd"));
            }
            ServerKind::Engram => {
                command.args(["-c", &limits]).arg(&programs.engram).arg("server");
            }
        }
        let defaults = ["--name=a", "--data-dir={dir}/data", "--listen-client-urls={client}"];
        let defaults = defaults.into_iter().chain([
            "--advertise-client-urls={client}",
            "--listen-peer-urls={peer}",
            "--initial-advertise-peer-urls={peer}",
            "--initial-cluster=a={peer}",
        ]);
        // A configuration file replaces all default flags, and a case's flag replaces the default
        // flag of the same name.
        let alone = case.args.iter().any(|word| word.starts_with("--config-file"));
        let given = |word: &str| {
            let flag = word.split('=').next().unwrap_or_default();
            case.args.iter().any(|word| word.split('=').next() == Some(flag))
        };
        let defaults = defaults.filter(|word| !alone && !given(word));
        let args =
            defaults.chain(case.args.iter().copied()).map(|word| self.expand_placeholders(word));
        command.args(args).env_clear().envs(case.environment.iter().copied());
        command.current_dir(&self.folder);
        command
    }

    async fn start(&self, programs: &Programs, case: &StartCase) -> Result<StartOutcome> {
        let (log, data) = (self.folder.join("output"), self.folder.join("data"));
        let before = listing(&data);
        let mut process = Process::start("server", self.command(programs, case), &log)?;
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            if let Some(status) = process.status()? {
                let output = std::fs::read(&log)?;
                let output = String::from_utf8_lossy(&output);
                ensure!(!output.contains("panicked"), "a panic: {output}");
                let code = status.code().with_context(|| format!("{status}"))?;
                if self.kind == ServerKind::Engram {
                    // Ignore empty directories, lock files and reserves, which hold no member data.
                    let mut after = listing(&data);
                    after.retain(|path, bytes| {
                        let bare = ["LOCK", "member", "raft", "reserve", "snapshots"]
                            .iter()
                            .any(|name| path.ends_with(name));
                        before.contains_key(path) || *bytes > 0 || !bare
                    });
                    ensure!(after == before, "it changed the data directory: {after:?}");
                }
                return Ok(StartOutcome::Rejected(code, reason(&output, self.kind)));
            }
            let url = format!("http://127.0.0.1:{}", self.ports[0]);
            if serves_reads(&url).await {
                process.kill()?;
                return Ok(StartOutcome::Serves);
            }
            ensure!(Instant::now() < deadline, "neither exits nor serves: {}", process.tail());
            crate::pause::pause(POLL).await;
        }
    }
}

/// Returns the reason why a server exited. For etcd, this is the error in its fatal or last log
/// line; for Engram, its error line on standard error.
fn reason(output: &str, kind: ServerKind) -> String {
    if kind == ServerKind::Engram {
        let lines: Vec<_> =
            output.lines().filter_map(|line| line.strip_prefix("engram: ")).collect();
        return match lines.as_slice() {
            [line] => (*line).to_owned(),
            _ => format!("{} lines instead of one: {output}", lines.len()),
        };
    }
    let lines = output.lines().rev().filter_map(|line| serde_json::from_str(line).ok());
    let lines: Vec<serde_json::Value> = lines.collect();
    // etcd's other goroutines can still log between the fatal line and the exit.
    let fatal = lines.iter().find(|line| line["level"] == "fatal" || line["level"] == "panic");
    let message = fatal.into_iter().chain(&lines).find_map(|line| {
        let error = line["error"].as_str();
        Some(error.or(line["msg"].as_str())?.to_owned())
    });
    message.unwrap_or_else(|| output.lines().next().unwrap_or_default().to_owned())
}

/// Returns the paths and sizes of all files under a directory.
fn listing(top: &Path) -> BTreeMap<PathBuf, u64> {
    let mut found = BTreeMap::new();
    let mut folders = vec![top.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).into_iter().flatten().flatten() {
            let path = entry.path();
            match entry.metadata() {
                Ok(about) if about.is_dir() => folders.push(path.clone()),
                Ok(about) => drop(found.insert(path.clone(), about.len())),
                Err(_) => {}
            }
            found.entry(path).or_insert(0);
        }
    }
    found
}

/// Runs one command line with both offline tools, etcdutl and `engram util`, and checks that both
/// fail.
fn tools(programs: &Programs, folder: &Path, args: &[&str], code: i32, text: &str) -> Result<()> {
    let etcdutl = programs.peer("etcdutl");
    for (side, program, first) in
        [("etcdutl", &etcdutl, &[][..]), ("engram", &programs.engram, &["util"][..])]
    {
        let folder = folder.join(side);
        std::fs::create_dir_all(folder.join("full/x"))?;
        std::fs::write(folder.join("a file.db"), b"no snapshot")?;
        let before = listing(&folder);
        let output = Command::new(program)
            .args(first)
            .args(args)
            .current_dir(&folder)
            .env_clear()
            .output()
            .with_context(|| side.to_owned())?;
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(!message.contains("panicked"), "{side}: a panic: {message}");
        let found = output.status.code();
        ensure!(listing(&folder) == before, "{side}: the tool left files behind");
        ensure!(found.is_some_and(|found| found > 0), "{side}: {found:?}: {message}");
        let same = side == "engram" || found == Some(code);
        ensure!(same && message.contains(text), "{side}: code {found:?}, {message}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{ServerKind, reason};

    #[test]
    fn the_reason_is_etcds_fatal_line_even_if_another_line_follows() {
        let output = r#"{"level":"fatal","msg":"discovery failed","error":"bad key"}
            {"level":"info","msg":"updated storage version"}"#;
        assert_eq!(reason(output, ServerKind::Etcd), "bad key");
    }
}
