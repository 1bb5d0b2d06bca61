//! A model of the member list, built from the operator's requests and their outcomes.
//!
//! Invariant checked: a list shows every change that was acknowledged before its request began,
//! and no change that was rejected or never requested.
//!
//! Must not know: processes, faults.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use proto::etcdserverpb::Member;

/// A statement about the membership that stays true once it is true.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MemberFact {
    /// The member with this ID was added.
    Added(u64),
    /// The member with this ID was added as a learner.
    AddedAsLearner(u64),
    /// The member with this ID was promoted, or was added as a voter.
    Promoted(u64),
    /// The member with this ID was removed.
    Removed(u64),
    /// A member was given this peer URL.
    UrlGiven(String),
    /// The member with this ID had this peer URL, and was given another.
    UrlReplaced(u64, String),
}

/// The facts that are known, and the facts that may be true.
#[derive(Default)]
pub(crate) struct MemberBook {
    pub(crate) certain: BTreeSet<MemberFact>,
    /// One item for each request that was not rejected.
    possible: Vec<MemberFact>,
    /// Whether the leader may replace any voter with a spare.
    pub(crate) has_spare: bool,
}

impl MemberBook {
    /// Records that a fact may become true from now on.
    pub(crate) fn allow(&mut self, fact: MemberFact) {
        self.possible.push(fact);
    }

    /// Undoes one call of [`MemberBook::allow`], because the request was rejected.
    pub(crate) fn withdraw(&mut self, fact: &MemberFact) {
        if let Some(index) = self.possible.iter().position(|other| other == fact) {
            self.possible.swap_remove(index);
        }
    }

    /// Returns whether a fact is true, or was requested and not rejected.
    pub(crate) fn is_possible(&self, fact: &MemberFact) -> bool {
        self.certain.contains(fact) || self.possible.contains(fact)
    }

    /// Returns whether an operator or the leader may have removed a member.
    pub(crate) fn may_be_removed(&self, id: u64) -> bool {
        self.has_spare || self.is_possible(&MemberFact::Removed(id))
    }

    /// Checks a list that must reflect the facts in `known`.
    pub(crate) fn check(&self, known: &BTreeSet<MemberFact>, list: &[Member]) -> Result<()> {
        let find = |id: &u64| list.iter().find(|member| member.id == *id);
        for fact in known {
            let holds = match fact {
                MemberFact::Added(id) => find(id).is_some() || self.may_be_removed(*id),
                MemberFact::AddedAsLearner(id) => {
                    find(id).is_none_or(|it| it.is_learner)
                        || self.is_possible(&MemberFact::Promoted(*id))
                }
                MemberFact::Promoted(id) => find(id).is_none_or(|it| !it.is_learner),
                MemberFact::Removed(id) => find(id).is_none(),
                MemberFact::UrlGiven(_) => true,
                MemberFact::UrlReplaced(id, url) => {
                    find(id).is_none_or(|it| !it.peer_urls.contains(url))
                }
            };
            ensure!(holds, "the member list contradicts {fact:x?}: {list:x?}");
        }
        let mut urls = BTreeSet::new();
        for url in list.iter().flat_map(|member| &member.peer_urls) {
            ensure!(urls.insert(url), "two members have the URL {url}");
            let is_given = self.is_possible(&MemberFact::UrlGiven(url.clone()));
            ensure!(is_given, "a member has the URL {url}, although that request was rejected");
        }
        Ok(())
    }
}
