//! Runs etcd's and Engram's command-line tools and parses their output.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::Hash;
use crate::process::{Member, Programs, ServerKind, free_ports};

/// The timeout for a server to start serving authenticated requests.
const READY_DEADLINE: Duration = Duration::from_secs(60);

/// The tools to run, and the folder for their files.
pub(super) struct Tools {
    programs: Programs,
    folder: PathBuf,
}

impl Tools {
    pub(super) fn new(programs: &Programs, folder: &Path) -> Self {
        Self { programs: programs.clone(), folder: folder.to_owned() }
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.folder.join(name).display().to_string()
    }

    /// Writes a file.
    pub(super) fn file(&self, name: &str, bytes: &[u8]) -> Result<String> {
        let path = self.path(name);
        std::fs::write(&path, bytes)?;
        Ok(path)
    }

    pub(super) fn etcdctl(&self, url: &str, args: &[&str]) -> Result<String> {
        let endpoint = format!("--endpoints={url}");
        let args = [args, &[endpoint.as_str()]].concat();
        run_for_stdout(&self.programs.peer("etcdctl"), &args)
    }

    /// Runs etcdctl as a user, given as `name:password`.
    pub(super) fn etcdctl_as(&self, url: &str, user: &str, args: &[&str]) -> Result<String> {
        let user = format!("--user={user}");
        self.etcdctl(url, &[args, &[user.as_str()]].concat())
    }

    /// Saves a snapshot as a user.
    pub(super) fn save_as(&self, url: &str, user: &str, name: &str) -> Result<String> {
        let file = self.path(name);
        self.etcdctl_as(url, user, &["snapshot", "save", &file])?;
        Ok(file)
    }

    fn etcdutl(&self, args: &[&str]) -> Result<String> {
        run_for_stdout(&self.programs.peer("etcdutl"), args)
    }

    fn util(&self, args: &[&str]) -> Result<String> {
        run_for_stdout(&self.programs.engram, &[&["util"], args].concat())
    }

    /// Runs `engram util` and checks that it fails cleanly with the given message.
    fn expect_util_failure(&self, args: &[&str], message: &str) -> Result<()> {
        let output = output(&self.programs.engram, &[&["util"], args].concat())?;
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(!output.status.success(), "the command succeeded");
        ensure!(output.status.code().is_some(), "it crashed: {error}");
        ensure!(error.contains(message) && !error.contains("panicked"), "{error}");
        Ok(())
    }

    /// Saves a snapshot from a server.
    pub(super) fn save(&self, url: &str, name: &str) -> Result<String> {
        let file = self.path(name);
        self.etcdctl(url, &["snapshot", "save", &file])?;
        Ok(file)
    }

    pub(super) fn endpoint_hash(&self, url: &str) -> Result<Hash> {
        let stdout = self.etcdctl(url, &["endpoint", "hashkv", "-w", "json"])?;
        let response: Value = serde_json::from_str(&stdout)?;
        hash(&response[0]["HashKV"], ["hash", "hash_revision", "compact_revision"])
    }

