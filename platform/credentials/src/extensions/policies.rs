//! The policy extensions of a certificate. `chain::policies` checks them along a path.

use std::collections::BTreeSet;

use crate::der::{self, Element};

/// The policy extensions of one certificate. Each limit is a number of subsequent certificates in
/// the chain.
#[derive(Debug, Clone, Default)]
pub(crate) struct Policies {
    pub(crate) listed: BTreeSet<Vec<u8>>,
    /// The policy mappings: pairs of an issuer's policy and the subject's equivalent policy.
    pub(crate) mappings: Vec<(Vec<u8>, Vec<u8>)>,
    pub(crate) any_policy_allowed_for: Option<usize>,
    pub(crate) optional_for: Option<usize>,
    pub(crate) mapping_allowed_for: Option<usize>,
}

impl Policies {
    /// Reads the members of the extension for policy constraints.
    pub(crate) fn read_constraints(&mut self, fields: &[Element<'_>]) -> Option<()> {
        let count = |field: Element<'_>| Element { tag: der::INTEGER, ..field }.count();
        (self.optional_for, self.mapping_allowed_for) = match *fields {
            [] => (None, None),
            [first] if first.tag == 0x80 => (Some(count(first)?), None),
            [second] if second.tag == 0x81 => (None, Some(count(second)?)),
            [first, second] if (first.tag, second.tag) == (0x80, 0x81) => {
                (Some(count(first)?), Some(count(second)?))
            }
            _ => return None,
        };
        Some(())
    }
}
