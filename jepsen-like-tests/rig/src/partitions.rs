//! TCP proxies between the members. Each member's advertised peer address is a proxy port that
//! forwards to the member, so that a member can be partitioned without privileges.
//!
//! A partitioned member neither receives nor sends. Its connections either stay open and silent, as
//! behind a broken switch, or are closed and refused, as by a machine that is off. All members use
//! the same addresses, so the kernel's socket table is used to find out which member opened a
//! connection. A silent connection keeps its bytes, and delivers them when the partition heals.
//! Several faults can be active at once, and the bytes from one member to another can be delayed.
//!
//! Must not know: what the bytes mean.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::pause::pause;

/// The maximum number of bytes forwarded at a time.
const CHUNK_BYTES: usize = 64 * 1024;
/// The maximum number of chunks that are on their way in one direction of a connection.
const DELAYED_CHUNKS_MAX: usize = 256;
/// How often the kernel's socket table is searched. The table is read in pieces, so a socket can be
/// missed while other sockets open and close.
const TABLE_READS_MAX: usize = 10;

/// A network fault in the connections of one member, or between two members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cut {
    /// All of the member's connections stay open but deliver nothing.
    Silent(usize),
    /// All of the member's connections are closed immediately.
    Refused(usize),
    /// Connections to the member's peer port deliver nothing. Its outgoing connections work.
    PortSilent(usize),
    /// Connections to the member's peer port are closed immediately. Its outgoing connections work.
    PortRefused(usize),
    /// The member's outgoing connections deliver nothing.
    CannotConnect(usize),
    /// The member receives nothing on any connection, but the bytes that it sends arrive.
    ReceivesNothing(usize),
    /// The bytes that the member sends on any connection do not arrive, but it receives.
    SendsNothing(usize),
    /// The connections between two members deliver nothing.
    Apart(usize, usize),
    /// The bytes from the first member to the second arrive this much later, on any connection.
    Delayed(usize, usize, Duration),
}

/// The member that opened a connection, if it is known, and the member that accepted it.
type ConnectionEnds = [Option<usize>; 2];

impl Cut {
    /// Returns whether this fault blocks the bytes for `receiver` on a connection.
    fn blocks(self, ends: ConnectionEnds, receiver: Option<usize>) -> bool {
        match self {
            Self::Silent(member) | Self::Refused(member) => ends.contains(&Some(member)),
            Self::PortSilent(member) | Self::PortRefused(member) => ends[1] == Some(member),
            Self::CannotConnect(member) => ends[0] == Some(member),
            Self::ReceivesNothing(member) => receiver == Some(member),
            Self::Apart(one, other) => ends.contains(&Some(one)) && ends.contains(&Some(other)),
            Self::SendsNothing(member) => ends.contains(&Some(member)) && receiver != Some(member),
            Self::Delayed(..) => false,
        }
    }

    /// Returns how long this fault delays the bytes for `receiver` on a connection.
    fn delay(self, ends: ConnectionEnds, receiver: Option<usize>) -> Duration {
        match self {
            Self::Delayed(from, to, delay)
                if ends.contains(&Some(from)) && receiver == Some(to) =>
            {
                delay
            }
            _ => Duration::ZERO,
        }
    }

    fn closes(self, ends: ConnectionEnds) -> bool {
        matches!(self, Self::Refused(_) | Self::PortRefused(_)) && self.blocks(ends, None)
    }
}

/// The proxies for the peer connections of a cluster.
pub struct PeerProxies {
    ends: Arc<ProxyState>,
    /// One listener task for each member. Dropping this value stops them.
    _listeners: JoinSet<()>,
}

struct ProxyState {
    cut_off: watch::Sender<Vec<Cut>>,
    /// The number of connections that were refused.
    refused: watch::Sender<u64>,
    pids: watch::Sender<Vec<Option<u32>>>,
}

impl PeerProxies {
    /// Starts a proxy for each pair of ports: the port that other members dial, and the port on
    /// which the member listens.
    pub async fn open(ports: &[(u16, u16)]) -> io::Result<Self> {
        let pids = watch::Sender::new(vec![None; ports.len()]);
        let cut_off = watch::Sender::new(Vec::new());
        let refused = watch::Sender::new(0);
        let ends = Arc::new(ProxyState { cut_off, refused, pids });
        let mut listeners = JoinSet::new();
        for (member, (called, listens)) in ports.iter().enumerate() {
            let listener = TcpListener::bind(("127.0.0.1", *called)).await?;
            listeners.spawn(listen(listener, *listens, member, Arc::clone(&ends)));
        }
        Ok(Self { ends, _listeners: listeners })
    }

    /// Records a member's current process id.
    pub fn set_pid(&self, member: usize, pid: Option<u32>) {
        self.ends.pids.send_modify(|pids| pids[member] = pid);
    }

