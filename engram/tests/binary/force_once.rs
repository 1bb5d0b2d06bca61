//! Tests that `--force-new-cluster` takes effect only once, even if it stays in a unit file.

use std::path::PathBuf;

use rustix::process::Signal;
use tempfile::TempDir;

use crate::ctl::ctl;
use crate::members::join;
use crate::support::*;

const FORCE: &str = "--force-new-cluster";
const IGNORED: &str = "ignoring --force-new-cluster";

/// The member that is started with `--force-new-cluster`.
struct Survivor {
    folder: TempDir,
    port: u16,
}

impl Survivor {
    fn new() -> Self {
        Self { folder: tempfile::tempdir().expect("a folder"), port: free_ports() }
    }

    fn data_dir(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// Starts the member, and waits for a line of its log.
    async fn start(&self, flag: &str, line: &str) -> Server {
        let spec = MemberSpec::single(&self.data_dir(), self.port).with(flag);
        let child = spec.command(engram()).spawn().expect("it starts");
        Server::once_logged(child, self.port, line).await
    }

    async fn ctl(&self, line: &str) -> String {
        ctl(&format!("--endpoints=127.0.0.1:{}", self.port), line).await
    }

    /// Adds a member, and returns once the new member has applied a write.
    async fn add_member(&self) -> Server {
        let port = free_ports();
        let (urls, own) = (format!("http://127.0.0.1:{}", port + 1), self.port + 1);
        self.ctl(&format!("member add other --peer-urls={urls}")).await;
        let variables = [
            ("ETCD_NAME", "other".to_owned()),
            ("ETCD_INITIAL_CLUSTER", format!("n=http://127.0.0.1:{own},other={urls}")),
            ("ETCD_INITIAL_CLUSTER_STATE", "existing".to_owned()),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value));
        let other = join(self.folder.path(), port, variables.into()).await;
        other.put("key", "kept").await;
        other
    }

    /// Waits until the member serves clients, and returns the size of its cluster.
    async fn cluster_size(&self) -> usize {
        let line = format!("ctl --endpoints=127.0.0.1:{} member list -o simple", self.port);
        retry("the member serves", async || {
            let (code, out, error) = run_line(&line).await;
            anyhow::ensure!(code == 0, error);
            Ok(out.lines().count())
        })
        .await
    }

    /// Forces a new cluster, then adds a second member. Returns both members.
    async fn force_and_repair(&self) -> (Server, Server) {
        self.start("", "ready to serve").await.stop(Signal::TERM).await;
        let forced = self.start(FORCE, "forcing a new cluster").await;
        assert_eq!(self.cluster_size().await, 1);
        (forced, self.add_member().await)
    }
}

#[tokio::test]
async fn leftover_force_new_cluster_flag_is_ignored_on_restart() {
    let survivor = Survivor::new();
    let (mut forced, mut other) = survivor.force_and_repair().await;
    forced.kill().await;
    forced = survivor.start(FORCE, IGNORED).await;
    assert_eq!(survivor.cluster_size().await, 2);
    assert_eq!(other.get("key").await.as_deref(), Some("kept"));

    // In the next disaster, the operator follows the instructions in the log.
    other.kill().await;
    forced.kill().await;
    survivor.start(FORCE, IGNORED).await.kill().await;
    survivor.start("", "will take effect when it is next given").await.kill().await;
    forced = survivor.start(FORCE, "forcing a new cluster").await;
    assert_eq!(survivor.cluster_size().await, 1);
    assert_eq!(forced.get("key").await.as_deref(), Some("kept"));
}

/// Earlier releases kept no record of the flag.
#[tokio::test]
async fn force_new_cluster_is_not_repeated_if_an_earlier_release_applied_it() {
    let survivor = Survivor::new();
    let (mut forced, mut other) = survivor.force_and_repair().await;
    other.kill().await;
    forced.kill().await;
    let record = survivor.data_dir().join("member/raft/force-new-cluster");
    std::fs::remove_file(record).expect("every start writes it");
    survivor.start(FORCE, "has forced a new cluster already").await;
}

#[tokio::test]
async fn leftover_force_new_cluster_flag_does_not_split_a_restored_cluster() {
    let survivor = Survivor::new();
    let mut member = survivor.start("", "ready to serve").await;
    let snapshot = survivor.folder.path().join("backup.db").display().to_string();
    survivor.ctl(&format!("snapshot save {snapshot}")).await;
    member.kill().await;
    std::fs::remove_dir_all(survivor.data_dir()).expect("removed");
    let [own, other] = [1, 101].map(|more| format!("http://127.0.0.1:{}", survivor.port + more));
    let line = format!(
        "util snapshot restore {snapshot} --data-dir={} --name=n \
         --initial-advertise-peer-urls={own} --initial-cluster=n={own},other={other}",
        survivor.data_dir().display()
    );
    let (code, _, error) = run_line(&line).await;
    assert_eq!(code, 0, "{error}");
    survivor.start(FORCE, IGNORED).await;
}
