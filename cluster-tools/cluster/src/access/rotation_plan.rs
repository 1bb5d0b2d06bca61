//! Decides where a rotation stands, what it does next, and which keyring a server may install.
//!
//! Invariants: a rotation never takes a server back to an older keyring, never drops an encryption
//! key, and retires a key only after its successor has been in use for the grace period.
//!
//! Must not know: the network, files and clocks.

use std::time::Duration;

use proto::etcdserverpb as pb;
use serde::{Deserialize, Serialize};

use crate::keys::{Keyring, RotationStage, RotationTarget};
use crate::settings::ServerRecord;

/// The store's record of the committed keyring. The first rotation creates it.
#[derive(Serialize, Deserialize)]
pub(super) struct KeyringRecord {
    pub(super) generation: u64,
    pub(super) digest: String,
    /// The rotation that has begun, until all servers and nodes have completed its last stage.
    pub(super) rotating: Option<RotationTarget>,
}

/// The keyring that a server has installed.
#[derive(Serialize, Deserialize)]
pub(super) struct KeyringState {
    pub(super) generation: u64,
    pub(super) digest: String,
    /// The time since the server saved this keyring.
    pub(super) age_s: u64,
}

/// The observed keyrings of a cluster.
pub(super) struct KeyringView {
    pub(super) record: Option<KeyringRecord>,
    /// The keyring that the local server uses.
    pub(super) installed: Keyring,
    /// The local server's copy of the proposal that the record names.
    pub(super) proposal: Option<Keyring>,
    /// The state of each server, with its name.
    pub(super) states: Vec<(String, KeyringState)>,
}

/// The step that follows once the whole cluster has completed a stage.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RotationStep {
    AcceptNew,
    UseNew,
    Pause,
    RetireOld { after: Duration },
    Finish,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum RotationRejection {
    #[error("the store's member {0:x} belongs to no server: see `engram ctl --local member list`")]
    ForeignVoter(u64),
    #[error("the server {0:?} has newer keys: run the command there")]
    NewerKeys(String),
    #[error("another rotation has not finished: first repeat {}", .0.command())]
    Unfinished(RotationTarget),
    #[error("another command is rotating keys at the same time")]
    Conflict,
    #[error("it would lose its encryption key {0}")]
    LosesKey(String),
}

impl KeyringView {
    /// Returns the keyring from which a rotation continues, and its target if it has begun.
    pub(super) fn decide(
        self,
        target: RotationTarget,
    ) -> Result<(Keyring, Option<RotationTarget>), RotationRejection> {
        // After a restore or a recovery, the record may name a keyring that no server has. The
        // newest keyring of the servers then takes its place.
        let proposal = self.proposal.filter(|it| it.generation > self.installed.generation);
        let keyring = proposal.unwrap_or(self.installed);
        let digest = keyring.digest();
        for (name, state) in self.states {
            if state.generation >= keyring.generation && state.digest != digest {
                return Err(RotationRejection::NewerKeys(name));
            }
        }
        let recorded = self.record.filter(|it| it.digest == digest).and_then(|it| it.rotating);
        match keyring.unfinished_rotation().or(recorded) {
            Some(other) if other != target => Err(RotationRejection::Unfinished(other)),
            rotating => Ok((keyring, rotating)),
        }
    }
}

impl RotationStep {
    /// `grace` is `None` if the old key must stay. All servers have had the stage for `age`.
    pub(super) fn decide(
        stage: RotationStage,
        has_begun: bool,
        grace: Option<Duration>,
        age: Duration,
    ) -> Self {
        match (stage, grace) {
            (RotationStage::OneKey, _) if has_begun => Self::Finish,
            (RotationStage::OneKey, _) => Self::AcceptNew,
            (RotationStage::NewAccepted, _) => Self::UseNew,
            (RotationStage::NewInUse, None) => Self::Pause,
            (RotationStage::NewInUse, Some(grace)) => {
                Self::RetireOld { after: grace.saturating_sub(age) }
            }
        }
    }
}

/// Rejects a voter that belongs to no server, because new CAs would cut it off.
pub(super) fn check_voters(
    members: &[pb::Member],
    servers: &[ServerRecord],
) -> Result<(), RotationRejection> {
    let mut voters = members.iter().filter(|it| !it.is_learner);
    match voters.find(|voter| servers.iter().all(|it| !voter.peer_urls.contains(&it.peer_url()))) {
        Some(voter) => Err(RotationRejection::ForeignVoter(voter.id)),
        None => Ok(()),
    }
}

/// Checks that a server may replace its keyring with a different keyring.
pub(super) fn check_successor(old: &Keyring, new: &Keyring) -> Result<(), RotationRejection> {
    if new.generation <= old.generation {
        return Err(RotationRejection::Conflict);
    }
    match old.encryption_keys().find(|key| new.encryption_keys().all(|it| it != *key)) {
        Some(key) => Err(RotationRejection::LosesKey(key.name.clone())),
        None => Ok(()),
    }
}
