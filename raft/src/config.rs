//! A member's configuration, and the values derived from it.
//!
//! Invariant: every member of a cluster derives the same IDs and the same first membership from the
//! same initial cluster.
//!
//! Must not know: flags, configuration files, the environment.

use std::collections::BTreeMap;
use std::time::Duration;

use store::MemberId;

use crate::errors::StartError;
use crate::identity::{self, ClusterId};
use crate::limits::PipelineLimits;
use crate::log::LogLimits;
use crate::types::PeerNode;

/// A voter of the initial cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialMember {
    /// The member's name, unique in the initial cluster.
    pub name: String,
    /// The URLs at which peers reach the member.
    pub peer_urls: Vec<String>,
}

/// How a member without data starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bootstrap {
    /// The member creates a new cluster together with the other initial members.
    New,
    /// The member joins a running cluster to which it has been added.
    Existing,
}

/// Raft's timing, configured by the same two parameters as in etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Interval of the leader's heartbeats, in milliseconds (etcd: 100).
    pub heartbeat_ms: u64,
    /// How long a follower waits for the leader before it seeks election, in milliseconds (etcd:
    /// 1000).
    pub election_ms: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self { heartbeat_ms: 100, election_ms: 1000 }
    }
}

impl Timing {
    /// Returns the election timeout.
    pub(crate) fn election(self) -> Duration {
        Duration::from_millis(self.election_ms)
    }

    /// Returns the timeout for a heartbeat response, in milliseconds.
    ///
    /// The timeout is much longer than the heartbeat interval, so that network latency or a short
    /// pause of a peer does not cost the leadership. It is short enough to leave time for another
    /// heartbeat within the lease if a response is lost.
    pub(crate) fn heartbeat_timeout_ms(self) -> u64 {
        (self.election_ms / 2).max(self.heartbeat_ms)
    }

    /// Returns the timeout for a vote response, in milliseconds. The voter must first write its
    /// vote to disk, so the timeout is as long as openraft allows: just below the lease.
    pub(crate) fn vote_timeout_ms(self) -> u64 {
        self.lease_ms() - 1
    }

    /// Returns the leader lease in milliseconds: how long a quorum's acknowledgement proves
    /// leadership.
    ///
    /// Invariant: the lease is shorter than the election timeout, so that an isolated leader steps
    /// down before another member campaigns, even with some clock drift.
    pub(crate) fn lease_ms(self) -> u64 {
        (self.election_ms * 9 / 10).max(self.heartbeat_timeout_ms() + 2)
    }

    /// Returns the timeout of a proposal or a read, after which its outcome is unknown.
    ///
    /// *Source*: etcd, five seconds for queues and disks plus two election timeouts.
    pub fn request_timeout(self) -> Duration {
        Duration::from_secs(5) + 2 * Duration::from_millis(self.election_ms)
    }

    /// Returns the leader lease: how long a quorum's acknowledgement proves leadership.
    pub fn lease(self) -> Duration {
        Duration::from_millis(self.lease_ms())
    }

    /// Returns how long a follower still recognizes a leader that it has not heard from.
    pub fn leader_timeout(self) -> Duration {
        3 * self.lease() / 2
    }
}

/// The thresholds for flushing the state and purging the Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// State is flushed when this many bytes of entries were applied since the last flush.
    pub flush_bytes: u64,
    /// State is flushed when entries were applied and this much time has passed since the last
    /// flush. A member with few writes waits 20 times as long.
    pub flush_interval: Duration,
    /// The number of entries before the flushed state that are kept for lagging followers.
    pub keep_entries: u64,
    /// The number of log bytes kept for lagging followers, and while a snapshot is being sent.
    pub keep_bytes: u64,
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            flush_bytes: 24 << 20,
            flush_interval: Duration::from_secs(30),
            keep_entries: 10_000,
            keep_bytes: 256 << 20,
        }
    }
}

/// The conditions that a leader enforces on membership changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MembershipRules {
    /// Whether a change is rejected if the reachable voters would not form a quorum.
    pub strict: bool,
    /// The maximum number of learners.
    pub learners_max: usize,
}

impl Default for MembershipRules {
    fn default() -> Self {
        Self { strict: true, learners_max: 1 }
    }
}