    /// Applies a network fault, or heals the network if `cut` is `None`.
    pub fn cut_off(&self, cut: Option<Cut>) {
        self.set_cuts(Vec::from_iter(cut));
    }

    /// Replaces the active network faults.
    pub fn set_cuts(&self, cuts: Vec<Cut>) {
        self.ends.cut_off.send_replace(cuts);
    }

    /// Refuses a member's connections, and waits until the other members have tried to connect
    /// `calls` times.
    pub async fn refuse(&self, member: usize, calls: u64) {
        let mut refused = self.ends.refused.subscribe();
        let enough = *refused.borrow() + calls;
        self.cut_off(Some(Cut::Refused(member)));
        // An error means that the proxies are shutting down.
        refused.wait_for(|refused| *refused >= enough).await.map(drop).unwrap_or_default();
    }
}

async fn listen(listener: TcpListener, to_port: u16, to: usize, ends: Arc<ProxyState>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, caller)) = listener.accept().await {
        if ends.cut_off.borrow().contains(&Cut::Refused(to)) {
            ends.refused.send_modify(|calls| *calls += 1);
            continue;
        }
        let mut pids = ends.pids.subscribe();
        let Ok(called) = stream.local_addr() else { continue };
        let from = find_socket_owner((caller.port(), called.port()), &pids.borrow_and_update());
        let members = [from, Some(to)];
        let cut_off = ends.cut_off.subscribe();
        // Errors on a proxied connection are ignored, because the members reconnect.
        connections.spawn(async move {
            tokio::select! {
                biased;
                () = wait_until_refused(cut_off.clone(), members) => {}
                // A partition would miss a connection from an unknown process. Close it when the
                // PIDs change, so that the process reconnects and is identified.
                Ok(()) = pids.changed(), if members[0].is_none() => {}
                result = forward(stream, to_port, members, cut_off) => drop(result),
            }
        });
        while connections.try_join_next().is_some() {}
    }
}

/// Waits until connections between these members are refused.
async fn wait_until_refused(mut cut_off: watch::Receiver<Vec<Cut>>, members: ConnectionEnds) {
    let refuses = |cuts: &Vec<Cut>| cuts.iter().any(|cut| cut.closes(members));
    if cut_off.wait_for(refuses).await.is_err() {
        // The sender is dropped with the cluster, which also stops this task.
        std::future::pending::<()>().await;
    }
}

/// Forwards bytes in both directions, pausing while a partition blocks them.
async fn forward(
    from: TcpStream,
    to_port: u16,
    members: ConnectionEnds,
    mut cut_off: watch::Receiver<Vec<Cut>>,
) -> io::Result<()> {
    wait_for_line(&mut cut_off, members, members[1]).await?;
    let to = TcpStream::connect(("127.0.0.1", to_port)).await?;
    from.set_nodelay(true)?;
    to.set_nodelay(true)?;
    let ((from_read, from_write), (to_read, to_write)) = (from.into_split(), to.into_split());
    tokio::try_join!(
        forward_one_way(from_read, to_write, (members, members[1]), cut_off.clone()),
        forward_one_way(to_read, from_write, (members, members[0]), cut_off),
    )?;
    Ok(())
}

