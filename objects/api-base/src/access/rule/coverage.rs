//! Finds the permissions in one set of rules that another set of rules does not grant.
//!
//! A rule stands for the Cartesian product of its groups, resources, verbs and names, which even a
//! small request can make enormous. Invariant: the product is never built. Both the work and the
//! size of the result are limited, and a comparison that reaches a limit never reports the rules as
//! covered.

use std::collections::BTreeSet;

use super::{ALL, PolicyRule, covers_path};

/// The maximum work for one comparison. *Units*: lookups of a short string. This takes about a
/// quarter of a second and is enough to compare two roles of 4,000 rules each.
const STEPS_MAX: usize = 20_000_000;
/// The maximum total size of the missing permissions, which end up in an error message.
const RESULT_BYTES_MAX: usize = 256 << 10;
/// The size charged for one missing permission in addition to its strings.
const PERMISSION_BYTES: usize = 64;

/// The permissions that are not granted.
#[derive(Debug, Default)]
pub struct Missing {
    /// The missing permissions, each as a rule with a single verb, group, resource and name.
    pub rules: Vec<PolicyRule>,
    /// Whether the comparison stopped at a limit, in which case more permissions may be missing.
    pub is_incomplete: bool,
}

/// Returns the permissions in `wanted` that no rule of `owned` grants.
pub fn missing<'r>(
    owned: impl IntoIterator<Item = &'r PolicyRule>,
    wanted: &[PolicyRule],
) -> Missing {
    missing_within(owned, wanted, STEPS_MAX)
}

fn missing_within<'r>(
    owned: impl IntoIterator<Item = &'r PolicyRule>,
    wanted: &[PolicyRule],
    steps: usize,
) -> Missing {
    let owned: Vec<OwnedRule<'_>> = owned.into_iter().map(OwnedRule::new).collect();
    let owned: Vec<&OwnedRule<'_>> = owned.iter().collect();
    let mut comparison = Comparison { steps, bytes: RESULT_BYTES_MAX, missing: Vec::new() };
    let outcome = wanted.iter().try_for_each(|rule| {
        comparison.compare_resources(&owned, rule)?;
        comparison.compare_paths(&owned, rule)
    });
    Missing { rules: comparison.missing, is_incomplete: outcome.is_err() }
}

