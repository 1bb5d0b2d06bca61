//! Starts a dedicated etcd process for a test.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use engram_api_storage::storage::Storage;
use rig::Process;
use tempfile::TempDir;

/// A running etcd process, which is stopped when the test ends.
pub(crate) struct Etcd {
    process: Process,
    program: PathBuf,
    dir: TempDir,
    ports: Vec<u16>,
}

impl Etcd {
    /// Starts etcd on free ports.
    pub(crate) fn start() -> Etcd {
        let program = rig::peers_with(&["etcd"]).join("etcd");
        let dir = tempfile::tempdir().expect("a directory");
        let ports = rig::free_ports(2).expect("free ports");
        let process = spawn(&program, &dir, &ports);
        Etcd { process, program, dir, ports }
    }

    /// Returns etcd's client URL.
    pub(crate) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports[0])
    }

    /// Waits until etcd serves requests.
    pub(crate) async fn ready(&self, storage: &dyn Storage) {
        let end = Instant::now() + Duration::from_secs(30);
        while let Err(error) = storage.current_revision().await {
            assert!(Instant::now() < end, "etcd does not respond: {error}");
        }
    }

    /// Kills etcd without a graceful shutdown.
    pub(crate) fn kill(&mut self) {
        self.process.kill().expect("it runs");
    }

    /// Restarts etcd with its existing data directory.
    pub(crate) fn restart(&mut self) {
        self.process = spawn(&self.program, &self.dir, &self.ports);
    }
}

fn spawn(program: &Path, dir: &TempDir, ports: &[u16]) -> Process {
    let spec = rig::member::MemberSpec::new(dir.path(), "a", ports[0], ports[1]).into_founder();
    let mut command = Command::new(program);
    command.args(spec.with("--log-level=error --unsafe-no-fsync").flags());
    Process::start("etcd", command, &dir.path().join("log")).expect("etcd starts")
}
