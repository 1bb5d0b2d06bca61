//! The settings of a cluster and the identity of a server, in their stored form.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use controllers::network::ip_range::IpRange;
use serde::{Deserialize, Serialize};

/// The settings that all servers of a cluster share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterSettings {
    pub(crate) store_only: bool,
    /// *Shape*: as all ranges here, IPv4 and optionally IPv6, or none with `store_only`.
    #[serde(with = "range_list")]
    pub(crate) pod_ranges: Vec<IpRange>,
    #[serde(with = "range_list")]
    pub(crate) service_ranges: Vec<IpRange>,
    #[serde(with = "range_list")]
    pub(crate) load_balancer_ranges: Vec<IpRange>,
    /// The lifetime of certificates on the servers that have no `--certificate-lifetime`.
    pub(crate) certificate_lifetime_s: u64,
}

/// The identity of a server. Its store member is the member that has its peer URL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServerRecord {
    pub(crate) name: String,
    /// A random text that distinguishes this server from an earlier server with the same name.
    pub(crate) id: String,
    pub(crate) address: IpAddr,
    pub(crate) api_port: u16,
    pub(crate) client_port: u16,
    pub(crate) peer_port: u16,
    /// The values of `--tls-san` at the server's last start.
    pub(crate) tls_sans: Vec<String>,
    /// The name of the server's node, if its last start had `--node`.
    pub(crate) node: Option<String>,
}

impl ServerRecord {
    pub(crate) fn new_id() -> String {
        format!("{:016x}", rand::random::<u64>())
    }

    /// Returns the address of the Kubernetes API and of the management service.
    pub(crate) fn api_address(&self) -> SocketAddr {
        SocketAddr::new(self.address, self.api_port)
    }

    /// Returns the address on which the API port listens. It is the wildcard address, so that a
    /// virtual IP works, unless the server's address is a loopback address.
    pub(crate) fn api_listen_address(&self) -> SocketAddr {
        match self.address.is_loopback() {
            true => self.api_address(),
            false => (Ipv4Addr::UNSPECIFIED, self.api_port).into(),
        }
    }

    pub(crate) fn client_address(&self) -> SocketAddr {
        SocketAddr::new(self.address, self.client_port)
    }

    pub(crate) fn peer_address(&self) -> SocketAddr {
        SocketAddr::new(self.address, self.peer_port)
    }

    /// Returns the addresses of all ports, each with the flag that sets it.
    pub(crate) fn ports(&self) -> [(&'static str, SocketAddr); 3] {
        [
            ("--api-port", self.api_address()),
            ("--peer-port", self.peer_address()),
            ("--client-port", self.client_address()),
        ]
    }

    pub(crate) fn api_url(&self) -> String {
        format!("https://{}", self.api_address())
    }

    pub(crate) fn client_url(&self) -> String {
        format!("https://{}", self.client_address())
    }

    pub(crate) fn peer_url(&self) -> String {
        format!("https://{}", self.peer_address())
    }
}

mod range_list {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    use super::IpRange;

    pub(super) fn serialize<S: Serializer>(ranges: &[IpRange], to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(ranges.iter().map(ToString::to_string))
    }

    pub(super) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Vec<IpRange>, D::Error> {
        let texts = Vec::<String>::deserialize(from)?;
        texts.iter().map(|text| text.parse().map_err(D::Error::custom)).collect()
    }
}
