//! Runs the servers of `engram cluster` as processes. Command lines are split at white space.

use std::fs::{self, File};
use std::path::PathBuf;

use rustix::process::Signal;
use tempfile::TempDir;
use tokio::process::Command;

use crate::support::*;

/// One machine with its server, which need not be running. Dropping it kills the server.
pub(crate) struct TestServer {
    pub(crate) process: Option<Server>,
    pub(crate) name: String,
    pub(crate) address: &'static str,
    /// The API port. The client port and the peer port follow it.
    pub(crate) port: u16,
    pub(crate) environment: Vec<(&'static str, String)>,
    /// A folder for the server's folder, its output and any files of the test.
    pub(crate) home: TempDir,
}

/// Starts a cluster of the servers `s1` to `sN`. `init_flags` are passed to the first server.
pub(crate) async fn start_cluster<const N: usize>(init_flags: &str) -> [TestServer; N] {
    let mut servers = std::array::from_fn(|index| TestServer::new(&format!("s{}", index + 1)));
    let (first, others) = servers.split_first_mut().expect("at least one server");
    first.start(&format!("init {} {init_flags}", first.flags())).await;
    if others.is_empty() {
        return servers;
    }
    let join = first.invite().await;
    for server in others.iter_mut() {
        server.spawn(&format!("{join} {}", server.flags()));
    }
    for server in others {
        server.wait_until_ready().await;
    }
    servers
}

impl TestServer {
    pub(crate) fn new(name: &str) -> Self {
        Self {
            process: None,
            name: name.to_owned(),
            address: "127.0.0.1",
            port: rig::free_port_with(&[1, 2]).expect("free ports"),
            environment: Vec::new(),
            home: tempfile::tempdir().expect("a folder"),
        }
    }

    pub(crate) fn folder(&self) -> PathBuf {
        self.home.path().join("cluster")
    }

    pub(crate) fn url(&self) -> String {
        format!("https://{}:{}", self.address, self.port)
    }

    /// Returns the flags for the server's name, address and ports.
    pub(crate) fn flags(&self) -> String {
        let (Self { name, address, port, .. }, client, peer) = (self, self.port + 1, self.port + 2);
        format!(
            "--name={name} --address={address} --api-port={port} --client-port={client} \
             --peer-port={peer}"
        )
    }

    /// Returns the start of a line that joins through this server, with a new token.
    pub(crate) async fn invite(&self) -> String {
        format!("join {} --token {}", self.url(), self.ok("token server").await.trim())
    }

    /// Starts `engram cluster LINE` in the background.
    pub(crate) fn spawn(&mut self, line: &str) {
        let file = |name| File::create(self.home.path().join(name)).expect("created");
        let child = self.command(line).stdout(file("stdout")).stderr(file("stderr")).spawn();
        self.process = Some(Server { child: child.expect("it starts"), port: self.port + 1 });
    }

    /// Starts `engram cluster LINE` in the background, and returns its banner.
    pub(crate) async fn start(&mut self, line: &str) -> String {
        self.spawn(line);
        self.wait_until_ready().await
    }

    pub(crate) async fn wait_until_ready(&mut self) -> String {
        wait_until("the banner", async || {
            assert!(!self.has_exited(), "{} has exited", self.name);
            self.read("stdout").contains("Ctrl-C")
        })
        .await;
        self.read("stdout")
    }

    pub(crate) fn has_exited(&mut self) -> bool {
        self.process.as_mut().is_none_or(|it| it.child.try_wait().expect("a child").is_some())
    }

    /// Waits until the background process exits, and returns its exit code.
    pub(crate) async fn wait_for_exit(&mut self) -> Option<i32> {
        self.process.take().expect("it was started").wait_for_exit().await.code()
    }

    /// Stops the server gracefully, and asserts that it succeeds.
    pub(crate) async fn stop(&mut self) {
        self.process.as_ref().expect("it runs").signal(Signal::TERM);
        assert_eq!(self.wait_for_exit().await, Some(0));
    }

