//! Compares state digests between members. At the same log position, the digests must always be
//! equal.
//!
//! Each member adds its latest position and digest to the messages that it sends anyway. The
//! receiver looks up its own digest for that position, or keeps the report until it has applied
//! that far.
//!
//! Invariants: only digests of the same log ID are compared, and a mismatch is never forgotten;
//! only a majority can identify the corrupt member.
//!
//! Must not know: what the digest covers.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use raft_proto::peer;
use store::{Digest, LogId, MemberId};

use crate::limits;

/// The digests of this member's latest entries, and the digests that peers reported.
#[derive(Default)]
pub(crate) struct Digests {
    kept: Mutex<DigestHistory>,
    mismatches: AtomicU64,
}

#[derive(Default)]
struct DigestHistory {
    /// This member's digests in log order, without gaps except after a snapshot install.
    own: VecDeque<(LogId, Digest)>,
    /// Each peer's reported digest for a position that this member has not applied yet.
    ahead: HashMap<u64, (LogId, Digest)>,
    /// The result of the latest comparison with each peer.
    compared: HashMap<u64, DigestComparison>,
}

/// The result of comparing this member's digest with a peer's.
#[derive(Clone, Copy)]
struct DigestComparison {
    at: LogId,
    remote: Digest,
    /// The position at which the peer's state was first found to differ, if it still differs.
    differs_since: Option<LogId>,
}

/// The verdict on which members have corrupt state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Corruption {
    /// No state is known to differ, or there is not yet enough information to identify the correct
    /// state.
    None,
    /// The state of these members differs from that of the majority.
    Members(Vec<MemberId>),
    /// States differ, all members have reported, and no state has a majority.
    Undecided,
}

impl Digests {
    /// Records the digest after applying `log_id`, and compares it with pending peer reports for
    /// that position.
    pub(crate) fn applied(&self, log_id: LogId, digest: Digest) {
        let mut kept = self.kept.lock();
        kept.own.push_back((log_id, digest));
        if kept.own.len() > limits::DIGESTS_KEPT {
            kept.own.pop_front();
        }
        if kept.ahead.is_empty() {
            return;
        }
        let mut due = Vec::new();
        kept.ahead.retain(|member, report| {
            if report.0.index <= log_id.index {
                due.push((*member, *report));
            }
            report.0.index > log_id.index
        });
        drop(kept);
        for (member, report) in due {
            if report.0 == log_id {
                self.compare(MemberId(member), log_id, digest, report.1);
            }
        }
    }

    /// Resets the digest history after a snapshot has replaced the state.
    pub(crate) fn installed(&self, log_id: LogId, digest: Digest) {
        let mut kept = self.kept.lock();
        kept.own.clear();
        kept.compared.clear();
        kept.own.push_back((log_id, digest));
    }

    /// Returns the corrupt members, as decided by a majority of `members`. `own` is this member.
    pub(crate) fn corruption(&self, own: MemberId, members: &[MemberId]) -> Corruption {
        let kept = self.kept.lock();
        let peers = members.iter().filter(|member| **member != own);
        let known: Vec<(MemberId, DigestComparison)> = peers
            .filter_map(|peer| kept.compared.get(&peer.0).map(|compared| (*peer, *compared)))
            .collect();
        drop(kept);
        let since = known.iter().filter_map(|(_, compared)| compared.differs_since);
        let Some(since) = since.min_by_key(|since| since.index) else { return Corruption::None };
        let differing = || known.iter().filter(|(_, compared)| compared.differs_since.is_some());
        // A match from before the states diverged proves nothing.
        let agrees = |compared: &DigestComparison| {
            compared.differs_since.is_none() && compared.at.index >= since.index
        };
        let with_us = 1 + known.iter().filter(|(_, compared)| agrees(compared)).count();
        let most = members.len() / 2 + 1;
        if with_us >= most {
            return Corruption::Members(differing().map(|(peer, _)| *peer).collect());
        }
        // The others are right if enough of them agree with each other at one position.
        let against_us = differing().map(|(_, one)| {
            let same = |other: &DigestComparison| (other.at, other.remote) == (one.at, one.remote);
            differing().filter(|(_, other)| same(other)).count()
        });
        if against_us.max().is_some_and(|count| count >= most) {
            return Corruption::Members(vec![own]);
        }
        let everybody = with_us + differing().count() == members.len();
        let mut positions = differing().map(|(_, compared)| compared.at);
        let first = positions.next();
        let one_position = positions.all(|at| Some(at) == first);
        if everybody && one_position { Corruption::Undecided } else { Corruption::None }
    }

    /// Returns whether the latest comparison with a peer was at `index` or later, and matched.
    pub(crate) fn agrees(&self, member: MemberId, index: u64) -> bool {
        let compared = self.kept.lock().compared.get(&member.0).copied();
        compared.is_some_and(|it| it.differs_since.is_none() && it.at.index >= index)
    }

    /// Returns this member's latest position and digest, for inclusion in peer messages.
    pub(crate) fn newest(&self) -> Option<peer::AppliedDigest> {
        let (log_id, digest) = *self.kept.lock().own.back()?;
        Some(peer::AppliedDigest {
            log_id: Some(peer::LogId { term: log_id.term, index: log_id.index }),
            digest: Bytes::copy_from_slice(&digest.0.to_be_bytes()),
        })
    }