    pub(super) fn etcdutl_status(&self, file: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.etcdutl(&["snapshot", "status", file, "-w", "json"])?)?)
    }

    /// Checks that etcdutl and `engram util` print the same snapshot status, in every format.
    pub(super) fn check_statuses_agree(&self, file: &str) -> Result<()> {
        for format in ["simple", "fields", "table"] {
            let args = ["snapshot", "status", file, "-w", format];
            let (etcd_output, engram_output) = (self.etcdutl(&args)?, self.util(&args)?);
            ensure!(etcd_output == engram_output, "{engram_output} instead of {etcd_output}");
        }
        let engram_output: Value =
            serde_json::from_str(&self.util(&["snapshot", "status", file, "-w", "json"])?)?;
        let etcd_output = self.etcdutl_status(file)?;
        ensure!(engram_output == etcd_output, "{engram_output} instead of {etcd_output}");
        Ok(())
    }

    /// Returns the hash that etcdutl computes for a file. Compat: etcdutl opens the file for
    /// writing, so it gets a copy.
    pub(super) fn etcdutl_hash(&self, file: &str) -> Result<Hash> {
        let copy = self.path("hashed.db");
        std::fs::copy(file, &copy)?;
        util_hash(&self.etcdutl(&["hashkv", &copy, "-w", "json"])?)
    }

    /// Returns the hash that `engram util` computes for a file or a member's data directory.
    pub(super) fn engram_hash(&self, from: &str) -> Result<Hash> {
        util_hash(&self.util(&["hashkv", from, "-w", "json"])?)
    }

    pub(super) fn etcdutl_restore(&self, file: &str, name: &str, flags: &[&str]) -> Result<String> {
        let data = self.path(name);
        self.etcdutl(&[&["snapshot", "restore", file, "--data-dir", &data], flags].concat())?;
        Ok(data)
    }

    pub(super) fn engram_restore(&self, file: &str, name: &str, flags: &[&str]) -> Result<String> {
        let data = self.path(name);
        self.util(&[&["snapshot", "restore", file, "--data-dir", &data], flags].concat())?;
        Ok(data)
    }

    pub(super) fn import(&self, from: &str, name: &str) -> Result<String> {
        Ok(self.import_with_output(from, name)?.0)
    }

    /// Imports a file, and returns the new data directory and the tool's output.
    pub(super) fn import_with_output(&self, from: &str, name: &str) -> Result<(String, String)> {
        self.import_flags(from, name, &[])
    }

    pub(super) fn import_flags(
        &self,
        from: &str,
        name: &str,
        flags: &[&str],
    ) -> Result<(String, String)> {
        let data = self.path(name);
        let stdout = self.util(&[&["import", from, "--data-dir", &data], flags].concat())?;
        Ok((data, stdout))
    }

    /// Imports a file as one of several members that are all created from that file.
    pub(super) fn import_as(&self, from: &str, member: &Founder, cluster: &str) -> Result<String> {
        let data = self.path(&member.name);
        let flags = ["import", from, "--data-dir", &data, "--name", &member.name];
        let urls = ["--initial-cluster", cluster, "--initial-advertise-peer-urls", &member.peer];
        self.util(&[&flags[..], &urls].concat())?;
        Ok(data)
    }

    /// Checks that an import is rejected and leaves no directory behind.
    pub(super) fn expect_import_failure(
        &self,
        from: &str,
        flags: &[&str],
        message: &str,
    ) -> Result<()> {
        let data = self.path("rejected");
        self.expect_util_failure(
            &[&["import", from, "--data-dir", &data], flags].concat(),
            message,
        )?;
        ensure!(!Path::new(&data).exists(), "a directory was left behind");
        Ok(())
    }

    pub(super) fn verify(&self, data: &str) -> Result<()> {
        self.util(&["verify", "--data-dir", data]).map(drop)
    }

    /// Checks that every subcommand that reads a data directory rejects a directory in use by a
    /// member.
    pub(super) fn expect_in_use_failures(&self, data: &str) -> Result<()> {
        let verbs: [&[&str]; 5] =
            [&["status"], &["verify"], &["dump", "log"], &["dump", "state"], &["defrag"]];
        for verb in verbs {
            let result =
                self.expect_util_failure(&[verb, &["--data-dir", data]].concat(), "in use");
            result.with_context(|| format!("{verb:?}"))?;
        }
        self.expect_util_failure(&["hashkv", data], "in use").context("hashkv")
    }

    /// Checks that restoring a file is rejected and leaves no directory behind.
    pub(super) fn expect_restore_failure(&self, file: &str) -> Result<()> {
        let data = self.path("nothing");
        let args = ["snapshot", "restore", file, "--data-dir", &data];
        self.expect_util_failure(&args, file)?;
        self.expect_util_failure(&[&args[..], &["--skip-hash-check"]].concat(), "").or_else(
            |error| {
                // Without the checksum, an altered value may go undetected. The restore has then
                // created a directory.
                std::fs::remove_dir_all(&data).map_err(|_| error)
            },
        )?;
        ensure!(!Path::new(&data).exists(), "a directory was left behind");
        Ok(())
    }

    /// Migrates the data of a running etcd, and returns the tool's output.
    pub(super) fn migrate(&self, from: &str, to: &str, flags: &[&str]) -> Result<String> {
        let endpoints = format!("--endpoints={to}");
        let args = ["ctl", "migrate", "--from", from, &endpoints];
        run_for_stdout(&self.programs.engram, &[&args[..], flags].concat())
    }
}

