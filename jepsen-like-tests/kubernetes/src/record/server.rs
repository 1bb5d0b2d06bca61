//! Starts the API server of a file of cases, and tries out other flags on the same store.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use tempfile::TempDir;

use super::RecordingMode;
use super::cases::split_word;
use super::fixtures::CaseFixtures;
use super::store::CaseStore;
use crate::client::Client;
use crate::pause;
use crate::process::{Process, Programs, free_ports};
use crate::sides::{Api, Side, Store, TOKEN, start_api};

const NAME: &str = "server";
const START_TIMEOUT: Duration = Duration::from_secs(90);

/// An API server with its store.
pub(super) struct CaseServer<'a> {
    pub(super) side: Side,
    programs: &'a Programs,
    api: Api,
    flags: String,
    // Fields are dropped in order, so the store and the folder outlive the API server.
    pub(super) store: CaseStore,
    _folder: TempDir,
}

impl<'a> CaseServer<'a> {
    /// Starts a server with the `flags`, `file` and `issuer` lines of a file of cases.
    pub(super) async fn start(
        programs: &'a Programs,
        fixtures: &mut CaseFixtures,
        text: &str,
        mode: RecordingMode,
    ) -> Result<Self> {
        let root = tempfile::tempdir()?;
        let folder = root.path().join(NAME);
        std::fs::create_dir(&folder)?;
        fixtures.write_files(&folder)?;
        let mut flags = String::new();
        for line in text.lines() {
            match split_word(line) {
                ("flags", rest) => flags.extend([" ", &fixtures.expand(rest)]),
                ("issuer", path) => fixtures.serve_issuer(path)?,
                ("file", rest) => {
                    let (name, content) = split_word(rest);
                    append_line(&folder.join(name), &fixtures.expand(content))?;
                }
                _ => {}
            }
        }
        let (api, store) = match mode {
            RecordingMode::Replay => (Api::Engram, Store::Engram),
            RecordingMode::Record | RecordingMode::Check => (Api::Upstream, Store::Etcd),
        };
        let can_disconnect = text.lines().any(|line| line == "disconnect");
        let store = CaseStore::start(programs, &folder, store, can_disconnect).await?;
        let endpoint = &store.endpoint;
        let list = Vec::from_iter(flags.split_whitespace());
        let side = Side::join(programs, root.path(), NAME, api, Vec::new(), endpoint, &list).await;
        let side = side.with_context(|| format!("the store's log:\n{}", store.process.tail()))?;
        Ok(Self { side, programs, api, flags, store, _folder: root })
    }

    /// Returns the path of a file in the server's working directory.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.side.folder.join(name)
    }

    /// Replaces the API server with a new process, which has these flags, or else the first ones.
    pub(super) async fn restart(&mut self, flags: &str) -> Result<()> {
        self.side.processes.clear();
        let flags = if flags.is_empty() { &self.flags } else { flags };
        let process = self.spawn(self.side.port, flags)?;
        self.side.processes.push(process);
        self.side.wait_ready().await
    }

    /// Starts a second API server, and reports whether it serves requests or exits with an error.
    /// Also returns the end of its log.
    pub(super) async fn try_flags(&self, flags: &str) -> Result<(&'static str, String)> {
        let port = free_ports(1)?[0];
        // Generating a serving certificate would take longer than the rest of a failed start.
        let mut process = self.spawn(port, &format!("--cert-dir=trial-certs {flags}"))?;
        let client = Client::new(port, TOKEN)?;
        let poll = async || match process.status().map_err(|error| error.to_string())? {
            Some(status) if matches!(status.code(), Some(1 | 2)) => Ok("rejected"),
            Some(_) => Ok("crashed"),
            None => match client.send("GET", "/livez", &[], Bytes::new()).await {
                Ok(_) => Ok("starts"),
                Err(error) => Err(error.to_string()),
            },
        };
        let outcome = pause::until(flags, START_TIMEOUT, poll).await?;
        Ok((outcome, process.tail()))
    }

    fn spawn(&self, port: u16, flags: &str) -> Result<Process> {
        let flags = Vec::from_iter(flags.split_whitespace());
        start_api(self.programs, &self.side.folder, self.api, &self.store.endpoint, port, &flags)
    }
}

fn append_line(path: &Path, line: &str) -> Result<()> {
    std::fs::create_dir_all(path.parent().context("a file has no folder")?)?;
    Ok(writeln!(File::options().create(true).append(true).open(path)?, "{line}")?)
}
