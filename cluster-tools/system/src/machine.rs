//! Gives the configuration parser access to this machine: the configuration file's contents and the
//! machine's address.

use std::fs::File;
use std::io::{self, Read as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use server::config::{ConfigError, FILE_BYTES_MAX, Machine};

/// The machine that this process runs on.
pub struct ThisMachine;

/// Target addresses for finding the default route. They are reserved for documentation, so no host
/// has them.
const DEFAULT_ROUTE_TARGETS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
];

impl Machine for ThisMachine {
    /// Reads a configuration file. *Errors*: the messages match Go's.
    fn file(&self, path: &str) -> Result<Vec<u8>, ConfigError> {
        let unusable =
            |reason: &str| ConfigError { text: format!("open {path}: {reason}"), unusable: true };
        let file = File::open(path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => unusable("no such file or directory"),
            io::ErrorKind::PermissionDenied => unusable("permission denied"),
            _ => unusable(&error.to_string()),
        })?;
        let mut bytes = Vec::new();
        let read = file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes);
        read.map_err(|error| unusable(&error.to_string()))?;
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(unusable("a configuration file must be at most 1 MiB"));
        }
        Ok(bytes)
    }

    fn address(&self) -> Option<IpAddr> {
        address()
    }
}

/// Returns the address at which others see this machine: the source address of its default route.
/// IPv4 is preferred.
pub fn address() -> Option<IpAddr> {
    addresses().next()
}

/// Returns the source addresses of the default routes for IPv4 and IPv6, in that order.
pub fn addresses() -> impl Iterator<Item = IpAddr> {
    DEFAULT_ROUTE_TARGETS.into_iter().filter_map(|target| {
        let any: IpAddr = match target {
            IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let socket = UdpSocket::bind(SocketAddr::new(any, 0)).ok()?;
        // Connecting a UDP socket sends nothing: the kernel only selects a route and a source
        // address.
        socket.connect(SocketAddr::new(target, 9)).ok()?;
        let address = socket.local_addr().ok()?.ip();
        (!address.is_loopback() && !address.is_unspecified()).then_some(address)
    })
}
