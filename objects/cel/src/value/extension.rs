//! The types that Kubernetes adds: quantities, addresses, versions and the like.

pub(crate) mod access;
pub(crate) mod format;
pub(crate) mod semver;
pub(crate) mod url;

use std::net::IpAddr;
use std::sync::Arc;

use values::quantity::Quantity;

use self::access::Access;
use crate::types::Type;

/// A value of one of the types that Kubernetes adds to CEL.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub enum ExtensionValue {
    Quantity(Arc<Quantity>),
    Ip(IpAddr),
    Cidr(ipnet::IpNet),
    Url(Arc<url::Url>),
    Semver(Arc<semver::SemanticVersion>),
    Format(format::NamedFormat),
    Access(Arc<Access>),
}

const NAMES: [&str; 11] = [
    "kubernetes.Quantity",
    "net.IP",
    "net.CIDR",
    "kubernetes.URL",
    "kubernetes.Semver",
    "kubernetes.NamedFormat",
    "kubernetes.authorization.Authorizer",
    "kubernetes.authorization.PathCheck",
    "kubernetes.authorization.GroupCheck",
    "kubernetes.authorization.ResourceCheck",
    "kubernetes.authorization.Decision",
];

/// Returns whether the name is that of a type that Kubernetes adds.
pub(crate) fn is_extended(name: &str) -> bool {
    NAMES.contains(&name)
}

impl ExtensionValue {
    pub(crate) fn type_of(&self) -> Type {
        Type::object(match self {
            ExtensionValue::Quantity(_) => NAMES[0],
            ExtensionValue::Ip(_) => NAMES[1],
            ExtensionValue::Cidr(_) => NAMES[2],
            ExtensionValue::Url(_) => NAMES[3],
            ExtensionValue::Semver(_) => NAMES[4],
            ExtensionValue::Format(_) => NAMES[5],
            ExtensionValue::Access(access) => access.type_name(),
        })
    }

    pub(crate) fn cost_size(&self) -> u64 {
        match self {
            ExtensionValue::Ip(address) => {
                if address.is_ipv4() {
                    4
                } else {
                    16
                }
            }
            ExtensionValue::Cidr(cidr) => u64::from(cidr.prefix_len()).div_ceil(8),
            _ => 1,
        }
    }

    pub(crate) fn equals(&self, other: &ExtensionValue) -> bool {
        match (self, other) {
            (ExtensionValue::Quantity(one), ExtensionValue::Quantity(other)) => one == other,
            (ExtensionValue::Ip(one), ExtensionValue::Ip(other)) => one == other,
            (ExtensionValue::Cidr(one), ExtensionValue::Cidr(other)) => one == other,
            (ExtensionValue::Url(one), ExtensionValue::Url(other)) => one == other,
            (ExtensionValue::Semver(one), ExtensionValue::Semver(other)) => one == other,
            (ExtensionValue::Format(one), ExtensionValue::Format(other)) => {
                one.name() == other.name()
            }
            (ExtensionValue::Access(one), ExtensionValue::Access(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }

    /// Returns the result of `string(x)`, for the types that support it.
    pub(crate) fn text(&self) -> Option<String> {
        match self {
            ExtensionValue::Ip(address) => Some(address.to_string()),
            ExtensionValue::Cidr(cidr) => Some(cidr.to_string()),
            _ => None,
        }
    }
}
