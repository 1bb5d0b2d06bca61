//! Bad-input rows 49, 59 and 60 on running members: mismatched certificates, thousands of short TLS
//! connections, and file descriptor exhaustion.
//!
//! Invariants: another client is served in the meantime, or at the latest when the connections are
//! closed. File descriptors and memory are released.
//!
//! Must not know: how the server accepts connections.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use proto::etcdserverpb as pb;
use rustls::pki_types::ServerName;
use services::etcdserverpb::kv_client::KvClient;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;

use super::{BadInputOutcome, BadInputPlan, guard};
use crate::process::{Member, POLL, Programs, ServerKind, cluster, dial, free_ports};

/// How long short connections are opened, per unit of the plan's scale.
const SHORT_FOR: Duration = Duration::from_millis(1500);
/// The number of concurrent short connections.
const SHORT_AT_A_TIME: usize = 32;
/// The minimum rate of connections for the test to count as load.
const SHORT_PER_SECOND_MIN: u64 = 20;
const GROWTH_BYTES_MAX: u64 = 64 << 20;
/// The member's limit of open files.
const FILES: u64 = 256;
/// The number of puts, each of one megabyte.
const PUTS: u8 = 140;
/// The timeout for operations that should take the member only a moment.
const TIMEOUT: Duration = Duration::from_secs(20);
const READ_WITHIN: Duration = Duration::from_secs(3);

/// Runs all socket cases, each on its own member.
pub(super) async fn run(
    programs: &Programs,
    folder: &Path,
    plan: &BadInputPlan,
    outcome: &mut BadInputOutcome,
) -> Result<()> {
    let result = short_connections(programs, &folder.join("short"), plan).await;
    outcome.check(59, "thousands of short TLS connections", result);
    for (name, flooded_port) in [
        ("no files left for clients", Port::Client),
        ("no files left because of the peers' port", Port::Peer),
    ] {
        let result = exhaust_file_descriptors(programs, &folder.join(name), flooded_port).await;
        outcome.check(60, name, result);
    }
    Ok(())
}

/// Writes a self-signed certificate and its key to files. Returns the server flags for them, and a
/// client configuration that trusts only this certificate.
fn certificate(folder: &Path) -> Result<(Vec<String>, Arc<rustls::ClientConfig>)> {
    let pair = rig::x509::Pair::self_signed("member");
    let (cert_file, key_file) = (folder.join("cert.pem"), folder.join("cert.key"));
    pair.write(&cert_file, &key_file)?;
    let mut tls_config = rig::sockets::client_config(Some(&pair.certificate), None);
    tls_config.alpn_protocols = vec![b"h2".to_vec()];
    let flags = vec![
        format!("--cert-file={}", cert_file.display()),
        format!("--key-file={}", key_file.display()),
    ];
    Ok((flags, Arc::new(tls_config)))
}

async fn short_connections(programs: &Programs, folder: &Path, plan: &BadInputPlan) -> Result<()> {
    std::fs::create_dir_all(folder)?;
    let (flags, tls_config) = certificate(folder)?;
    let tls_port = free_ports(1)?[0];
    let mut member = cluster(programs, ServerKind::Engram, folder, 1, &[])?.remove(0);
    flags.into_iter().for_each(|flag| member.add_argument(flag));
    let both = format!("{},https://127.0.0.1:{tls_port}", member.client_url());
    member.add_argument(format!("--listen-client-urls={both}"));
    member.start()?;
    member.ready().await?;
    let (before, files) = (guard::before(&member).await?, open_files(&member));
    let (connections, began) = (Arc::new(AtomicU64::new(0)), Instant::now());
    let until = began + SHORT_FOR * plan.scale;
    let mut workers = JoinSet::new();
    for _ in 0..SHORT_AT_A_TIME {
        let (connector, connections) =
            (TlsConnector::from(Arc::clone(&tls_config)), Arc::clone(&connections));
        workers.spawn(async move {
            while Instant::now() < until {
                let stream = TcpStream::connect(("127.0.0.1", tls_port)).await?;
                let name = ServerName::try_from("127.0.0.1")?;
                drop(connector.connect(name, stream).await.context("a handshake")?);
                connections.fetch_add(1, Ordering::Relaxed);
            }
            anyhow::Ok(())
        });
    }
    let mut slowest = Duration::ZERO;
    while Instant::now() < until {
        slowest = slowest.max(guard::read(&member).await?);
        crate::pause::pause(10 * POLL).await;
    }
    while let Some(ended) = workers.join_next().await {
        ended??;
    }
    let (connections, seconds) =
        (connections.load(Ordering::Relaxed), began.elapsed().as_secs_f64());
    println!("  {connections} TLS connections in {seconds:.1} s; the slowest read {slowest:?}");
    ensure!(
        connections as f64 / seconds > SHORT_PER_SECOND_MIN as f64,
        "only {connections} connections"
    );
    ensure!(slowest <= READ_WITHIN, "a read took {slowest:?}");
    wait_for_files_to_close(&member, files + 8).await?;
    guard::after(&member, before, GROWTH_BYTES_MAX).await
}