fn util_hash(json: &str) -> Result<Hash> {
    hash(&serde_json::from_str(json)?, ["hash", "hashRevision", "compactRevision"])
}

/// Parses a hash from a JSON response, in which zero fields may be omitted.
fn hash(response: &Value, names: [&str; 3]) -> Result<Hash> {
    let number = |name: &str| response.get(name).map_or(Some(0), Value::as_i64);
    let [hash, revision, compacted] = names.map(|name| number(name).context("not a number"));
    Ok((u32::try_from(hash?)?, revision?, compacted?))
}

fn output(program: &Path, args: &[&str]) -> Result<Output> {
    Command::new(program)
        .args(args)
        .output()
        .with_context(|| format!("{} {args:?}", program.display()))
}

/// Runs a program and returns its standard output. *Errors*: the program failed; the error includes
/// its standard error.
fn run_for_stdout(program: &Path, args: &[&str]) -> Result<String> {
    let output = output(program, args)?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        bail!("{} {args:?} ended with {}: {error}", program.display(), output.status);
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// The name and URLs of a member of a cluster that is yet to be started.
pub(super) struct Founder {
    pub(super) name: String,
    client: String,
    pub(super) peer: String,
}

/// Returns the descriptions of `count` new members, with free ports.
pub(super) fn founders(count: usize) -> Result<Vec<Founder>> {
    let ports = free_ports(2 * count)?;
    let url = |at: usize| format!("http://127.0.0.1:{}", ports[at]);
    let founder = |n: usize| Founder {
        name: format!("founder{n}"),
        client: url(2 * n),
        peer: url(2 * n + 1),
    };
    Ok((0..count).map(founder).collect())
}

/// Starts a server on an existing data directory and waits until it is ready.
pub(super) async fn start_on(programs: &Programs, kind: ServerKind, data: &str) -> Result<Member> {
    start_on_with_flags(programs, kind, data, &[]).await
}

/// Like [`start_on`], but with extra flags.
pub(super) async fn start_on_with_flags(
    programs: &Programs,
    kind: ServerKind,
    data: &str,
    flags: &[&str],
) -> Result<Member> {
    let founder = founders(1)?.remove(0);
    let mut member = member_on(programs, kind, data, &founder);
    flags.iter().for_each(|flag| member.add_argument((*flag).to_owned()));
    member.start()?;
    member.ready().await?;
    Ok(member)
}

/// Like [`start_on`], but for a server that requires authentication.
pub(super) async fn start_on_with_auth(
    tools: &Tools,
    kind: ServerKind,
    data: &str,
    user: &str,
) -> Result<Member> {
    let founder = founders(1)?.remove(0);
    let mut member = member_on(&tools.programs, kind, data, &founder);
    member.start()?;
    let deadline = Instant::now() + READY_DEADLINE;
    while let Err(error) = tools.etcdctl_as(member.client_url(), user, &["get", "ready"]) {
        ensure!(Instant::now() < deadline, "not ready: {error:#}; its log: {}", member.tail());
        crate::pause::pause(crate::process::POLL).await;
    }
    Ok(member)
}

/// Returns a server for an existing data directory, without starting it.
pub(super) fn member_on(
    programs: &Programs,
    kind: ServerKind,
    data: &str,
    founder: &Founder,
) -> Member {
    let Founder { client, peer, .. } = founder;
    let mut arguments = match kind {
        ServerKind::Etcd => Vec::new(),
        ServerKind::Engram => vec!["server".to_owned()],
    };
    arguments.extend([
        format!("--data-dir={data}"),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls={peer}"),
    ]);
    let program = kind.locate(programs);
    let log = PathBuf::from(format!("{data}.log"));
    Member::new(program, arguments, log, client.clone())
}
