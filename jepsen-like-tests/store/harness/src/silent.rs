//! Opens thousands of connections that send nothing, over TCP and TLS, including some that stall in
//! the middle of a handshake.
//!
//! Invariants: all measurements are printed; while the connections are open, every put succeeds,
//! the member's memory grows by a bounded amount per connection, and the server closes each
//! connection.
//!
//! Must not know: how the server achieves that.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use proto::etcdserverpb::PutRequest;
use services::etcdserverpb::kv_client::KvClient;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::process::{Member, Programs, ServerKind, cluster, dial, free_ports};

/// The maximum memory per silent connection, in bytes. It covers a task, a timer and the state of a
/// partial handshake.
const BYTES_PER_CONNECTION_MAX: u64 = 12 * 1024;
/// The allowance for unrelated memory growth of the member during the test, in bytes.
const BYTES_SLACK: u64 = 48 * 1024 * 1024;
/// The time within which the server must close a silent connection. Its deadlines are 10 s, and the
/// rest is margin for a loaded machine.
const CUT_OFF_WITHIN: Duration = Duration::from_secs(25);
/// The time within which a put must complete beside the silent connections.
const PUT_WITHIN: Duration = Duration::from_secs(2);
/// The number of file descriptors reserved for uses other than the silent connections. A member
/// keeps up to 2,048 from its clients, and at its limit a put waits for a connection to close.
const FILES_RESERVED: u64 = 2_200;

/// The kinds of silent connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Silence {
    /// A connection to the plaintext port that sends nothing.
    Clear,
    /// A connection to the TLS port that sends nothing.
    Tls,
    /// A connection to the TLS port whose handshake stalls after the first bytes.
    HalfHello,
}

/// The beginning of a TLS record with a ClientHello of 512 bytes.
const HELLO_BEGINS: [u8; 9] = [0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc];

/// The result of the silent-connections suite.
#[derive(Debug)]
pub struct SilenceOutcome {
    /// The number of checks that passed.
    pub passed: u64,
    /// The descriptions of the checks that failed.
    pub findings: Vec<String>,
}

/// Runs the suite with `connections` silent connections on the plaintext port and as many on a TLS
/// port.
pub async fn run(programs: &Programs, folder: &Path, connections: usize) -> Result<SilenceOutcome> {
    let connections = cap_to_file_limit(connections);
    let tls_port = free_ports(1)?[0];
    let mut member = start(programs, folder, tls_port).await?;
    let clear_port = port_of(member.client_url())?;
    let before = member.resident_bytes();

    let mut open = JoinSet::new();
    let opening = Instant::now();
    for at in 0..connections {
        let silence = if at % 2 == 0 { Silence::Tls } else { Silence::HalfHello };
        open.spawn(hold(clear_port, Silence::Clear));
        open.spawn(hold(tls_port, silence));
        // Open the connections in batches, so that the listeners' backlogs do not overflow.
        if at % 256 == 255 {
            tokio::task::yield_now().await;
        }
    }
    let (slowest, peak) = measure_puts(&member, opening + Duration::from_secs(6)).await?;
    let mut held = ConnectionTally::default();
    while let Some(ended) = open.join_next().await {
        held.add(ended?);
    }
    let grown = peak.saturating_sub(before);
    let number = 2 * connections as u64;
    println!(
        "silent: {number} connections (half TLS, half of those with a begun handshake), {} cut off, \
         the last after {:.1} s; the slowest put {} ms; memory {} MiB before, {} MiB with them, {} \
         bytes each",
        held.cut_off,
        held.longest.as_secs_f64(),
        slowest.as_millis(),
        before >> 20,
        peak >> 20,
        grown / number.max(1),
    );
    let served_after = put(member.client_url()).await.is_ok();
    let checks = [
        (held.refused == 0, format!("{} connections were not accepted", held.refused)),
        (held.left == 0, format!("{} connections were not cut off in time", held.left)),
        (slowest <= PUT_WITHIN, format!("a put took {slowest:?}")),
        (
            grown <= number * BYTES_PER_CONNECTION_MAX + BYTES_SLACK,
            format!("memory grew by {grown} bytes"),
        ),
        (served_after, "no put succeeds afterwards".to_owned()),
    ];
    let passed = checks.iter().filter(|(held, _)| *held).count() as u64;
    let findings = checks.into_iter().filter(|(held, _)| !held).map(|(_, text)| text).collect();
    member.kill()?;
    Ok(SilenceOutcome { passed, findings })
}

