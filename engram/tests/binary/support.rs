//! Helpers that run the binary as a process, and simple clients for it.

use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use proto::etcdserverpb as pb;
use rustix::process::{Pid, Signal, kill_process};
use services::etcdserverpb::kv_client::KvClient;
use services::etcdserverpb::lease_client::LeaseClient;
use services::etcdserverpb::watch_client::WatchClient;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tonic::transport::Channel;

/// The timeout for test steps. It is long enough for a loaded machine; a passing test never waits
/// this long.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a free client port for which the ports at +1, +100, +101, +200 and +201 are free too,
/// and +300 for the Kubernetes API.
pub(crate) fn free_ports() -> u16 {
    rig::free_port_with(&[1, 100, 101, 200, 201, 300]).expect("free ports")
}

fn flags(data_dir: &Path, port: u16, cluster: &str) -> [String; 6] {
    let (client, peer) =
        (format!("http://127.0.0.1:{port}"), format!("http://127.0.0.1:{}", port + 1));
    [
        format!("--data-dir={}", data_dir.display()),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--initial-cluster={cluster}"),
    ]
}

/// A running `engram` process.
pub(crate) struct Process {
    pub(crate) child: Child,
    pub(crate) port: u16,
}

pub(crate) fn command(program: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(program);
    command
        .args(args)
        .env_clear()
        // This variable switches a fault on in a build with planted bugs.
        .envs(std::env::var_os("ENGRAM_PLANTED").map(|bug| ("ENGRAM_PLANTED", bug)))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command
}

pub(crate) fn engram() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_engram"))
}

