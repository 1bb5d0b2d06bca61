//! The client limits, the prefix quotas, the latest repair and the relation to a source.
//!
//! Each is a row of the `Meta` space that holds its protobuf message.
//!
//! Invariant: limits and quotas are sorted by the names of their rows. Must not know: how a client
//! limit is enforced, or how a repair proceeds.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use prost::Message;
use proto::admin::follow_state::Phase;
use proto::admin::{Client, ClientLimit, FollowState, PrefixQuota, Repair};
use proto::key_range::prefix_end;

use crate::engine::{Direction, Engine, Space};
use crate::error::StorageError;

pub(crate) const LIMITS: &[u8] = b"limit/";
pub(crate) const QUOTAS: &[u8] = b"quota/";
pub(crate) const REPAIR_NAME: &[u8] = b"repair";
pub(crate) const FOLLOW_NAME: &[u8] = b"follow";

#[derive(Clone, Default)]
pub(crate) struct Controls {
    pub(crate) limits: Arc<Vec<ClientLimit>>,
    pub(crate) quotas: Arc<Vec<PrefixQuota>>,
    pub(crate) repair: Option<Arc<Repair>>,
    pub(crate) follow: Arc<FollowState>,
}

impl Controls {
    pub(crate) fn read(engine: &dyn Engine) -> Result<Self, StorageError> {
        Ok(Self {
            limits: Arc::new(read_rows(engine, LIMITS)?),
            quotas: Arc::new(read_rows(engine, QUOTAS)?),
            repair: read_rows(engine, REPAIR_NAME)?.pop().map(Arc::new),
            follow: Arc::new(read_rows(engine, FOLLOW_NAME)?.pop().unwrap_or_default()),
        })
    }

    /// Returns the rows that snapshots and archives carry as records.
    pub(crate) fn kept_rows(&self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let limits =
            self.limits.iter().map(|it| (limit_name(it.client.as_ref()), it.encode_to_vec()));
        let quotas = self
            .quotas
            .iter()
            .map(|it| (quota_name(&it.prefix), without_usage(it).encode_to_vec()));
        limits.chain(quotas).collect()
    }

    pub(crate) fn is_seeding(&self) -> bool {
        self.follow.phase() == Phase::Seeding
    }
}

pub(crate) fn limit_name(client: Option<&Client>) -> Vec<u8> {
    let Client { user, address } = client.cloned().unwrap_or_default();
    [LIMITS, address.as_bytes(), b" ", user.as_bytes()].concat()
}

pub(crate) fn quota_name(prefix: &[u8]) -> Vec<u8> {
    [QUOTAS, prefix].concat()
}

/// Returns the setting of a quota. The usage follows from the keys, so an import measures it.
pub(crate) fn without_usage(quota: &PrefixQuota) -> PrefixQuota {
    PrefixQuota { used_bytes: 0, ..quota.clone() }
}

fn read_rows<T: Message + Default>(
    engine: &dyn Engine,
    prefix: &[u8],
) -> Result<Vec<T>, StorageError> {
    let (mut rows, end) = (Vec::new(), prefix_end(prefix));
    engine.scan(Space::Meta, prefix, Some(&end), Direction::Ascending, &mut |name, row| {
        let damaged = |error| StorageError::Damaged(format!("{}: {error}", name.escape_ascii()));
        rows.push(T::decode(row).map_err(damaged));
        ControlFlow::Continue(())
    })?;
    rows.into_iter().collect()
}