/// The configuration that a member needs to start.
#[derive(Clone, Debug)]
pub struct MemberConfig {
    /// Name of this member; found in `initial_cluster`.
    pub name: String,
    /// The token that distinguishes clusters with the same URLs.
    pub cluster_token: String,
    /// All initial members, including this member.
    pub initial_cluster: Vec<InitialMember>,
    /// How the member starts if it has no data.
    pub bootstrap: Bootstrap,
    /// The conditions that this member enforces on membership changes while it is the leader.
    pub rules: MembershipRules,
    /// Whether a member with data removes all other members and continues alone, to recover from a
    /// permanent loss of quorum. Its whole log is kept, so uncommitted entries may take effect.
    pub force_new_cluster: bool,
    /// The heartbeat interval and election timeout.
    pub timing: Timing,
    /// The thresholds for flushing the state and purging the Raft log.
    pub retention: Retention,
    /// The size limits of the Raft log.
    pub log_limits: LogLimits,
    /// The sizes of batches and windows.
    pub pipeline: PipelineLimits,
    /// The timeout for a new member's check of whether its peers already know it (etcd: 1 s).
    pub bootstrap_timeout: Duration,
    /// The seed of all randomness in this member: taken from the system in production, and from the
    /// run's seed in a simulation. Two starts of one member must use different seeds.
    pub seed: u64,
}

impl MemberConfig {
    /// Returns this member's entry in the initial cluster.
    ///
    /// *Errors*: [`StartError::Config`] if the list is empty, names a member twice, or lacks this
    /// member.
    pub fn this_member(&self) -> Result<&InitialMember, StartError> {
        let mut found = None;
        for (position, member) in self.initial_cluster.iter().enumerate() {
            if self.initial_cluster[..position].iter().any(|other| other.name == member.name) {
                let text = format!("member {:?} appears twice in the initial cluster", member.name);
                return Err(StartError::Config(text));
            }
            if member.peer_urls.is_empty() {
                let text = format!("member {:?} has no peer URL", member.name);
                return Err(StartError::Config(text));
            }
            if member.name == self.name {
                found = Some(member);
            }
        }
        let text = format!("couldn't find local name {:?} in the initial cluster", self.name);
        found.ok_or(StartError::Config(text))
    }

    /// Returns the cluster ID and member ID derived from the initial cluster, by etcd's static
    /// rule.
    ///
    /// *Errors*: the same as for [`MemberConfig::this_member`].
    pub fn static_ids(&self) -> Result<(ClusterId, MemberId), StartError> {
        let this = self.this_member()?;
        let member_id = identity::static_member_id(&this.peer_urls, &self.cluster_token);
        Ok((self.static_cluster_id(), member_id))
    }

    /// Returns the ID and peer URLs of every initial member. These are the voters in the first log
    /// entry.
    pub fn initial_nodes(&self) -> BTreeMap<u64, PeerNode> {
        let nodes = self.initial_cluster.iter().map(|member| {
            let id = identity::static_member_id(&member.peer_urls, &self.cluster_token);
            (id.0, PeerNode { peer_urls: member.peer_urls.clone(), ..PeerNode::default() })
        });
        nodes.collect()
    }

    fn static_cluster_id(&self) -> ClusterId {
        identity::cluster_id(self.initial_nodes().into_keys().map(MemberId))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(names: &[&str]) -> MemberConfig {
        let member = |name: &&str| InitialMember {
            name: (*name).to_owned(),
            peer_urls: vec![format!("http://{name}:2380")],
        };
        MemberConfig {
            name: "a".into(),
            cluster_token: "token".into(),
            initial_cluster: names.iter().map(member).collect(),
            bootstrap: Bootstrap::New,
            rules: MembershipRules::default(),
            force_new_cluster: false,
            timing: Timing::default(),
            retention: Retention::default(),
            log_limits: LogLimits::default(),
            pipeline: PipelineLimits::DEFAULT,
            bootstrap_timeout: Duration::from_secs(1),
            seed: 1,
        }
    }

    #[test]
    fn every_initial_member_derives_the_same_cluster_id_and_voters() {
        let first = config(&["a", "b", "c"]);
        let mut second = config(&["c", "a", "b"]);
        second.name = "b".into();
        let (one, two) = (first.static_ids(), second.static_ids());
        let (one, two) = (one.expect("valid"), two.expect("valid"));
        assert_eq!(one.0, two.0);
        assert_ne!(one.1, two.1);
        assert_eq!(first.initial_nodes(), second.initial_nodes());
    }

    #[test]
    fn inconsistent_initial_clusters_are_rejected() {
        assert!(config(&["b", "c"]).static_ids().is_err());
        assert!(config(&["a", "b", "b"]).static_ids().is_err());
        assert!(config(&[]).static_ids().is_err());
    }

    #[test]
    fn default_request_timeout_matches_etcd() {
        assert_eq!(Timing::default().request_timeout(), Duration::from_secs(7));
    }
}
