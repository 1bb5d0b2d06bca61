//! Free loopback ports for the servers that tests start.
//!
//! Invariants: no port is drawn twice by a process; none lies where Linux puts the near end of
//! outgoing connections (from 32768 on), which could take it before its server listens; and the
//! look at a port never listens on it, since a program that another thread starts at that moment
//! would keep the listener for as long as it takes to start.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Result, bail};
use socket2::{Domain, Socket, Type};

/// Below it are ports that programs have by default, above it those of Kubernetes' services.
const FIRST: u16 = 10_000;
const COUNT: u16 = 20_000;
/// With `0` or `1` in this variable a process uses only that half of the ports, so that two suites
/// can run at the same time.
pub const LANE_VARIABLE: &str = "ENGRAM_TEST_LANE";
/// Left between the halves, for the ports that are drawn together with a lower one.
const GAP: u16 = 1_000;

/// Controllers that are started without `--secure-port` take this port whenever it is free.
const CONTROLLERS_PORT: u16 = 10_257;

/// What this process has drawn, and where it looks next.
struct Draws {
    drawn: BTreeSet<u16>,
    next: u16,
}

static DRAWS: Mutex<Option<Draws>> = Mutex::new(None);

/// Ports that no process listens on now.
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
    let draws =
        draws.get_or_insert_with(|| Draws { drawn: [CONTROLLERS_PORT].into(), next: anywhere() });
    let (first, count) = match std::env::var(LANE_VARIABLE).as_deref() {
        Ok("0") => (FIRST, COUNT / 2 - GAP),
        Ok("1") => (FIRST + COUNT / 2, COUNT / 2),
        _ => (FIRST, COUNT),
    };
    for _ in 0..count {
        let port = first + draws.next % count;
        draws.next = (draws.next + 1) % count;
        let all: Vec<u16> = [0].iter().chain(higher).map(|more| port + more).collect();
        let is_free = |port: &u16| !draws.drawn.contains(port) && nobody_listens_on(*port);
        if all.iter().all(is_free) {
            draws.drawn.extend(all);
            return Ok(port);
        }
    }
    bail!("none of the ports from {first} on is free")
}

/// A socket that is bound with `SO_REUSEADDR` and does not listen keeps no server from the port.
fn nobody_listens_on(port: u16) -> bool {
    let bind = || {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into())
    };
    bind().is_ok()
}

/// Where a process begins to look: two that run at once should not meet.
fn anywhere() -> u16 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let mixed = u64::from(now.subsec_nanos()) ^ (u64::from(std::process::id()) << 20);
    // Below `COUNT`, and so an u16.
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
        assert!(nobody_listens_on(port));
        let server = TcpListener::bind(("127.0.0.1", port)).expect("free");
        assert!(!nobody_listens_on(port));
        drop(server);
    }

    #[test]
    fn a_port_drawn_with_others_keeps_them_from_the_next() {
        let first = free_port_with(&[1, 100]).expect("drawn");
        let more = free_ports(200).expect("drawn");
        assert!(!more.contains(&(first + 1)) && !more.contains(&(first + 100)));
    }
}
