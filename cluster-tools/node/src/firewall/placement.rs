//! Finds the place of the node's openings in a firewall's chain: after the administrator's specific
//! rules, and before the rules that reject everything else.
//!
//! Must not know: the syntax of iptables or nftables.

/// The packets that a rule matches, from the fewest to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RuleScope {
    /// The rule names an address, a port or an interface, or has an unknown condition.
    Specific,
    /// The rule has only conditions such as "UDP" or "new connection".
    General,
    All,
}

/// The effect of a rule on the packets in its scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RuleEffect {
    Rejects(RuleScope),
    Returns(RuleScope),
    /// The rule accepts, logs or counts.
    Harmless,
}

impl RuleEffect {
    /// Returns the effect of a jump to a chain with these rules.
    pub(super) fn of_jump(scope: RuleScope, chain: impl Iterator<Item = Self>) -> Self {
        // A rate limit returns most packets before it rejects the rest.
        let reached = chain
            .take_while(|it| !matches!(it, Self::Returns(RuleScope::General | RuleScope::All)));
        let widest = reached.fold(RuleScope::Specific, |widest, effect| match effect {
            Self::Rejects(scope) => widest.max(scope),
            _ => widest,
        });
        Self::Rejects(scope.min(widest))
    }
}

/// Returns the position of the first of the rules that reject whatever the earlier rules left.
pub(super) fn find_catch_all(rules: impl IntoIterator<Item = RuleEffect>) -> Option<usize> {
    let mut first = None;
    for (position, effect) in rules.into_iter().enumerate() {
        match effect {
            RuleEffect::Rejects(RuleScope::Specific) => first = None,
            RuleEffect::Rejects(RuleScope::General) => first = first.or(Some(position)),
            RuleEffect::Rejects(RuleScope::All) => return first.or(Some(position)),
            RuleEffect::Returns(_) | RuleEffect::Harmless => {}
        }
    }
    first
}

#[cfg(test)]
mod tests {
    use super::RuleEffect::{Harmless, Rejects, Returns};
    use super::RuleScope::{All, General, Specific};
    use super::*;

    #[test]
    fn openings_follow_every_specific_rejection_that_packets_reach() {
        let rate_limit = RuleEffect::of_jump(General, [Returns(General), Rejects(All)].into_iter());
        let log_and_drop = RuleEffect::of_jump(All, [Harmless, Rejects(All)].into_iter());
        for (rules, position) in [
            ([Rejects(General), Harmless, Rejects(All)], Some(0)),
            ([Rejects(General), Rejects(Specific), Rejects(All)], Some(2)),
            ([Harmless, log_and_drop, Rejects(Specific)], Some(1)),
            ([Harmless, rate_limit, Harmless], None),
        ] {
            assert_eq!(find_catch_all(rules), position, "{rules:?}");
        }
    }
}
