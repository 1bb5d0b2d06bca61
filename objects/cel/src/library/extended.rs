//! The types that Kubernetes adds: quantities, addresses, versions and the like.

use std::net::IpAddr;
use std::sync::Arc;

use values::quantity::Quantity;

use super::authorizer::Access;
use super::{Arguments, Functions, address, format, semver, url};
use crate::check::types::Type;
use crate::program::Failure;
use crate::run::EvalResult;
use crate::value::Value;

/// Methods that more than one of these types has.
pub(super) const FUNCTIONS: Functions = &[
    ("isGreaterThan", |a| Ok(Value::Bool(ordering(a)?.is_gt()))),
    ("isLessThan", |a| Ok(Value::Bool(ordering(a)?.is_lt()))),
    ("compareTo", |a| Ok(Value::Int(ordering(a)? as i64))),
];

/// A value of such a type.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub enum ExtensionValue {
    Quantity(Arc<Quantity>),
    Ip(IpAddr),
    Cidr(address::Cidr),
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

/// Whether Kubernetes adds the type of this name.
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
            ExtensionValue::Cidr(cidr) => u64::from(cidr.prefix).div_ceil(8),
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

    /// What `string(x)` gives, for the types that have it.
    pub(crate) fn text(&self) -> Option<String> {
        match self {
            ExtensionValue::Ip(address) => Some(address.to_string()),
            ExtensionValue::Cidr(cidr) => Some(cidr.to_string()),
            _ => None,
        }
    }
}

fn ordering(arguments: &Arguments<'_, '_>) -> Result<std::cmp::Ordering, Failure> {
    match (arguments.get(0)?, arguments.get(1)?) {
        (
            Value::Extended(ExtensionValue::Quantity(one)),
            Value::Extended(ExtensionValue::Quantity(other)),
        ) => Ok(one.cmp(other)),
        (
            Value::Extended(ExtensionValue::Semver(one)),
            Value::Extended(ExtensionValue::Semver(other)),
        ) => Ok(one.cmp(other)),
        _ => Err(Failure::no_overload()),
    }
}

/// A value of such a type as the outcome of a function.
pub(super) fn outcome<'a>(value: ExtensionValue) -> EvalResult<'a> {
    Ok(Value::Extended(value))
}
