//! Allocates free loopback ports for the servers that tests start.
//!
//! Invariants: a process never allocates a port twice. No port is in Linux's ephemeral range (from
//! 32768), where an outgoing connection could take it before the server listens. Probing a port
//! never listens on it, because a program that another thread spawns at that moment would inherit
//! the listener while it starts.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, bail};
use socket2::{Domain, Socket, Type};

/// The first port to allocate. The range lies above common default ports and below Kubernetes'
/// NodePort range.
const FIRST: u16 = 10_000;
const COUNT: u16 = 20_000;
/// With `0` or `1` in this variable a process uses only that half of the ports, so that two suites
/// can run at the same time.
pub const LANE_VARIABLE: &str = "ENGRAM_TEST_LANE";
/// The gap between the two halves, for ports that are allocated at an offset from a lower port.
const GAP: u16 = 1_000;

/// Controllers that are started without `--secure-port` take this port whenever it is free.
const CONTROLLERS_PORT: u16 = 10_257;

/// The ports that this process has allocated, and the next port to try.
struct Draws {
    drawn: BTreeSet<u16>,
    next: u16,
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
    let draws = draws
        .get_or_insert_with(|| Draws { drawn: [CONTROLLERS_PORT].into(), next: random_offset() });
    let (first, count) = match std::env::var(LANE_VARIABLE).as_deref() {
        Ok("0") => (FIRST, COUNT / 2 - GAP),
        Ok("1") => (FIRST + COUNT / 2, COUNT / 2),
        _ => (FIRST, COUNT),
    };
    for _ in 0..count {
        let port = first + draws.next % count;
        draws.next = (draws.next + 1) % count;
        let all: Vec<u16> = [0].iter().chain(higher).map(|more| port + more).collect();
        let is_free = |port: &u16| !draws.drawn.contains(port) && is_port_free(*port);
        if all.iter().all(is_free) {
            draws.drawn.extend(all);
            return Ok(port);
        }
    }
    bail!("none of the ports from {first} on is free")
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

/// Returns a pseudo-random starting offset, so that concurrent processes are unlikely to collide.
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