    /// Compares a digest reported by `member`, either immediately or once this member has applied
    /// that position.
    pub(crate) fn record_peer_report(&self, member: MemberId, report: &peer::AppliedDigest) {
        let Some(log_id) = &report.log_id else { return };
        let Ok(bytes) = <[u8; 8]>::try_from(&report.digest[..]) else { return };
        let log_id = LogId { term: log_id.term, index: log_id.index };
        let remote = Digest(u64::from_be_bytes(bytes));
        let mut kept = self.kept.lock();
        let newest = kept.own.back().map_or(0, |(newest, _)| newest.index);
        if log_id.index > newest || kept.own.is_empty() {
            kept.ahead.insert(member.0, (log_id, remote));
            return;
        }
        let own = kept.own.binary_search_by_key(&log_id.index, |(own, _)| own.index);
        let own = own.ok().map(|position| kept.own[position]);
        drop(kept);
        if let Some((own_id, local)) = own
            && own_id == log_id
        {
            self.compare(member, log_id, local, remote);
        }
    }

    /// Returns how often a peer's state was found to differ from this member's.
    pub(crate) fn mismatches(&self) -> u64 {
        self.mismatches.load(Ordering::Relaxed)
    }

    fn compare(&self, member: MemberId, log_id: LogId, local: Digest, remote: Digest) {
        let since = {
            let mut kept = self.kept.lock();
            let before = kept.compared.get(&member.0).and_then(|before| before.differs_since);
            let differs_since = (local != remote).then(|| before.unwrap_or(log_id));
            kept.compared.insert(member.0, DigestComparison { at: log_id, remote, differs_since });
            differs_since
        };
        if local == remote {
            return;
        }
        self.mismatches.fetch_add(1, Ordering::Relaxed);
        if since != Some(log_id) {
            return;
        }
        tracing::error!(
            peer = %member, %log_id, ours = %local, theirs = %remote,
            "state differs from a peer's at the same position: the data of one of them is corrupt"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64) -> LogId {
        LogId { term: 1, index }
    }

    fn digest_report(index: u64, digest: u64) -> peer::AppliedDigest {
        let peer_digests = Digests::default();
        peer_digests.applied(at(index), Digest(digest));
        peer_digests.newest().expect("something was applied")
    }

    #[test]
    fn digest_mismatch_is_detected_whether_the_peer_is_ahead_or_behind() {
        let digests = Digests::default();
        digests.applied(at(1), Digest(10));
        digests.applied(at(2), Digest(20));
        digests.record_peer_report(MemberId(7), &digest_report(1, 10));
        digests.record_peer_report(MemberId(7), &digest_report(2, 20));
        assert_eq!(digests.mismatches(), 0);
        digests.record_peer_report(MemberId(7), &digest_report(1, 11));
        assert_eq!(digests.mismatches(), 1);
        digests.record_peer_report(MemberId(7), &digest_report(3, 31));
        assert_eq!(digests.mismatches(), 1);
        digests.applied(at(3), Digest(30));
        assert_eq!(digests.mismatches(), 2);
    }

    #[test]
    fn majority_decides_which_member_is_corrupt() {
        let (own, second, third) = (MemberId(1), MemberId(2), MemberId(3));
        let three = [own, second, third];
        let digests = Digests::default();
        for index in 1..=9 {
            digests.applied(at(index), Digest(index));
        }
        assert_eq!(digests.corruption(own, &three), Corruption::None);
        digests.record_peer_report(third, &digest_report(4, 4));
        digests.record_peer_report(second, &digest_report(5, 55));
        // The third member's match predates the divergence, so it could agree with either side.
        assert_eq!(digests.corruption(own, &three), Corruption::None);
        assert_eq!(digests.corruption(own, &[own, second]), Corruption::Undecided);
        digests.record_peer_report(third, &digest_report(6, 6));
        assert_eq!(digests.corruption(own, &three), Corruption::Members(vec![second]));
        // Removed members do not count, and a member whose digest matches again is not reported.
        assert_eq!(digests.corruption(own, &[own, third]), Corruption::None);
        digests.record_peer_report(second, &digest_report(7, 7));
        assert_eq!(digests.corruption(own, &three), Corruption::None);
        // Both peers differ from this member, which is corrupt if they agree with each other.
        digests.record_peer_report(second, &digest_report(8, 88));
        digests.record_peer_report(third, &digest_report(8, 77));
        assert_eq!(digests.corruption(own, &three), Corruption::Undecided);
        digests.record_peer_report(third, &digest_report(9, 99));
        assert_eq!(digests.corruption(own, &three), Corruption::None);
        digests.record_peer_report(second, &digest_report(9, 99));
        assert_eq!(digests.corruption(own, &three), Corruption::Members(vec![own]));
    }

    #[test]
    fn digests_older_than_the_kept_history_are_not_compared() {
        let digests = Digests::default();
        for index in 0..=limits::DIGESTS_KEPT as u64 {
            digests.applied(at(index), Digest(index));
        }
        digests.record_peer_report(MemberId(7), &digest_report(0, 99));
        assert_eq!(digests.mismatches(), 0);
        digests.installed(at(9000), Digest(1));
        digests.record_peer_report(MemberId(7), &digest_report(4000, 99));
        assert_eq!(digests.mismatches(), 0);
    }
}
