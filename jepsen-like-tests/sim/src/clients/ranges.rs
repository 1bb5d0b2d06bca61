//! Generates random ranges and transactions on the keys with one prefix.
//!
//! Invariant: every request is valid, so it changes no key twice. Must not know: members.

use anyhow::{Result, ensure};
use bytes::Bytes;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::range_request::SortOrder;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest};

use crate::ledger::Ledger;
use crate::random::Dice;
use crate::requests::operations;

/// The prefix of the keys, and the end of its range.
pub(super) const PREFIX: &str = "r/";
const PREFIX_END: &str = "r0";
/// The number of keys. A `RangeStream` sends ten keys in its first chunk.
pub(super) const KEYS: usize = 20;

pub(super) fn key(number: usize) -> Bytes {
    format!("{PREFIX}{number:02}").into()
}

pub(super) fn put(dice: &mut Dice, number: usize, value: &Bytes) -> Request {
    Request::RequestPut(PutRequest {
        key: key(number),
        value: value.clone(),
        prev_kv: dice.chance(300),
        ..Default::default()
    })
}

/// Returns a range of the current revision that `RangeStream` accepts.
pub(super) fn streamable_range(dice: &mut Dice) -> RangeRequest {
    RangeRequest {
        key: key(dice.below(4)),
        range_end: PREFIX_END.into(),
        limit: *dice.pick(&[0, 0, 0, 3, 12]),
        serializable: dice.chance(300),
        keys_only: dice.chance(200),
        count_only: dice.chance(100),
        ..Default::default()
    }
}

/// Returns a range of the current revision, which is about `newest`.
pub(super) fn range(dice: &mut Dice, newest: i64) -> RangeRequest {
    RangeRequest {
        sort_order: (*dice.pick(&[SortOrder::None, SortOrder::Descend])).into(),
        min_mod_revision: if dice.chance(200) { revision_near(dice, newest) } else { 0 },
        ..streamable_range(dice)
    }
}

/// Returns a revision that may be compacted, readable or in the future.
pub(super) fn revision_near(dice: &mut Dice, newest: i64) -> i64 {
    (newest + 3 - dice.below(30) as i64).max(1)
}

/// Returns a transaction that writes only `value`.
pub(super) fn txn(dice: &mut Dice, newest: i64, value: &Bytes) -> Request {
    let compare = (0..dice.between(1, 2)).map(|_| comparison(dice, newest)).collect();
    let length_max = dice.below(4);
    let [success, failure] = [(); 2].map(|()| {
        let mut next = 0;
        let mut branch = Vec::new();
        while branch.len() < length_max && next < KEYS {
            next += dice.below(KEYS - next);
            branch.push(match dice.below(8) {
                0..4 => put(dice, next, value),
                4 | 5 => Request::RequestRange(range(dice, newest)),
                6 => Request::RequestDeleteRange(DeleteRangeRequest {
                    key: key(next),
                    range_end: key(next + 2),
                    prev_kv: dice.chance(500),
                }),
                _ => Request::RequestTxn(TxnRequest {
                    compare: vec![comparison(dice, newest)],
                    success: operations([put(dice, next, value)]),
                    failure: Vec::new(),
                }),
            });
            next += 2;
        }
        operations(branch)
    });
    Request::RequestTxn(TxnRequest { compare, success, failure })
}

/// Returns a put that is safe to repeat, because it compares the key's last change.
pub(super) fn guarded_put(
    dice: &mut Dice,
    number: usize,
    mod_revision: i64,
    value: &Bytes,
) -> Request {
    let compare = vec![Compare {
        key: key(number),
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(mod_revision)),
        ..Default::default()
    }];
    let success = operations([put(dice, number, value)]);
    Request::RequestTxn(TxnRequest { compare, success, failure: Vec::new() })
}

/// Checks that the keys and their values had this total length at some revision from `floor` on.
pub(super) fn check_bytes(ledger: &Ledger, floor: i64, bytes: u64) -> Result<()> {
    let bytes_at = |revision| -> u64 {
        let kvs = ledger.range(PREFIX.as_bytes(), PREFIX_END.as_bytes(), revision);
        kvs.iter().map(|kv| (kv.key.len() + kv.value.len()) as u64).sum()
    };
    let is_right = (floor..=ledger.newest()).any(|revision| bytes_at(revision) == bytes);
    ensure!(is_right, "{PREFIX} has {} bytes at revision {floor}, not {bytes}", bytes_at(floor));
    Ok(())
}

fn comparison(dice: &mut Dice, newest: i64) -> Compare {
    use CompareResult::{Equal, Greater, Less, NotEqual};
    let (target, value) = match dice.below(3) {
        0 => (CompareTarget::Version, TargetUnion::Version(dice.below(4) as i64)),
        1 => (CompareTarget::Create, TargetUnion::CreateRevision(revision_near(dice, newest))),
        _ => (CompareTarget::Mod, TargetUnion::ModRevision(revision_near(dice, newest))),
    };
    Compare {
        result: (*dice.pick(&[Equal, NotEqual, Greater, Less])).into(),
        target: target.into(),
        key: key(dice.below(KEYS)),
        range_end: (*dice.pick(&["", "", PREFIX_END])).into(),
        target_union: Some(value),
    }
}
