//! Allocates free loopback ports for the servers that tests start.
//!
//! Invariants: a process never allocates a port twice, nor one that another running process has
//! allocated. No port is in Linux's ephemeral range (from 32768),
//! where an outgoing connection could take it before the server listens. Probing a port
//! never listens on it, because a program that another thread spawns at that moment would inherit
//! the listener while it starts.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{self as unix, UnixDatagram};
use std::sync::{Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, bail};
use socket2::{Domain, Socket, Type};

/// The first port to allocate. The range lies above common default ports and below Kubernetes'
/// NodePort range.
const FIRST: u16 = 10_000;
const COUNT: u16 = 20_000;
/// A process reserves ports in blocks of this size.
const BLOCK: u16 = 64;

/// Controllers that are started without `--secure-port` take this port whenever it is free.
const CONTROLLERS_PORT: u16 = 10_257;

/// The ports that this process has allocated, and the next port to try.
struct Draws {
    drawn: BTreeSet<u16>,
    next: u16,
    /// For each reserved block, a socket with the block's name. Like a port, an abstract name is
    /// unique in its network namespace, and is released however the process ends.
    blocks: BTreeMap<u16, UnixDatagram>,
}

impl Draws {
    fn starting_at(next: u16) -> Self {
        Self { drawn: [CONTROLLERS_PORT].into(), next, blocks: BTreeMap::new() }
    }

    fn draw(&mut self, higher: &[u16]) -> Result<u16> {
        for _ in 0..COUNT {
            let port = FIRST + self.next;
            self.next = (self.next + 1) % COUNT;
            let all: Vec<u16> = [0].iter().chain(higher).map(|more| port + more).collect();
            if all
                .iter()
                .all(|&it| !self.drawn.contains(&it) && self.reserve(it) && is_port_free(it))
            {
                self.drawn.extend(all);
                return Ok(port);
            }
        }
        bail!("none of the ports from {FIRST} on is free")
    }

    /// Reserves the block of a port. Returns false if another process has it.
    fn reserve(&mut self, port: u16) -> bool {
        let Entry::Vacant(block) = self.blocks.entry(port / BLOCK) else { return true };
        unix::SocketAddr::from_abstract_name(format!("engram-test-ports-{}", block.key()))
            .and_then(|name| UnixDatagram::bind_addr(&name))
            .map(|socket| block.insert(socket))
            .is_ok()
    }
}

static DRAWS: Mutex<Option<Draws>> = Mutex::new(None);

/// Allocates `count` ports that no process is listening on.
///
/// *Errors*: fewer than `count` ports are free.
pub fn free_ports(count: usize) -> Result<Vec<u16>> {
    (0..count).map(|_| free_port_with(&[])).collect()
}

/// A free port for which the ports at the offsets in `higher` are free too.
///
/// *Errors*: no such port is free.
pub fn free_port_with(higher: &[u16]) -> Result<u16> {
    let mut draws = DRAWS.lock().unwrap_or_else(PoisonError::into_inner);
    draws.get_or_insert_with(|| Draws::starting_at(random_offset())).draw(higher)
}

/// Returns whether a port is free. The probe binds with `SO_REUSEADDR` and does not listen, so it
/// never blocks a server.
fn is_port_free(port: u16) -> bool {
    let bind = || {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into())
    };
    bind().is_ok()
}

/// Returns a pseudo-random starting offset, so that a port is seldom reused soon after its release.
fn random_offset() -> u16 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let mixed = u64::from(now.subsec_nanos()) ^ (u64::from(std::process::id()) << 20);
    // The remainder is below `COUNT`, so it fits a `u16`.
    u16::try_from(mixed % u64::from(COUNT)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn ports_drawn_together_are_free_and_differ() {
        let mut ports = free_ports(8).expect("drawn");
        for port in &ports {
            TcpListener::bind(("127.0.0.1", *port)).expect("free");
        }
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 8);
    }

    #[test]
    fn two_processes_never_get_the_same_port() {
        let mut first = Draws::starting_at(0);
        let port = first.draw(&[]).expect("drawn");
        assert_ne!(Draws::starting_at(port - FIRST).draw(&[]).expect("drawn"), port);
    }

    #[test]
    fn a_port_that_a_server_listens_on_is_not_free() {
        let port = free_port_with(&[]).expect("drawn");
        assert!(is_port_free(port));
        let server = TcpListener::bind(("127.0.0.1", port)).expect("free");
        assert!(!is_port_free(port));
        drop(server);
    }

    #[test]
    fn ports_reserved_at_an_offset_are_not_allocated_again() {
        let first = free_port_with(&[1, 100]).expect("drawn");
        let more = free_ports(200).expect("drawn");
        assert!(!more.contains(&(first + 1)) && !more.contains(&(first + 100)));
    }
}
