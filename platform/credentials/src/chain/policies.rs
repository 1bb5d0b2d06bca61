//! Validates certificate policies. They matter only if a CA requires an explicit policy for the
//! chain.
//!
//! *Source*: RFC 5280, section 6.1. Engram accepts any policy, so it keeps only the lowest level of
//! the RFC's tree: the set of policies that the next certificate may continue.

use std::collections::BTreeSet;

use crate::Certificate;
use crate::extensions::policies::Policies;

/// The OID `anyPolicy`, 2.5.29.32.0.
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0x00];

/// Returns an upper bound for the lookups of [`are_satisfied`].
pub(super) fn cost(path: &[&Certificate]) -> usize {
    let sizes = path.iter().map(|it| &it.extensions.policies);
    path.len() * sizes.map(|it| it.listed.len() + it.mappings.len()).sum::<usize>()
}

/// Checks a path from a leaf to a root. The root's own policies do not count.
pub(super) fn are_satisfied(path: &[&Certificate]) -> bool {
    let [leaf, intermediates @ .., _root] = path else { return true };
    let mut expected = BTreeSet::from([ANY_POLICY]);
    let (mut optional, mut mapping, mut any_policy) = (usize::MAX, usize::MAX, usize::MAX);
    for ca in intermediates.iter().rev() {
        let (policies, is_self_issued) = (&ca.extensions.policies, ca.raw_issuer == ca.raw_subject);
        if policies.mappings.iter().any(|(from, to)| from == ANY_POLICY || to == ANY_POLICY) {
            return false;
        }
        let valid = valid_policies(&expected, policies, any_policy > 0 || is_self_issued);
        expected.clone_from(&valid);
        for (from, _) in &policies.mappings {
            expected.remove(&from[..]);
        }
        for (from, to) in &policies.mappings {
            if mapping > 0 && (valid.contains(&from[..]) || valid.contains(ANY_POLICY)) {
                expected.insert(to);
            }
        }
        let count_down = |left: usize, limit: Option<usize>| {
            left.saturating_sub(usize::from(!is_self_issued)).min(limit.unwrap_or(usize::MAX))
        };
        optional = count_down(optional, policies.optional_for);
        mapping = count_down(mapping, policies.mapping_allowed_for);
        any_policy = count_down(any_policy, policies.any_policy_allowed_for);
    }
    let policies = &leaf.extensions.policies;
    let is_required = optional <= 1 || policies.optional_for == Some(0);
    !is_required || !valid_policies(&expected, policies, any_policy > 0).is_empty()
}

/// Returns the expected policies that remain valid after a certificate.
fn valid_policies<'a>(
    expected: &BTreeSet<&'a [u8]>,
    policies: &'a Policies,
    allows_any_policy: bool,
) -> BTreeSet<&'a [u8]> {
    let named = policies.listed.iter().map(Vec::as_slice).filter(|it| *it != ANY_POLICY);
    let expects_any = expected.contains(ANY_POLICY);
    let mut valid: BTreeSet<_> = named.filter(|it| expects_any || expected.contains(it)).collect();
    if allows_any_policy && policies.listed.contains(ANY_POLICY) {
        valid.extend(expected);
    }
    valid
}