/// A single value from one of a rule's lists.
#[derive(Clone, Copy)]
enum Term<'r> {
    Group(&'r str),
    Resource(&'r str),
    Verb(&'r str),
    /// An object name. `None` stands for all objects.
    Name(Option<&'r str>),
    Path(&'r str),
}

impl Term<'_> {
    fn bytes(self) -> usize {
        match self {
            Self::Group(text) | Self::Resource(text) | Self::Verb(text) | Self::Path(text) => {
                text.len()
            }
            Self::Name(name) => name.map_or(0, str::len),
        }
    }
}

/// A rule that the user holds, with its lists converted to sets for fast lookup.
struct OwnedRule<'r> {
    groups: BTreeSet<&'r str>,
    resources: BTreeSet<&'r str>,
    /// The subresources that are granted as `*/subresource`.
    subresources: BTreeSet<&'r str>,
    verbs: BTreeSet<&'r str>,
    names: BTreeSet<&'r str>,
    paths: &'r [String],
    /// The number of steps needed to search all of the rule's paths.
    path_steps: usize,
}

impl<'r> OwnedRule<'r> {
    fn new(rule: &'r PolicyRule) -> Self {
        let set = |list: &'r [String]| list.iter().map(String::as_str).collect();
        Self {
            groups: set(&rule.groups),
            resources: set(&rule.resources),
            subresources: rule.resources.iter().filter_map(|it| it.strip_prefix("*/")).collect(),
            verbs: set(&rule.verbs),
            names: set(&rule.names),
            paths: &rule.paths,
            path_steps: rule.paths.iter().map(|path| steps_of(path.len())).sum(),
        }
    }

    fn covers(&self, term: Term<'_>) -> bool {
        let has = |set: &BTreeSet<&str>, text: &str| set.contains(text) || set.contains(ALL);
        match term {
            Term::Group(group) => has(&self.groups, group),
            Term::Resource(resource) => {
                has(&self.resources, resource)
                    || resource.split_once('/').is_some_and(|it| self.subresources.contains(it.1))
            }
            Term::Verb(verb) => has(&self.verbs, verb),
            Term::Name(name) => {
                self.names.is_empty() || name.is_some_and(|name| self.names.contains(name))
            }
            Term::Path(path) => self.paths.iter().any(|known| covers_path(known, path)),
        }
    }
}

fn steps_of(bytes: usize) -> usize {
    1 + bytes / 32
}

struct LimitReached;

/// A comparison in progress, with its remaining budget of steps and bytes.
struct Comparison {
    steps: usize,
    bytes: usize,
    missing: Vec<PolicyRule>,
}

impl Comparison {
    fn compare_resources(
        &mut self,
        owned: &[&OwnedRule<'_>],
        rule: &PolicyRule,
    ) -> Result<(), LimitReached> {
        let mut names = terms(&rule.names, |name| Term::Name(Some(name)));
        if names.is_empty() {
            names.push(Term::Name(None));
        }
        let (groups, verbs) = (terms(&rule.groups, Term::Group), terms(&rule.verbs, Term::Verb));
        self.compare(owned, &[groups, terms(&rule.resources, Term::Resource), verbs, names])
    }

    fn compare_paths(
        &mut self,
        owned: &[&OwnedRule<'_>],
        rule: &PolicyRule,
    ) -> Result<(), LimitReached> {
        self.compare(owned, &[terms(&rule.paths, Term::Path), terms(&rule.verbs, Term::Verb)])
    }

    /// Compares the product of `lists` with the owned rules. The common case, in which a single
    /// rule covers the whole product, is checked first.
    fn compare(
        &mut self,
        owned: &[&OwnedRule<'_>],
        lists: &[Vec<Term<'_>>],
    ) -> Result<(), LimitReached> {
        if lists.iter().any(Vec::is_empty) {
            return Ok(());
        }
        for rule in owned {
            if self.covers_all(rule, lists)? {
                return Ok(());
            }
        }
        self.walk(owned, lists, &mut Vec::new())
    }

    fn covers_all(
        &mut self,
        rule: &OwnedRule<'_>,
        lists: &[Vec<Term<'_>>],
    ) -> Result<bool, LimitReached> {
        for term in lists.iter().flatten() {
            if !self.covers(rule, *term)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Visits every combination of terms from the remaining lists. `candidates` are the rules that
    /// cover the terms chosen so far.
    fn walk<'t>(
        &mut self,
        candidates: &[&OwnedRule<'_>],
        lists: &[Vec<Term<'t>>],
        chosen: &mut Vec<Term<'t>>,
    ) -> Result<(), LimitReached> {
        let Some((list, rest)) = lists.split_first() else {
            return if candidates.is_empty() { self.record(chosen) } else { Ok(()) };
        };
        let mut remaining = Vec::new();
        for term in list {
            remaining.clear();
            for rule in candidates {
                if self.covers(rule, *term)? {
                    remaining.push(*rule);
                }
            }
            chosen.push(*term);
            self.walk(&remaining, rest, chosen)?;
            chosen.pop();
        }
        Ok(())
    }

    fn covers(&mut self, rule: &OwnedRule<'_>, term: Term<'_>) -> Result<bool, LimitReached> {
        let steps = match term {
            Term::Path(_) => 1 + rule.path_steps,
            other => steps_of(other.bytes()),
        };
        self.steps = self.steps.checked_sub(steps).ok_or(LimitReached)?;
        Ok(rule.covers(term))
    }

    fn record(&mut self, chosen: &[Term<'_>]) -> Result<(), LimitReached> {
        let bytes = PERMISSION_BYTES + chosen.iter().map(|term| term.bytes()).sum::<usize>();
        self.bytes = self.bytes.checked_sub(bytes).ok_or(LimitReached)?;
        let mut rule = PolicyRule::default();
        for term in chosen {
            match *term {
                Term::Group(group) => rule.groups.push(group.to_owned()),
                Term::Resource(resource) => rule.resources.push(resource.to_owned()),
                Term::Verb(verb) => rule.verbs.push(verb.to_owned()),
                Term::Name(name) => rule.names.extend(name.map(str::to_owned)),
                Term::Path(path) => rule.paths.push(path.to_owned()),
            }
        }
        self.missing.push(rule);
        Ok(())
    }
}

fn terms<'r>(list: &'r [String], term: impl Fn(&'r str) -> Term<'r>) -> Vec<Term<'r>> {
    list.iter().map(|text| term(text)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a rule that stands for `count`⁴ permissions.
    fn product(count: usize) -> PolicyRule {
        let list: Vec<String> = (0..count).map(|number| format!("x{number}")).collect();
        let (groups, resources, verbs) = (list.clone(), list.clone(), list.clone());
        PolicyRule { groups, resources, verbs, names: list, paths: Vec::new() }
    }

    /// Builds two rules that cover `product(count)` only in combination.
    fn halves(count: usize) -> [PolicyRule; 2] {
        let mut halves = [product(count), product(count)];
        halves[1].names = halves[0].names.split_off(count / 2);
        halves
    }

    #[test]
    fn coverage_by_a_single_rule_is_checked_in_linear_time() {
        let found = missing_within(&[product(1000)], &[product(1000)], 4000);
        assert!(found.rules.is_empty() && !found.is_incomplete);
    }

    #[test]
    fn several_rules_can_jointly_cover_one_rule() {
        let found = missing(&halves(6), &[product(6)]);
        assert!(found.rules.is_empty() && !found.is_incomplete);
        let found = missing(&halves(6)[..1], &[product(6)]);
        assert_eq!((found.rules.len(), found.is_incomplete), (6 * 6 * 6 * 3, false));
    }

    #[test]
    fn a_comparison_that_runs_out_of_steps_is_incomplete() {
        assert!(missing_within(&halves(1000), &[product(1000)], 100_000).is_incomplete);
    }

    #[test]
    fn the_list_of_missing_permissions_is_limited() {
        let found = missing(&[], &[product(1000)]);
        assert!(found.is_incomplete);
        assert!((1..=RESULT_BYTES_MAX / PERMISSION_BYTES).contains(&found.rules.len()));
    }
}
