//! Describes and starts the members of a store. Engram and etcd take the same flags.

use std::path::{Path, PathBuf};

use tokio::process::Command;

use crate::server::{Server, command};

/// The message that a member logs once it serves, which needs a majority of its cluster.
pub const READY: &str = "ready to serve client requests";

/// The flags of one member. An empty field leaves its flag out.
#[derive(Debug, Clone)]
pub struct MemberSpec {
    /// The member's name.
    pub name: String,
    /// The member's data directory.
    pub data_dir: PathBuf,
    /// The port in `client_url`.
    pub port: u16,
    /// The URL on which the member listens for clients, and which it advertises to them.
    pub client_url: String,
    /// The URL on which the member listens for its peers.
    pub listen_peer_url: String,
    /// The URL that the peers dial, which may be that of a proxy.
    pub peer_url: String,
    /// The names and peer URLs of the founders, which [`form_cluster`] fills in.
    pub initial_cluster: String,
    /// Further arguments. They come last, and so override the other flags.
    pub more: Vec<String>,
}

impl MemberSpec {
    /// Describes a member without an initial cluster. Its data directory is in `folder`.
    #[must_use]
    pub fn new(folder: &Path, name: &str, port: u16, peer_port: u16) -> Self {
        Self {
            name: name.to_owned(),
            data_dir: folder.join(name),
            port,
            client_url: loopback_url(port),
            listen_peer_url: loopback_url(peer_port),
            peer_url: loopback_url(peer_port),
            initial_cluster: String::new(),
            more: Vec::new(),
        }
    }

    /// Describes the only member `n` of a cluster. Its peer port follows its client port.
    #[must_use]
    pub fn single(data_dir: &Path, port: u16) -> Self {
        Self { data_dir: data_dir.to_owned(), ..Self::new(data_dir, "n", port, port + 1) }
            .into_founder()
    }

    /// Describes the members `n0`, `n1` and so on. Each peer port follows its client port.
    #[must_use]
    pub fn cluster(folder: &Path, ports: &[u16]) -> Vec<Self> {
        let describe = |at: usize| Self::new(folder, &format!("n{at}"), ports[at], ports[at] + 1);
        form_cluster((0..ports.len()).map(describe))
    }

    /// Makes the member the only founder of its cluster.
    #[must_use]
    pub fn into_founder(self) -> Self {
        form_cluster([self]).remove(0)
    }

    /// Adds flags, which are split at white space.
    #[must_use]
    pub fn with(mut self, flags: &str) -> Self {
        self.more.extend(flags.split_whitespace().map(str::to_owned));
        self
    }

    /// Sets the scheme of the client URL.
    #[must_use]
    pub fn with_scheme(self, scheme: &str) -> Self {
        Self { client_url: format!("{scheme}://127.0.0.1:{}", self.port), ..self }
    }

    /// Sets both peer URLs, but not the initial cluster.
    #[must_use]
    pub fn with_peer_url(self, url: &str) -> Self {
        Self { listen_peer_url: url.to_owned(), peer_url: url.to_owned(), ..self }
    }

    /// Makes the member write its log to [`Self::log`] too.
    #[must_use]
    pub fn with_log(mut self) -> Self {
        self.more.push(format!("--log-outputs=stderr,{}", self.log().display()));
        self
    }

    /// Returns the path of the log file, which is next to the data directory.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.data_dir.with_added_extension("log")
    }

    /// Returns the flags that a restore needs to create the member's data directory.
    #[must_use]
    pub fn restore_flags(&self) -> Vec<String> {
        format_flags(&[
            ("name", &self.name),
            ("data-dir", &self.data_dir.to_string_lossy()),
            ("initial-advertise-peer-urls", &self.peer_url),
            ("initial-cluster", &self.initial_cluster),
        ])
    }

    /// Returns the flags that start the member.
    #[must_use]
    pub fn flags(&self) -> Vec<String> {
        let listeners = format_flags(&[
            ("listen-client-urls", &self.client_url),
            ("advertise-client-urls", &self.client_url),
            ("listen-peer-urls", &self.listen_peer_url),
        ]);
        [self.restore_flags(), listeners, self.more.clone()].concat()
    }

    /// Returns the member's command. A program that is not named `etcd` gets the word `server`.
    #[must_use]
    pub fn command(&self, program: &Path) -> Command {
        let mut command = command(program, &[]);
        command.args((!program.ends_with("etcd")).then_some("server")).args(self.flags());
        command
    }

    /// Starts the member, and waits until it is [`READY`].
    pub async fn start(&self, program: &Path) -> Server {
        let child = self.command(program).spawn().expect("it starts");
        Server::once_logged(child, self.port, READY).await
    }
}

/// Makes these members the founders of one cluster.
pub fn form_cluster(members: impl IntoIterator<Item = MemberSpec>) -> Vec<MemberSpec> {
    let mut members = Vec::from_iter(members);
    let founders = Vec::from_iter(members.iter().map(|it| format!("{}={}", it.name, it.peer_url)));
    for member in &mut members {
        member.initial_cluster = founders.join(",");
    }
    members
}

/// Returns the plain HTTP URL of a local port.
#[must_use]
pub fn loopback_url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

fn format_flags(flags: &[(&str, &str)]) -> Vec<String> {
    let given = flags.iter().filter(|(_, value)| !value.is_empty());
    given.map(|(name, value)| format!("--{name}={value}")).collect()
}
