//! Prepares the data directory of a member that starts from a restored state instead of a log.
//!
//! Invariant: members restored with the same initial cluster agree on the cluster ID, the member
//! IDs and the first membership, like members that bootstrap a new cluster. The bootstrap entry
//! counts as applied and purged, so a member added later receives a snapshot and never an empty
//! log. Must not know: where the state comes from.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use store::{LogId, MemberId};

use super::{force_guard, new_mark};
use crate::config::{InitialMember, MemberConfig};
use crate::errors::StartError;
use crate::identity::{ClusterId, IDENTITY_FILE, Identity};
use crate::log::{LogFiles, LogLimits};
use crate::types::membership::encode_membership;
use crate::types::{Membership, PeerNode};
use crate::{Bootstrap, MembershipRules, Retention, Timing};

/// The log ID of a cluster's bootstrap entry, which is identical on every initial member.
const BOOTSTRAP_LOG_ID: LogId = LogId { term: 0, index: 1 };

/// The IDs and Raft metadata that a restored member starts with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredState {
    /// The cluster's id.
    pub cluster_id: ClusterId,
    /// The member's id.
    pub member_id: MemberId,
    /// The ID of the log entry that is treated as already applied.
    pub applied: LogId,
    /// The initial membership, encoded as the store saves it.
    pub membership: Bytes,
}

/// The configuration of the member to restore and of its cluster.
#[derive(Clone, Debug)]
pub struct RestorePlan {
    /// Name of this member; found in `initial_cluster`.
    pub name: String,
    /// The token that distinguishes clusters with identical URLs.
    pub cluster_token: String,
    /// All initial members, this one among them.
    pub initial_cluster: Vec<InitialMember>,
    /// A random seed from the operating system, used to derive the data directory's unique mark.
    pub seed: u64,
}

/// Computes the cluster ID, the member ID and the first membership of a restored member.
///
/// *Errors*: [`StartError::Config`] for a configuration that bootstrapping a new cluster would also
/// reject.
pub fn build_restored_state(plan: &RestorePlan) -> Result<RestoredState, StartError> {
    let config = MemberConfig {
        name: plan.name.clone(),
        cluster_token: plan.cluster_token.clone(),
        initial_cluster: plan.initial_cluster.clone(),
        bootstrap: Bootstrap::New,
        rules: MembershipRules::default(),
        force_new_cluster: false,
        timing: Timing::default(),
        retention: Retention::default(),
        log_limits: LogLimits::default(),
        pipeline: crate::limits::PipelineLimits::DEFAULT,
        bootstrap_timeout: std::time::Duration::ZERO,
        seed: plan.seed,
    };
    let (cluster_id, member_id) = config.static_ids()?;
    let nodes = config.initial_nodes();
    let voters: BTreeSet<u64> = nodes.keys().copied().collect();
    let membership = Membership::new(vec![voters], nodes)
        .map_err(|error| StartError::Config(error.to_string()))?;
    let membership = encode_membership(&membership);
    Ok(RestoredState { cluster_id, member_id, applied: BOOTSTRAP_LOG_ID, membership })
}

/// Builds the initial state of a member that replaces a member of another system, such as etcd. The
/// IDs are kept, and the first membership consists of `voters` with their peer URLs.
///
/// *Errors*: as for [`build_restored_state`].
pub fn build_migrated_state(
    cluster_id: u64,
    member_id: u64,
    voters: impl IntoIterator<Item = (u64, Vec<String>)>,
) -> Result<RestoredState, StartError> {
    let nodes: BTreeMap<u64, PeerNode> = voters
        .into_iter()
        .map(|(id, peer_urls)| (id, PeerNode { peer_urls, ..PeerNode::default() }))
        .collect();
    let membership = Membership::new(vec![nodes.keys().copied().collect()], nodes)
        .map_err(|error| StartError::Config(error.to_string()))?;
    Ok(RestoredState {
        cluster_id: ClusterId(cluster_id),
        member_id: MemberId(member_id),
        applied: BOOTSTRAP_LOG_ID,
        membership: encode_membership(&membership),
    })
}

/// Binds a fresh log directory to a restored member. This must be the last step of a restore,
/// because the member can start afterwards.
///
/// *Errors*: the directory already belongs to a member. *Durability*: the binding is durable on
/// return.
pub fn bind_restored(
    files: &dyn LogFiles,
    restored: &RestoredState,
    seed: u64,
) -> Result<(), StartError> {
    if files.read_file(IDENTITY_FILE)?.is_some() {
        let text = format!("{} already belongs to a member", files.describe());
        return Err(StartError::Identity(text));
    }
    let identity = Identity {
        cluster_id: restored.cluster_id,
        member_id: restored.member_id,
        data_mark: new_mark(seed, restored.member_id),
    };
    force_guard::record_restore(files)?;
    Ok(files.write_file(IDENTITY_FILE, &identity.encode())?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::MemoryLogFiles;

    fn plan(name: &str) -> RestorePlan {
        let member = |name: &str| InitialMember {
            name: name.to_owned(),
            peer_urls: vec![format!("http://{name}:2380")],
        };
        RestorePlan {
            name: name.to_owned(),
            cluster_token: "token".to_owned(),
            initial_cluster: ["a", "b"].map(member).into(),
            seed: 1,
        }
    }

    #[test]
    fn members_restored_with_the_same_config_agree_on_id_and_membership() {
        let (a, b) = (build_restored_state(&plan("a")), build_restored_state(&plan("b")));
        let (a, b) = (a.expect("valid"), b.expect("valid"));
        assert_eq!((a.cluster_id, &a.membership), (b.cluster_id, &b.membership));
        assert_ne!(a.member_id, b.member_id);
        assert!(build_restored_state(&plan("c")).is_err(), "c is not in the initial cluster");
    }

    #[test]
    fn log_directory_can_be_bound_to_a_restored_member_only_once() {
        let files = MemoryLogFiles::new();
        let restored = build_restored_state(&plan("a")).expect("valid");
        bind_restored(&files, &restored, 1).expect("fresh");
        assert!(bind_restored(&files, &restored, 2).is_err());
    }
}