/// Caps the number of connections per port to fit the open file limit, which the member inherits.
fn cap_to_file_limit(wanted: usize) -> usize {
    let files = rig::raise_file_limit();
    let reserved = FILES_RESERVED.min(files / 4 * 3);
    let each = usize::try_from((files - reserved) / 2).unwrap_or(usize::MAX);
    if each < wanted {
        println!("silent: only {each} of each kind, since {files} files may be open");
    }
    wanted.min(each)
}

async fn start(programs: &Programs, folder: &Path, tls_port: u16) -> Result<Member> {
    let mut member = cluster(programs, ServerKind::Engram, folder, 1, &["--auto-tls"])?.remove(0);
    let both = format!("{},https://127.0.0.1:{tls_port}", member.client_url());
    member.add_argument(format!("--listen-client-urls={both}"));
    member.start()?;
    member.ready().await?;
    Ok(member)
}

fn port_of(url: &str) -> Result<u16> {
    let port = url.rsplit(':').next().and_then(|port| port.parse().ok());
    port.with_context(|| format!("{url} has no port"))
}

/// How one connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConnectionEnd {
    Refused,
    CutOff(Duration),
    Left,
}

#[derive(Debug, Default)]
struct ConnectionTally {
    refused: u64,
    cut_off: u64,
    left: u64,
    longest: Duration,
}

impl ConnectionTally {
    fn add(&mut self, end: ConnectionEnd) {
        match end {
            ConnectionEnd::Refused => self.refused += 1,
            ConnectionEnd::Left => self.left += 1,
            ConnectionEnd::CutOff(after) => {
                self.cut_off += 1;
                self.longest = self.longest.max(after);
            }
        }
    }
}

/// Opens a silent connection and waits until the server closes it.
async fn hold(port: u16, silence: Silence) -> ConnectionEnd {
    let Ok(mut stream) = TcpStream::connect(("127.0.0.1", port)).await else {
        return ConnectionEnd::Refused;
    };
    if silence == Silence::HalfHello && stream.write_all(&HELLO_BEGINS).await.is_err() {
        return ConnectionEnd::Refused;
    }
    let since = Instant::now();
    let mut bytes = [0; 64];
    let end = async {
        // Both a clean close and a reset count as closed. A TLS alert may arrive first.
        while stream.read(&mut bytes).await.is_ok_and(|read| read > 0) {}
    };
    match tokio::time::timeout(CUT_OFF_WITHIN, end).await {
        Ok(()) => ConnectionEnd::CutOff(since.elapsed()),
        Err(_) => ConnectionEnd::Left,
    }
}

async fn put(url: &str) -> Result<Duration> {
    let mut kv = KvClient::new(dial(url).await?);
    let began = Instant::now();
    let request = PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() };
    kv.put(request).await?;
    Ok(began.elapsed())
}

/// Sends sequential puts on separate connections until the deadline. Returns the slowest put's
/// latency and the member's peak memory.
async fn measure_puts(member: &Member, until: Instant) -> Result<(Duration, u64)> {
    let mut slowest = Duration::ZERO;
    let mut peak = 0;
    while Instant::now() < until {
        slowest = slowest.max(put(member.client_url()).await?);
        peak = peak.max(member.resident_bytes());
        crate::pause::pause(Duration::from_millis(50)).await;
    }
    Ok((slowest, peak))
}
