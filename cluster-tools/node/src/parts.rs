//! The built-in parts that a cluster can replace with add-ons.

use clap::ValueEnum;

/// A value of the cluster's setting `disable`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum BuiltInPart {
    /// CoreDNS on each node, and the Service kube-dns
    Dns,
    /// The bridge, the routes and the tunnel between pods
    PodNetwork,
    /// kube-proxy on each node
    KubeProxy,
    /// The addresses of LoadBalancer Services
    LoadBalancer,
    /// The StorageClass "folders"
    LocalVolumes,
}

impl BuiltInPart {
    /// Returns whether a list of names has this part.
    pub fn is_in(self, names: &[String]) -> bool {
        names.iter().any(|name| Self::from_str(name, true) == Ok(self))
    }

    /// Returns the name of the controller that belongs to this part.
    pub fn controller(self) -> Option<&'static str> {
        match self {
            Self::LoadBalancer => Some("service-lb-controller"),
            Self::LocalVolumes => Some("folder-provisioner"),
            Self::Dns | Self::PodNetwork | Self::KubeProxy => None,
        }
    }
}
