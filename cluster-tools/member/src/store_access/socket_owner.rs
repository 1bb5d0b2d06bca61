//! Finds the owner of the other end of a TCP connection on this machine, through `sock_diag(7)`.
//!
//! Must not know: who may connect.

use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr};

use socket2::{Domain, Protocol, Socket, Type};

// Constants of the netlink socket diagnostics API. *Source*: Linux's `netlink.h`, `sock_diag.h` and
// `inet_diag.h`.
const AF_NETLINK: i32 = 16;
const NETLINK_SOCK_DIAG: i32 = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;
const REQUEST_BYTES: u32 = 72;
// Byte offsets in a response, which is a `nlmsghdr` followed by an `inet_diag_msg` or an error
// number.
const TYPE_AT: usize = 4;
const ERROR_AT: usize = 16;
const STATE_AT: usize = 17;
const UID_AT: usize = 80;
const INODE_AT: usize = 84;

/// The owner and the inode of a socket that a process holds open.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SocketOwner {
    /// The user who created the socket.
    pub(super) uid: u32,
    /// The socket's inode number, as shown in `/proc/PID/fd`.
    pub(super) inode: u32,
}

impl SocketOwner {
    /// Returns the owner of the socket at `client` that is connected to `server`.
    ///
    /// *Errors*: this network namespace has no such socket, or its process has closed it.
    pub(super) fn find(client: SocketAddr, server: SocketAddr) -> io::Result<Self> {
        let protocol = Some(Protocol::from(NETLINK_SOCK_DIAG));
        let mut kernel = Socket::new(Domain::from(AF_NETLINK), Type::DGRAM, protocol)?;
        // The read never needs to block, because the kernel queues the response before `send`
        // returns.
        kernel.set_nonblocking(true)?;
        kernel.send(&encode_request(client, server))?;
        let mut response = [0; 1024];
        let length = kernel.read(&mut response)?;
        let word = |at: usize| [0, 1, 2, 3].map(|byte| response[at + byte]);
        let is_socket = response[TYPE_AT..].starts_with(&SOCK_DIAG_BY_FAMILY.to_ne_bytes());
        if !is_socket || length < INODE_AT + 4 {
            let number = i32::from_ne_bytes(word(ERROR_AT)).saturating_neg();
            return Err(io::Error::from_raw_os_error(number));
        }
        let [uid, inode] = [UID_AT, INODE_AT].map(|at| u32::from_ne_bytes(word(at)));
        // The kernel reports a closed socket as owned by root, without an inode. If the socket no
        // longer exists, the kernel reports a listener on the same port instead.
        if inode == 0 || response[STATE_AT] == TCP_LISTEN {
            return Err(io::Error::other("the client has closed its socket"));
        }
        Ok(Self { uid, inode })
    }
}

/// Encodes a `nlmsghdr` and an `inet_diag_req_v2` for one socket.
fn encode_request(client: SocketAddr, server: SocketAddr) -> Vec<u8> {
    let mut bytes = REQUEST_BYTES.to_ne_bytes().to_vec();
    bytes.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    bytes.extend(NLM_F_REQUEST.to_ne_bytes());
    bytes.extend([0; 8]); // Sequence number and sender.
    let family = if client.ip().to_canonical().is_ipv4() { AF_INET } else { AF_INET6 };
    bytes.extend([family, IPPROTO_TCP, 0, 0]);
    bytes.extend([0xff; 4]); // Match any TCP state.
    bytes.extend(client.port().to_be_bytes());
    bytes.extend(server.port().to_be_bytes());
    for address in [client, server] {
        match address.ip().to_canonical() {
            IpAddr::V4(ip) => bytes.extend(ip.octets().into_iter().chain([0; 12])),
            IpAddr::V6(ip) => bytes.extend(ip.octets()),
        }
    }
    bytes.extend([0; 4]); // Match any interface.
    bytes.extend([0xff; 8]); // No socket cookie.
    bytes
}
