//! The interfaces and addresses on which the pod network and the firewall must agree.

pub(super) const BRIDGE: &str = "engram0";
pub(super) const TUNNEL: &str = "engram-vxlan";
/// The UDP port of the tunnel. Compat: flannel and k3s use the same port, so firewalls often have
/// it open, and VXLAN networks on the standard port 4789 are not disturbed.
pub(super) const TUNNEL_PORT: u16 = 8472;
/// The address on which each node's CoreDNS listens. Compat: this is the usual address of
/// Kubernetes' node-local DNS.
pub(super) const DNS_ADDRESS: &str = "169.254.20.10";