/// Runs `engram` to completion, and returns its exit code, standard output and standard error.
pub(crate) async fn run(args: &[&str]) -> (i32, String, String) {
    let output = command(engram(), args).output().await.expect("it runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code().unwrap_or(-1), text(&output.stdout), text(&output.stderr))
}

impl Process {
    /// Starts `engram dev`, and returns it with its ready message after checking that all
    /// components are running.
    pub(crate) async fn dev(data_dir: &Path, port: u16, more: &[&str]) -> (Self, String) {
        let (dev, text) = Self::dev_allowing_failures(data_dir, port, more).await;
        assert!(!text.contains("not served"), "{text}");
        (dev, text)
    }

    /// Starts `engram dev` and returns it with its ready message, even if some components failed to
    /// start.
    pub(crate) async fn dev_allowing_failures(
        data_dir: &Path,
        port: u16,
        more: &[&str],
    ) -> (Self, String) {
        let (data_dir, client_port) = (data_dir.display().to_string(), port.to_string());
        let kube_port = (port + 300).to_string();
        let mut args = vec!["dev", "--data-dir", &data_dir, "--client-port", &client_port];
        args.extend(["--kube-port", &kube_port]);
        args.extend_from_slice(more);
        let mut child = command(engram(), &args).spawn().expect("it starts");
        let stdout = child.stdout.take().expect("piped");
        let text = until(stdout, "  engram ctl").await;
        (Process { child, port }, text)
    }

    /// Starts a single-member `engram server`, possibly under another program name, and waits until
    /// it is ready.
    pub(crate) async fn server(program: &Path, first: &[&str], data_dir: &Path, port: u16) -> Self {
        let cluster = format!("default=http://127.0.0.1:{}", port + 1);
        let flags = flags(data_dir, port, &cluster);
        let flags = flags.iter().map(String::as_str);
        Self::ready(program, &first.iter().copied().chain(flags).collect::<Vec<_>>(), port).await
    }

    /// Starts one member of a cluster and waits until it is ready, which needs a majority of the
    /// members. Its log file is next to its data directory.
    pub(crate) async fn member(data_dir: &Path, port: u16, name: &str, cluster: &str) -> Self {
        let log = format!("--log-outputs=stderr,{}.log", data_dir.display());
        let flags = flags(data_dir, port, cluster);
        let flags = flags.iter().map(String::as_str);
        let args: Vec<&str> = ["server", "--name", name, &log].into_iter().chain(flags).collect();
        Self::ready(engram(), &args, port).await
    }

    pub(crate) async fn ready(program: &Path, args: &[&str], port: u16) -> Self {
        let mut child = command(program, args).spawn().expect("it starts");
        let stderr = child.stderr.take().expect("piped");
        until(stderr, "ready to serve client requests").await;
        Process { child, port }
    }

    /// Returns the process once it has written a text to its standard error.
    pub(crate) async fn once_logged(mut child: Child, port: u16, wanted: &str) -> Self {
        let stderr = child.stderr.take().expect("piped");
        until(stderr, wanted).await;
        Process { child, port }
    }

    pub(crate) async fn channel(&self) -> Channel {
        let url = format!("http://127.0.0.1:{}", self.port);
        Channel::from_shared(url).expect("a URL").connect().await.expect("the port is open")
    }

    pub(crate) async fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel().await)
    }

    pub(crate) async fn lease(&self) -> LeaseClient<Channel> {
        LeaseClient::new(self.channel().await)
    }

    pub(crate) async fn watch(&self) -> WatchClient<Channel> {
        WatchClient::new(self.channel().await)
    }

    pub(crate) async fn put(&self, key: &str, value: &str) {
        let (key, value) = (key.to_owned().into(), value.to_owned().into());
        let request = pb::PutRequest { key, value, ..Default::default() };
        self.kv().await.put(request).await.expect("accepted");
    }

    pub(crate) async fn get(&self, key: &str) -> Option<String> {
        let request = pb::RangeRequest { key: key.to_owned().into(), ..Default::default() };
        let response = self.kv().await.range(request).await.expect("a response").into_inner();
        let kv = response.kvs.into_iter().next()?;
        Some(String::from_utf8_lossy(&kv.value).into_owned())
    }

    /// Returns the cluster ID and the member ID.
    pub(crate) async fn ids(&self) -> (u64, u64) {
        let request = pb::RangeRequest { key: "a".into(), ..Default::default() };
        let response = self.kv().await.range(request).await.expect("a response").into_inner();
        let header = response.header.expect("a header");
        (header.cluster_id, header.member_id)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let id = self.child.id().expect("it runs");
        let pid = Pid::from_raw(i32::try_from(id).expect("a pid")).expect("a pid");
        kill_process(pid, signal).expect("it can be signalled");
    }

    /// Sends a signal and waits for the process to exit. Returns the exit status and the time that
    /// it took.
    pub(crate) async fn stop(&mut self, signal: Signal) -> (ExitStatus, Duration) {
        let began = Instant::now();
        self.signal(signal);
        let ended = tokio::time::timeout(TIMEOUT, self.child.wait()).await;
        (ended.expect("it ends").expect("it can be waited for"), began.elapsed())
    }

    /// Kills the process without a graceful shutdown.
    pub(crate) async fn kill(&mut self) {
        self.child.kill().await.expect("it can be killed");
    }
}

/// Reads lines up to and including the first that contains `wanted`. Later output is read and
/// discarded.
async fn until(stream: impl tokio::io::AsyncRead + Unpin + Send + 'static, wanted: &str) -> String {
    let mut lines = BufReader::new(stream).lines();
    let mut text = String::new();
    let read = async {
        while let Some(line) = lines.next_line().await.expect("text") {
            text.push_str(&line);
            text.push('\n');
            if line.contains(wanted) {
                return;
            }
        }
        panic!("it ended without {wanted:?}:\n{text}");
    };
    let found = tokio::time::timeout(TIMEOUT, read).await;
    assert!(found.is_ok(), "no {wanted:?} in time:\n{text}");
    let mut rest = lines.into_inner();
    tokio::spawn(async move {
        let mut sink = Vec::new();
        // The rest is unused; reading it keeps the writer from blocking.
        drop(rest.read_to_end(&mut sink).await);
    });
    text
}
