//! Tests the decisions of a rotation.

use std::time::Duration;

use super::rotation_plan::{
    KeyringRecord, KeyringState, KeyringView, RotationRejection, RotationStep, check_successor,
    check_voters,
};
use crate::fixtures::{list_clusters, member, server};
use crate::keys::{Keyring, RotationStage, RotationTarget};

const TARGETS: [RotationTarget; 3] =
    [RotationTarget::Ca, RotationTarget::ServiceAccountKey, RotationTarget::EncryptionKey];

/// Returns the four keyrings of a whole rotation.
fn rotate(target: RotationTarget) -> Vec<Keyring> {
    let mut chain = vec![Keyring::generate().expect("a keyring")];
    for at in 0..3 {
        chain.push(chain[at].advance(target).expect("a successor"));
    }
    chain
}

fn state_of(keyring: &Keyring) -> (String, KeyringState) {
    (
        "s".into(),
        KeyringState { generation: keyring.generation, digest: keyring.digest(), age_s: 0 },
    )
}

#[test]
fn old_key_is_retired_only_after_its_grace_period_and_never_in_a_pause() {
    let seconds = Duration::from_secs;
    for (stage, has_begun, grace_s, expected) in [
        (RotationStage::OneKey, false, None, RotationStep::AcceptNew),
        (RotationStage::NewAccepted, true, None, RotationStep::UseNew),
        (RotationStage::NewInUse, true, None, RotationStep::Pause),
        (RotationStage::NewInUse, true, Some(60), RotationStep::RetireOld { after: seconds(50) }),
        (RotationStage::NewInUse, true, Some(5), RotationStep::RetireOld { after: seconds(0) }),
        (RotationStage::OneKey, true, Some(60), RotationStep::Finish),
    ] {
        let step = RotationStep::decide(stage, has_begun, grace_s.map(seconds), seconds(10));
        assert_eq!(step, expected);
    }
}

#[test]
fn interrupted_rotation_continues_on_any_server_and_distrusts_no_key_in_use() {
    for target in TARGETS {
        let chain = rotate(target);
        for pair in chain.windows(2) {
            let committed = &pair[1];
            for servers in list_clusters(&[&pair[0], committed], 3) {
                let view = || KeyringView {
                    record: Some(KeyringRecord {
                        generation: committed.generation,
                        digest: committed.digest(),
                        rotating: Some(target),
                    }),
                    installed: servers[0].clone(),
                    proposal: (servers[0] != committed).then(|| committed.clone()),
                    states: servers.iter().copied().map(state_of).collect(),
                };
                assert_eq!(view().decide(target), Ok((committed.clone(), Some(target))));
                for other in TARGETS.into_iter().filter(|it| *it != target) {
                    assert_eq!(view().decide(other), Err(RotationRejection::Unfinished(target)));
                }
                assert!(servers.iter().all(|a| servers.iter().all(|b| a.accepts_keys_of(b))));
            }
        }
        assert!(!chain[0].accepts_keys_of(&chain[2]));
        assert_eq!(chain[3].accepts_keys_of(&chain[0]), target == RotationTarget::EncryptionKey);
    }
}

#[test]
fn rotation_without_a_record_continues_only_from_the_newest_keyring() {
    let target = RotationTarget::EncryptionKey;
    let chain = rotate(target);
    for ages in list_clusters(&[0, 1, 2, 3], 3) {
        let states = ages.iter().map(|at: &usize| state_of(&chain[*at])).collect();
        let installed = chain[ages[0]].clone();
        let plan = KeyringView { record: None, installed, proposal: None, states }.decide(target);
        assert_eq!(plan.is_ok(), ages.iter().all(|it| *it <= ages[0]), "{ages:?}");
    }
}

#[test]
fn server_installs_only_a_later_keyring_with_all_its_encryption_keys() {
    let chain = rotate(RotationTarget::EncryptionKey);
    for (at, old) in chain.iter().enumerate() {
        for (to, new) in chain.iter().enumerate() {
            assert_eq!(check_successor(old, new).is_ok(), to > at, "{at} to {to}");
        }
    }
    let rival = chain[0].advance(RotationTarget::EncryptionKey).expect("a successor");
    assert_eq!(check_successor(&rival, &chain[1]), Err(RotationRejection::Conflict));
    assert!(matches!(check_successor(&rival, &chain[2]), Err(RotationRejection::LosesKey(_))));
}

#[test]
fn rotation_needs_a_server_for_every_voter() {
    let check = |is_learner| check_voters(&[member(1, false), member(2, is_learner)], &[server(1)]);
    assert_eq!(check(true), Ok(()));
    assert_eq!(check(false), Err(RotationRejection::ForeignVoter(2)));
}