async fn forward_one_way(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    (members, receiver): (ConnectionEnds, Option<usize>),
    mut cut_off: watch::Receiver<Vec<Cut>>,
) -> io::Result<()> {
    let (queue, mut queued) = mpsc::channel(DELAYED_CHUNKS_MAX);
    let mut cuts_at_arrival = cut_off.clone();
    let receive = async {
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            let read = from.read(&mut chunk).await?;
            wait_for_line(&mut cut_off, members, receiver).await?;
            let delay: Duration =
                cut_off.borrow().iter().map(|cut| cut.delay(members, receiver)).sum();
            let delayed = (Instant::now() + delay, chunk[..read].to_vec());
            if queue.send(delayed).await.is_err() || read == 0 {
                return Ok(());
            }
        }
    };
    let deliver = async {
        while let Some((arrival, chunk)) = queued.recv().await {
            let wait = arrival.saturating_duration_since(Instant::now());
            if !wait.is_zero() {
                pause(wait).await;
            }
            wait_for_line(&mut cuts_at_arrival, members, receiver).await?;
            if chunk.is_empty() {
                break;
            }
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(receive, deliver).map(drop)
}

async fn wait_for_line(
    cut_off: &mut watch::Receiver<Vec<Cut>>,
    members: ConnectionEnds,
    receiver: Option<usize>,
) -> io::Result<()> {
    let is_there = |cuts: &Vec<Cut>| !cuts.iter().any(|cut| cut.blocks(members, receiver));
    cut_off.wait_for(is_there).await.map(drop).map_err(io::Error::other)
}

/// Returns the member whose process owns the socket with these local and remote ports.
fn find_socket_owner(ports: (u16, u16), pids: &[Option<u32>]) -> Option<usize> {
    let inode = (0..TABLE_READS_MAX).find_map(|_| {
        let table = std::fs::read_to_string("/proc/net/tcp").ok()?;
        find_inode(&table, ports).map(str::to_owned)
    })?;
    let socket = format!("socket:[{inode}]");
    pids.iter().position(|pid| pid.is_some_and(|pid| has_file(pid, &socket)))
}

/// Returns the inode of a socket from the kernel's table. Both ports are compared, because
/// connections to different ports can share a local port.
fn find_inode(table: &str, (local, remote): (u16, u16)) -> Option<&str> {
    let [local, remote] = [local, remote].map(|port| format!("0100007F:{port:04X}"));
    table.lines().find_map(|line| {
        let mut fields = line.split_whitespace().skip(1);
        let is_wanted = fields.next()? == local && fields.next()? == remote;
        // The inode follows six fields: the state, the queues, the timer, the retries, the user and
        // the timeout.
        is_wanted.then(|| fields.nth(6))?
    })
}

fn has_file(pid: u32, name: &str) -> bool {
    let Ok(files) = std::fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    files
        .flatten()
        .any(|file| std::fs::read_link(file.path()).is_ok_and(|to| to.as_os_str() == name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sockets_with_the_same_local_port_are_distinguished() {
        let table = "0: 0100007F:A000 0100007F:0001 06 0:0 03:0 0 0 0 0 3\n\
                     1: 0100007F:A000 0100007F:0002 01 0:0 00:0 0 0 0 4711 1";
        assert_eq!(find_inode(table, (0xA000, 2)), Some("4711"));
        assert_eq!(find_inode(table, (0xA000, 3)), None);
    }

    #[tokio::test]
    async fn delay_applies_to_one_direction_and_combines_with_a_cut() {
        const DELAY: Duration = Duration::from_millis(200);
        let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let listens = server.local_addr().expect("bound").port();
        let called = crate::free_ports(1).expect("a port")[0];
        let proxies = PeerProxies::open(&[(called, listens), (0, 1)]).await.expect("open");
        proxies.set_pid(1, Some(std::process::id()));
        let mut client =
            TcpStream::connect(("127.0.0.1", called)).await.expect("the proxy accepts");
        let (mut stream, _) = server.accept().await.expect("connected");
        proxies.set_cuts(vec![Cut::Delayed(1, 0, DELAY), Cut::SendsNothing(0)]);
        let began = Instant::now();
        stream.write_all(b"b").await.expect("written");
        client.write_all(b"a").await.expect("written");
        assert_eq!(stream.read_u8().await.expect("read"), b'a');
        assert!(began.elapsed() >= DELAY);
        let mut held = std::pin::pin!(client.read_u8());
        assert!(futures::poll!(&mut held).is_pending());
        proxies.set_cuts(vec![Cut::Delayed(1, 0, Duration::from_secs(3600))]);
        assert_eq!(crate::pause::in_time("the held byte", held).await.expect("read"), b'b');
    }

    #[tokio::test]
    async fn proxy_forwards_nothing_while_a_member_is_partitioned() {
        let server = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let listens = server.local_addr().expect("bound").port();
        let called = crate::free_ports(1).expect("a port")[0];
        let proxies = PeerProxies::open(&[(called, listens), (0, 1)]).await.expect("open");
        // The test process acts as the second member.
        proxies.set_pid(1, Some(std::process::id()));
        proxies.cut_off(Some(Cut::Silent(1)));
        let mut client =
            TcpStream::connect(("127.0.0.1", called)).await.expect("the proxy accepts");
        client.write_all(b"a").await.expect("written");
        let mut accept = std::pin::pin!(server.accept());
        assert!(futures::poll!(&mut accept).is_pending());
        proxies.cut_off(None);
        let (mut stream, _) = accept.await.expect("connected");
        assert_eq!(stream.read_u8().await.expect("read"), b'a');
        proxies.cut_off(Some(Cut::Silent(1)));
        client.write_all(b"b").await.expect("written");
        proxies.cut_off(Some(Cut::Silent(0)));
        proxies.cut_off(None);
        assert_eq!(stream.read_u8().await.expect("read"), b'b');
        proxies.cut_off(Some(Cut::Refused(1)));
        assert_eq!(stream.read(&mut [0]).await.expect("its other end closes it"), 0);
        let mut refused =
            TcpStream::connect(("127.0.0.1", called)).await.expect("the proxy accepts");
        assert_eq!(refused.read(&mut [0]).await.unwrap_or(0), 0);
    }
}