    pub(crate) async fn kill(&mut self) {
        self.process.take().expect("it runs").kill().await;
    }

    /// Writes a file in `home`, and returns its path.
    pub(crate) fn write(&self, name: &str, text: &str) -> String {
        let path = self.home.path().join(name);
        fs::write(&path, text).expect("written");
        path.display().to_string()
    }

    /// Returns the advice of `status`, with one line for each finding.
    pub(crate) async fn advice(&self) -> String {
        let status: serde_json::Value = self.run("status -o json").await.1.parse().expect("JSON");
        let texts = status["advice"].as_array().expect("a list").iter();
        Vec::from_iter(texts.filter_map(|it| it.as_str())).join("\n")
    }

    /// Reads a file in `home`, such as the background process's `stdout` or `stderr`.
    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.home.path().join(name)).unwrap_or_default()
    }

    /// Runs `engram cluster LINE`, and returns its exit code and combined output.
    pub(crate) async fn run(&self, line: &str) -> (i32, String) {
        run_combined(&mut self.command(line)).await
    }

    pub(crate) async fn ok(&self, line: &str) -> String {
        let (code, text) = self.run(line).await;
        assert_eq!(code, 0, "{line}:\n{text}");
        text
    }

    /// Asserts that `engram cluster LINE` fails with a message.
    pub(crate) async fn fails(&self, line: &str, message: &str) {
        let (code, text) = self.run(line).await;
        assert!(code != 0 && text.contains(message), "{line}: no {message:?} in:\n{text}");
    }

    /// Runs `engram ctl LINE` as the store's administrator, and asserts that it succeeds. It is
    /// repeated during an election, which a loaded machine can cause at any time.
    pub(crate) async fn ctl(&self, line: &str) -> String {
        let (mut code, mut text) = (0, String::new());
        wait_until("a leader", async || {
            (code, text) = self.ctl_as("store-admin.pem", line).await;
            code == 0 || !(text.contains("E-CTL-014") || text.contains("request timed out"))
        })
        .await;
        assert_eq!(code, 0, "ctl {line}:\n{text}");
        text
    }

    /// Runs `engram ctl LINE` with a certificate from `pki/`.
    pub(crate) async fn ctl_as(&self, pem: &str, line: &str) -> (i32, String) {
        let line = format!(
            "ctl --endpoints=https://{}:{} --cacert=store-ca.crt --cert={pem} --key={pem} \
             --command-timeout=30s {line}",
            self.address,
            self.port + 1
        );
        let mut command = command(engram(), &line.split_whitespace().collect::<Vec<_>>());
        run_combined(command.current_dir(self.folder().join("pki"))).await
    }

    /// Removes a store member, which is possible once the others have been connected for 5 s.
    pub(crate) async fn remove_member(&self, name: &str) {
        wait_until("the removal", async || {
            self.ctl_as("store-admin.pem", &format!("member remove {name}")).await;
            !self.ctl("member list -w json").await.contains(&format!("{name:?}"))
        })
        .await;
    }

    /// Returns the numbers of voters and of learners.
    pub(crate) async fn count_members(&self) -> (usize, usize) {
        let list = self.ctl("member list -w json").await;
        let learners = list.matches(r#""isLearner":true"#).count();
        (list.matches("peerURLs").count() - learners, learners)
    }

    pub(crate) fn kubectl(&self) -> Kubectl {
        Kubectl::new(&self.folder().join("kubeconfig"))
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = command(engram(), &["cluster"]);
        command.args(line.split_whitespace()).env("ENGRAM_CLUSTER_DIR", self.folder());
        command.envs(self.environment.clone()).current_dir(self.home.path());
        command
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let last = rig::tail(&self.home.path().join("stderr"));
            eprintln!("The log of {} ends with:\n{last}", self.name);
        }
    }
}
