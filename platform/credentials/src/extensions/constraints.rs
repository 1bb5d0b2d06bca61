//! Name constraints: the names for which a CA may sign.
//!
//! Invariant: under a constraint, a name that cannot be compared is not allowed.
//! Compat: as in Go, only alternative names are constrained, not the subject.

use std::net::IpAddr;

use crate::der::{self, Element};
use crate::names::{AlternativeName, is_domain, uri_host};

/// The constructed tag `[1]`, which holds the excluded names.
const EXCLUDED: u8 = 0xa1;

/// The name constraints of one CA.
#[derive(Debug, Clone, Default)]
pub(crate) struct NameConstraints {
    permitted: Vec<Subtree>,
    excluded: Vec<Subtree>,
    /// Whether any constraint applies to a type of name that this module does not check.
    pub(crate) has_unknown_types: bool,
}

#[derive(Debug, Clone)]
enum Subtree {
    /// A mailbox or a domain.
    Email(String),
    Dns(String),
    /// The domain of a URI's host.
    Uri(String),
    /// An IP address followed by its network mask.
    Ip(Vec<u8>),
}

impl NameConstraints {
    pub(crate) fn read(extension: Element<'_>) -> Option<Self> {
        let (permitted, excluded) = match extension.children(der::SEQUENCE)?[..] {
            [only @ Element { tag: EXCLUDED, .. }] => (Vec::new(), only.children(EXCLUDED)?),
            [only] => (only.children(der::CONTEXT_0)?, Vec::new()),
            [first, second] => (first.children(der::CONTEXT_0)?, second.children(EXCLUDED)?),
            _ => return None,
        };
        let count = permitted.len() + excluded.len();
        let (permitted, excluded) = (read_subtrees(&permitted)?, read_subtrees(&excluded)?);
        let has_unknown_types = permitted.len() + excluded.len() < count;
        (count > 0).then_some(NameConstraints { permitted, excluded, has_unknown_types })
    }

    /// Returns the number of comparisons needed to check one name, at least 1.
    pub(crate) fn count(&self) -> usize {
        (self.permitted.len() + self.excluded.len()).max(1)
    }

    /// Returns whether the constraints allow a name. The name must be in no excluded subtree, and
    /// in a permitted subtree if there are any for its type.
    pub(crate) fn allows(&self, name: &AlternativeName) -> bool {
        let Some(domain) = comparable_domain(name) else { return false };
        let mut permitted = self.permitted.iter().filter_map(|it| it.contains(name, domain, false));
        let is_permitted = permitted.next().is_none_or(|first| first || permitted.any(|it| it));
        is_permitted
            && !self.excluded.iter().any(|it| it.contains(name, domain, true) == Some(true))
    }
}

/// Returns the subtrees of the known types.
fn read_subtrees(list: &[Element<'_>]) -> Option<Vec<Subtree>> {
    let mut subtrees = Vec::new();
    for subtree in list {
        let Element { tag, content, .. } = *subtree.children(der::SEQUENCE)?.first()?;
        let text = || str::from_utf8(content).ok().map(str::to_owned);
        let domain = || text().filter(|it| is_domain(it) || is_parent_domain(it));
        subtrees.push(match tag {
            0x81 if content.contains(&b'@') => {
                Subtree::Email(text().filter(|it| split_mailbox(it).is_some())?)
            }
            0x81 => Subtree::Email(domain()?),
            0x82 => Subtree::Dns(domain()?),
            0x86 => Subtree::Uri(domain().filter(|it| it.parse::<IpAddr>().is_err())?),
            0x87 if is_network(content) => Subtree::Ip(content.to_vec()),
            0x87 => return None,
            _ => continue,
        });
    }
    Some(subtrees)
}

/// Returns whether the text is a domain with a leading dot, which matches only subdomains.
fn is_parent_domain(text: &str) -> bool {
    text.strip_prefix('.').is_some_and(|rest| !rest.is_empty() && is_domain(rest))
}

fn is_network(bytes: &[u8]) -> bool {
    let mask = &bytes[bytes.len() / 2..];
    let mut partial = mask.iter().skip_while(|byte| **byte == 0xff);
    matches!(bytes.len(), 8 | 32)
        && partial.next().is_none_or(|byte| byte.leading_ones() == byte.count_ones())
        && partial.all(|byte| *byte == 0)
}

/// Returns the domain in a name, which is empty for an IP address.
fn comparable_domain(name: &AlternativeName) -> Option<&str> {
    let domain = match name {
        AlternativeName::Dns(name) => name,
        AlternativeName::Email(mailbox) => split_mailbox(mailbox)?.1,
        AlternativeName::Uri(uri) => uri_host(uri).filter(|host| {
            !host.is_empty() && !host.starts_with('[') && host.parse::<IpAddr>().is_err()
        })?,
        // Reject an IPv4-mapped IPv6 address: it would match IPv4 hosts but bypass IPv4
        // constraints.
        AlternativeName::Ip(_) => {
            return name.ip().filter(|ip| *ip == ip.to_canonical()).map(|_| "");
        }
    };
    is_domain(domain).then_some(domain)
}

/// Splits an address into its local part and its domain. Quoted local parts are not supported.
fn split_mailbox(address: &str) -> Option<(&str, &str)> {
    let is_allowed =
        |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-/=?^_`{|}~".contains(&byte);
    let (local, domain) = address.split_once('@')?;
    let is_plain = local.split('.').all(|atom| !atom.is_empty() && atom.bytes().all(is_allowed));
    (is_plain && is_domain(domain)).then_some((local, domain))
}

impl Subtree {
    /// Returns whether the subtree contains a name, or `None` if the name has another type. With
    /// `partly`, a wildcard counts as contained if any host that it matches is contained.
    fn contains(&self, name: &AlternativeName, domain: &str, partly: bool) -> Option<bool> {
        Some(match (self, name) {
            (Subtree::Email(mailbox), AlternativeName::Email(address)) if mailbox.contains('@') => {
                let ((local, host), given) = (mailbox.split_once('@')?, address.split_once('@')?);
                local == given.0 && host.eq_ignore_ascii_case(domain)
            }
            (Subtree::Email(base), AlternativeName::Email(_))
            | (Subtree::Dns(base), AlternativeName::Dns(_))
            | (Subtree::Uri(base), AlternativeName::Uri(_)) => {
                is_within(domain, base) || (partly && is_wildcard_beside(domain, base))
            }
            (Subtree::Ip(network), AlternativeName::Ip(address)) => {
                let (base, mask) = network.split_at(network.len() / 2);
                let mut bytes = address.iter().zip(base).zip(mask);
                base.len() == address.len() && bytes.all(|((a, b), mask)| (a ^ b) & mask == 0)
            }
            _ => return None,
        })
    }
}

fn is_within(domain: &str, base: &str) -> bool {
    let split = domain.len().checked_sub(base.len()).and_then(|at| domain.split_at_checked(at));
    let Some((labels, suffix)) = split else { return false };
    let is_whole_label = labels.is_empty() || labels.ends_with('.') || base.starts_with('.');
    base.is_empty() || (is_whole_label && suffix.eq_ignore_ascii_case(base))
}

/// Returns whether the domain is a wildcard with the same parent domain as `base`.
fn is_wildcard_beside(domain: &str, base: &str) -> bool {
    let parents = domain.split_once('.').zip(base.split_once('.'));
    domain.starts_with('*')
        && parents.is_some_and(|(one, other)| one.1.eq_ignore_ascii_case(other.1))
}
