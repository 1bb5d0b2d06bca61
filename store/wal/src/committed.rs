//! Determines how many entries of a log a restarted etcd would apply.
//!
//! Invariant: entries known to be committed count. Later entries count only if this member is the
//! sole voter: on restart it commits its whole log, and it may have acknowledged all of it. With
//! several voters, one log does not show whether they were committed; `etcd --force-new-cluster`
//! drops such entries too.

use std::collections::BTreeSet;

use prost::Message as _;

use crate::error::WalError;
use crate::record::{ConfChange, HardState, WalEntry, entry_kind};

const ADD_VOTER: i32 = 0;
const REMOVE: i32 = 1;
const ADD_LEARNER: i32 = 3;

/// Returns how many of the `entries` after `applied` are committed for the member `node_id`.
/// `voters` are the voters recorded in the database.
///
/// *Errors*: a membership change cannot be decoded, the commit index is beyond the end of the log,
/// or an entry has an impossible term.
pub fn committed(
    entries: &[WalEntry],
    applied: u64,
    hard_state: &HardState,
    node_id: u64,
    voters: impl IntoIterator<Item = u64>,
) -> Result<usize, WalError> {
    let mut voters: BTreeSet<u64> = voters.into_iter().collect();
    let last = applied.saturating_add(entries.len() as u64);
    if hard_state.commit > last {
        return Err(WalError::Entries(format!(
            "entries up to {} are committed, and the log ends with {last}",
            hard_state.commit
        )));
    }
    for (place, entry) in entries.iter().enumerate() {
        let is_sole_voter = voters.iter().eq([&node_id]);
        // The membership changes that bootstrap a cluster take effect before any member votes.
        let is_bootstrap = voters.is_empty() && entry.kind == entry_kind::CONF_CHANGE;
        if entry.index > hard_state.commit && !is_sole_voter && !is_bootstrap {
            return Ok(place);
        }
        // Order: a sole voter persists a new term before it writes an entry in that term.
        if is_sole_voter && entry.term > hard_state.term {
            return Err(WalError::Entries(format!(
                "entry {} has term {}, which the member never reached",
                entry.index, entry.term
            )));
        }
        apply_conf_change(&mut voters, entry)?;
    }
    Ok(entries.len())
}

/// Returns whether any of the entries is a membership change for `node_id`.
#[must_use]
pub fn names(entries: &[WalEntry], node_id: u64) -> bool {
    let changes = entries.iter().filter(|entry| entry.kind == entry_kind::CONF_CHANGE);
    let mut changes = changes.filter_map(|entry| ConfChange::decode(entry.data.clone()).ok());
    changes.any(|change| change.node_id == node_id)
}

fn apply_conf_change(voters: &mut BTreeSet<u64>, entry: &WalEntry) -> Result<(), WalError> {
    if entry.kind != entry_kind::CONF_CHANGE {
        return Ok(());
    }
    let change = ConfChange::decode(entry.data.clone()).map_err(|error| {
        WalError::Entries(format!("entry {}: invalid membership change: {error}", entry.index))
    })?;
    match change.kind {
        ADD_VOTER => voters.insert(change.node_id),
        REMOVE | ADD_LEARNER => voters.remove(&change.node_id),
        _ => false,
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normal(index: u64) -> WalEntry {
        WalEntry { index, term: 1, ..WalEntry::default() }
    }

    fn conf_change(index: u64, kind: i32, node_id: u64) -> WalEntry {
        let data = ConfChange { kind, node_id }.encode_to_vec().into();
        WalEntry { kind: entry_kind::CONF_CHANGE, data, ..normal(index) }
    }

    fn count(entries: &[WalEntry], commit: u64, voters: &[u64]) -> usize {
        let state = HardState { term: 1, commit, ..HardState::default() };
        committed(entries, 4, &state, 9, voters.iter().copied()).expect("sound")
    }

    #[test]
    fn a_sole_voter_commits_its_whole_log() {
        let entries = [normal(5), normal(6), normal(7)];
        assert_eq!(count(&entries, 5, &[9]), 3);
        assert_eq!(count(&entries, 5, &[9, 10]), 1);
        assert_eq!(count(&entries, 0, &[10]), 0, "this member does not vote");
    }

    #[test]
    fn entries_after_a_second_voter_joins_count_only_if_known_committed() {
        let entries = [normal(5), conf_change(6, ADD_VOTER, 10), normal(7)];
        assert_eq!(count(&entries, 0, &[9]), 2);
        let entries = [normal(5), conf_change(6, ADD_LEARNER, 10), normal(7)];
        assert_eq!(count(&entries, 0, &[9]), 3, "a learner does not vote");
        let entries = [conf_change(5, REMOVE, 10), normal(6)];
        assert_eq!(count(&entries, 5, &[9, 10]), 2);
    }

    #[test]
    fn bootstrap_membership_changes_count_as_committed() {
        let entries = [conf_change(5, ADD_VOTER, 9), conf_change(6, ADD_VOTER, 10), normal(7)];
        assert_eq!(count(&entries[..1], 0, &[]), 1);
        assert_eq!(count(&entries, 6, &[]), 2);
    }

    #[test]
    fn commit_index_beyond_the_end_of_the_log_is_rejected() {
        let state = HardState { term: 1, commit: 7, ..HardState::default() };
        assert!(committed(&[normal(5), normal(6)], 4, &state, 9, [9]).is_err());
    }

    #[test]
    fn entry_with_a_term_above_the_hard_state_is_rejected() {
        let state = HardState { term: 1, ..HardState::default() };
        let entry = WalEntry { term: 2, ..normal(5) };
        assert!(committed(&[entry], 4, &state, 9, [9]).is_err());
    }
}
