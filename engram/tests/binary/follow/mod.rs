//! Tests a cluster that follows another one, and `ctl migrate`.

mod migrate;
mod standby;
mod switch;

use futures::{StreamExt as _, stream};
use proto::etcdserverpb as pb;

use crate::support::*;

/// A cluster of one member, and the commands for it.
struct Side {
    shell: Shell,
    process: Server,
    /// Flags for each `ctl` command.
    login: &'static str,
}

impl Side {
    async fn engram(flags: &str) -> Self {
        let shell = Shell::new();
        Self { process: shell.member(&[free_ports()], 0, flags).await, shell, login: "" }
    }

    async fn etcd() -> Self {
        let shell = Shell::new();
        let spec = MemberSpec::single(&shell.path("etcd"), free_ports()).with("--unsafe-no-fsync");
        Self { process: spec.start(&etcd()).await, shell, login: "" }
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.process.port)
    }

    fn follow_flags(&self, more: &str) -> String {
        format!("--follow={} {more}", self.url())
    }

    /// Starts a cluster that follows this one, and waits for the copy.
    async fn follower(&self, flags: &str) -> Self {
        let follower = Self { login: self.login, ..Self::engram(&self.follow_flags(flags)).await };
        follower.until("follow status --wait", "following: ").await;
        follower
    }

    async fn start_again(&mut self, flags: &str) {
        self.process = self.shell.member(&[self.process.port], 0, flags).await;
    }

    /// Restores a snapshot of `from` into this cluster's data directory.
    async fn restore(&mut self, from: &Self, flags: &str) {
        self.process.kill().await;
        std::fs::remove_dir_all(self.shell.path("n0.etcd")).expect("it exists");
        self.shell.ok(&from.line("snapshot save s.db")).await;
        self.shell
            .ok(&format!(
                "util import s.db --data-dir n0.etcd {} {flags}",
                identity(&[self.process.port], 0)
            ))
            .await;
        self.start_again("").await;
    }

    fn line(&self, words: &str) -> String {
        format!("ctl -w simple --endpoints={} {} {words}", self.url(), self.login)
    }

    async fn ok(&self, words: &str) -> String {
        self.shell.ok(&self.line(words)).await
    }

    /// Runs commands that are separated by semicolons.
    async fn all(&self, commands: &str) {
        for words in commands.split(';') {
            self.ok(words).await;
        }
    }

    async fn fails(&self, words: &str, message: &str) {
        self.shell.fails(&self.line(words), message).await;
    }

    async fn until(&self, words: &str, wanted: &str) {
        self.shell.until(&self.line(words), wanted).await;
    }

    async fn grant(&self, id: i64, ttl: i64) {
        self.process
            .lease()
            .await
            .lease_grant(pb::LeaseGrantRequest { id, ttl })
            .await
            .expect("granted");
    }

    /// Writes keys in one revision each, of which every second has the lease.
    async fn fill(&self, prefix: &str, count: i64, lease: i64) {
        let kv = self.process.kv().await;
        stream::iter(0..count)
            .for_each_concurrent(64, async |number| {
                let key = format!("{prefix}{number:05}").into();
                let put = pb::PutRequest {
                    key,
                    value: "v".into(),
                    lease: number % 2 * lease,
                    ..Default::default()
                };
                kv.clone().put(put).await.expect("accepted");
            })
            .await;
    }

    /// Waits until this cluster has the revision and the hash of another.
    async fn until_equal(&self, other: &Self) {
        let hash = async |it: &Self| {
            let (is_ok, text) = it.shell.run(&it.line("endpoint hashkv")).await;
            is_ok.then(|| text.replace(&it.url(), ""))
        };
        wait_until("equal hashes", async || {
            hash(self).await.zip(hash(other).await).is_some_and(|(a, b)| a == b)
        })
        .await;
    }
}
