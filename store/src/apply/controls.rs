//! Applies changes of limits, quotas and repairs, and enforces the quotas.
//!
//! Invariant: the usage of a quota is the total length of the live keys with its prefix and of
//! their values. It does not depend on history or compression, so all members decide alike.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use proto::admin::limit_change_request::Change;
use proto::admin::{Client, ClientLimit, LimitChangeRequest, PrefixQuota, Repair};
use proto::etcdserverpb::PutRequest;
use proto::status::EtcdError;

use super::{CommandFailure, EntryApplier};
use crate::controls::{REPAIR_NAME, limit_name, quota_name};
use crate::engine::{Direction, Space};
use crate::index::At;
use crate::limits::{CONTROLS_MAX, QUOTA_KEYS_MAX};
use crate::outcome::Response;

type Applied<T = ()> = Result<T, CommandFailure>;

impl EntryApplier {
    /// Replaces the record of the latest repair, unless another change came first.
    pub(super) fn record_repair(&mut self, repair: &Repair) -> Applied<Response> {
        let current = self.root.controls.repair.as_ref().map_or(0, |current| current.sequence);
        if repair.sequence != current + 1 {
            return Err(EtcdError::Unhealthy.into());
        }
        self.write_row(Space::Meta, REPAIR_NAME, repair.encode_to_vec().into());
        self.root.controls.repair = Some(Arc::new(repair.clone()));
        Ok(Response::Controls)
    }

    pub(super) fn change_limit(&mut self, request: &LimitChangeRequest) -> Applied<Response> {
        match request.change.as_ref().ok_or(EtcdError::LimitNotFound)? {
            Change::SetLimit(limit) => self.set_limit(limit)?,
            Change::SetQuota(quota) => self.set_quota(quota)?,
            Change::RemoveLimit(client) => {
                let at = self.find_limit(Some(client)).or(Err(EtcdError::LimitNotFound))?;
                Arc::make_mut(&mut self.root.controls.limits).remove(at);
                self.delete_row(Space::Meta, &limit_name(Some(client)));
            }
            Change::RemoveQuota(prefix) => {
                let at = self.find_quota(prefix).or(Err(EtcdError::LimitNotFound))?;
                Arc::make_mut(&mut self.root.controls.quotas).remove(at);
                self.delete_row(Space::Meta, &quota_name(prefix));
            }
        }
        Ok(Response::Controls)
    }

    fn find_limit(&self, client: Option<&Client>) -> Result<usize, usize> {
        let limits = &self.root.controls.limits;
        limits.binary_search_by_key(&limit_name(client), |it| limit_name(it.client.as_ref()))
    }

    fn find_quota(&self, prefix: &Bytes) -> Result<usize, usize> {
        self.root.controls.quotas.binary_search_by(|quota| quota.prefix.cmp(prefix))
    }

    fn set_limit(&mut self, limit: &ClientLimit) -> Applied {
        let found = self.find_limit(limit.client.as_ref());
        upsert(&mut self.root.controls.limits, found, limit.clone())?;
        let name = limit_name(limit.client.as_ref());
        self.write_row(Space::Meta, &name, limit.encode_to_vec().into());
        Ok(())
    }

    fn set_quota(&mut self, quota: &PrefixQuota) -> Applied {
        let (found, prefix) = (self.find_quota(&quota.prefix), quota.prefix.to_vec().into());
        let used_bytes = match found {
            Ok(at) => self.root.controls.quotas[at].used_bytes,
            Err(_) => self.measure_prefix(&quota.prefix)?,
        };
        let quota = PrefixQuota { prefix, used_bytes, ..*quota };
        upsert(&mut self.root.controls.quotas, found, quota.clone())?;
        self.write_row(Space::Meta, &quota_name(&quota.prefix), quota.encode_to_vec().into());
        Ok(())
    }

    fn measure_prefix(&self, prefix: &[u8]) -> Applied<u64> {
        let mut rows = Vec::new();
        self.root.index.scan(prefix, None, At::Latest, Direction::Ascending, &mut |key, state| {
            if !key.starts_with(prefix) || rows.len() > QUOTA_KEYS_MAX {
                return ControlFlow::Break(());
            }
            rows.push(state.modified);
            ControlFlow::Continue(())
        });
        if rows.len() > QUOTA_KEYS_MAX {
            return Err(EtcdError::PrefixTooLarge.into());
        }
        rows.sort_unstable();
        rows.into_iter().map(|at| Ok(self.view().content_bytes(at)?)).sum()
    }

    /// Rejects the puts of a command if they make a prefix grow beyond its quota.
    pub(super) fn check_quotas(&self, puts: &[&PutRequest]) -> Applied {
        for quota in self.root.controls.quotas.iter().filter(|quota| !quota.report_only) {
            let (mut added, mut replaced) = (0, 0);
            for put in
                puts.iter().filter(|it| it.key.starts_with(&quota.prefix) && !it.ignore_value)
            {
                added += (put.key.len() + put.value.len()) as u64;
                replaced += self.live_bytes(&put.key)?;
            }
            if added > replaced && quota.used_bytes + (added - replaced) > quota.max_bytes {
                return Err(EtcdError::PrefixQuotaExceeded.into());
            }
        }
        Ok(())
    }

    /// Updates the quotas of a key that is about to get this size, which is 0 for a deletion.
    pub(super) fn charge_quotas(&mut self, key: &[u8], bytes: usize) -> Applied {
        for at in 0..self.root.controls.quotas.len() {
            if key.starts_with(&self.root.controls.quotas[at].prefix) {
                let replaced = self.live_bytes(key)?;
                let quota = &mut Arc::make_mut(&mut self.root.controls.quotas)[at];
                quota.used_bytes = (quota.used_bytes + bytes as u64).saturating_sub(replaced);
                let (name, row) = (quota_name(&quota.prefix), quota.encode_to_vec());
                self.write_row(Space::Meta, &name, row.into());
            }
        }
        Ok(())
    }

    /// Resets the usage of all quotas, because all keys are discarded.
    pub(super) fn clear_quota_usage(&mut self) {
        Arc::make_mut(&mut self.root.controls.quotas).iter_mut().for_each(|it| it.used_bytes = 0);
        for quota in Arc::clone(&self.root.controls.quotas).iter() {
            self.write_row(Space::Meta, &quota_name(&quota.prefix), quota.encode_to_vec().into());
        }
    }

    fn live_bytes(&self, key: &[u8]) -> Applied<u64> {
        let view = self.view();
        Ok(view.state(key).map_or(Ok(0), |state| view.content_bytes(state.modified))?)
    }
}

/// Replaces or inserts an item at the position that a binary search has returned.
fn upsert<T: Clone>(items: &mut Arc<Vec<T>>, found: Result<usize, usize>, item: T) -> Applied {
    match found {
        Ok(at) => Arc::make_mut(items)[at] = item,
        Err(_) if items.len() >= CONTROLS_MAX => return Err(EtcdError::TooManyLimits.into()),
        Err(at) => Arc::make_mut(items).insert(at, item),
    }
    Ok(())
}