/// Returns the number of files that a member has open.
fn open_files(member: &Member) -> usize {
    let folder = member.pid().map(|pid| format!("/proc/{pid}/fd"));
    folder.and_then(|folder| std::fs::read_dir(folder).ok()).map_or(0, Iterator::count)
}

async fn wait_for_files_to_close(member: &Member, most: usize) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    while open_files(member) > most {
        let open = open_files(member);
        ensure!(Instant::now() < deadline, "{open} files are open, {most} are expected");
        crate::pause::pause(POLL).await;
    }
    Ok(())
}

/// Which port is flooded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Port {
    Client,
    Peer,
}

/// Opens more connections than a member with a low file limit can accept, while a client writes.
/// Once the connections are closed, the member must serve as before.
async fn exhaust_file_descriptors(
    programs: &Programs,
    folder: &Path,
    flooded_port: Port,
) -> Result<()> {
    std::fs::create_dir_all(folder)?;
    let member = &cluster(programs, ServerKind::Engram, folder, 1, &[])?[0];
    let url = member.client_url().to_owned();
    let limited = format!("ulimit -n {FILES}; exec \"$0\" \"$@\"");
    let mut arguments = vec!["-c".to_owned(), limited, programs.engram.display().to_string()];
    arguments.extend(member.arguments().iter().cloned());
    let peer_port = member.arguments().iter().find_map(|flag| {
        flag.strip_prefix("--listen-peer-urls=")?.rsplit(':').next()?.parse().ok()
    });
    let client_port = url.rsplit(':').next().and_then(|port| port.parse::<u16>().ok());
    let mut member = Member::new("sh".into(), arguments, folder.join("log"), url);
    member.start()?;
    member.ready().await?;
    let port = if flooded_port == Port::Client { client_port } else { peer_port };
    let port = port.context("a port")?;
    // A client that connects before the flood.
    let mut kv = KvClient::new(dial(member.client_url()).await?);
    let resident = member.resident_bytes();
    let mut open = Vec::new();
    for _ in 0..2 * FILES {
        let connecting = TcpStream::connect(("127.0.0.1", port));
        // The kernel queues some connections in the backlog; further attempts time out.
        match tokio::time::timeout(Duration::from_millis(200), connecting).await {
            Ok(Ok(stream)) => open.push(stream),
            Ok(Err(_)) | Err(_) => break,
        }
    }
    ensure!(open.len() as u64 > FILES, "only {} connections were made", open.len());
    // Write enough data that the log and the state need new files.
    for number in 0..PUTS {
        let value = vec![number; 1 << 20].into();
        let put = pb::PutRequest { key: "a".into(), value, ..Default::default() };
        let put = tokio::time::timeout(TIMEOUT, kv.put(put)).await;
        put.context("a put hangs")?.with_context(|| format!("put {number}: {}", member.tail()))?;
    }
    drop(open);
    let deadline = Instant::now() + TIMEOUT;
    while guard::read(&member).await.is_err() {
        ensure!(Instant::now() < deadline, "no client is served afterwards");
        crate::pause::pause(POLL).await;
    }
    let grown = member.resident_bytes().saturating_sub(resident);
    ensure!(grown <= 4 * GROWTH_BYTES_MAX, "its memory grew by {} MiB", grown >> 20);
    guard::check_no_panic(&member)?;
    let range = pb::RangeRequest { key: "a".into(), ..Default::default() };
    let read = kv.range(range).await?.into_inner();
    let value = read.kvs.first().map(|pair| pair.value.clone()).unwrap_or_default();
    ensure!(value.first() == Some(&(PUTS - 1)), "the last put is not there");
    member.kill()
}
