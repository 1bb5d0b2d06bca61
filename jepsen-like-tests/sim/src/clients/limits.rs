//! An operator who limits, blocks and releases one user, and keeps a quota that only reports.
//!
//! Invariants checked: a member lists the limit that it has acknowledged last, and the usage of the
//! quota matches the ledger. Must not know: which faults are active.

use std::sync::Arc;

use anyhow::ensure;
use proto::admin::limit_change_request::Change;
use proto::admin::{Client, ClientLimit, LimitChangeRequest, LimitListResponse, PrefixQuota};
use proto::status::EtcdError;

use super::rpc::{CallFailure, Retry, RpcClient, RpcReply};
use super::{SimLoad, ranges};
use crate::requests::LIMITED;

pub(super) async fn run(load: Arc<SimLoad>, mut rpc: RpcClient) {
    let client = Client { user: LIMITED.to_owned(), ..Default::default() };
    let quota = PrefixQuota {
        prefix: ranges::PREFIX.into(),
        max_bytes: 1,
        report_only: true,
        used_bytes: 0,
    };
    let mut has_quota = false;
    // The changes with an unknown outcome, which may take effect at any time.
    let mut unknown = Vec::new();
    while load.goes_on().await {
        rpc.pause(1_000).await;
        rpc.pin().await;
        has_quota =
            has_quota || change(&mut rpc, Change::SetQuota(quota.clone())).await.result.is_ok();
        let limit = rpc.dice.pick(&[None, Some(0), Some(1), Some(20)]).map(|rate| ClientLimit {
            client: Some(client.clone()),
            calls_per_second: rate,
            blocked: rate == 0,
            ..Default::default()
        });
        let request = limit.clone().map_or(Change::RemoveLimit(client.clone()), Change::SetLimit);
        let changed = change(&mut rpc, request).await;
        if changed.is_unknown() {
            unknown.push(limit.clone());
        }
        if changed.result.is_err() {
            continue;
        }
        let reply = rpc.call("Admin/LimitList", &(), Retry::Never).await;
        rpc.check(&reply, |list: &LimitListResponse| {
            rpc.check(&changed, |()| {
                let listed = list.limits.first().and_then(|status| status.limit.clone());
                ensure!(listed == limit || unknown.contains(&listed), "{limit:?} is {listed:?}");
                Ok(())
            });
            ensure!(!has_quota || list.quotas.len() == 1, "the quotas are {:?}", list.quotas);
            let ledger = rpc.world().ledger.lock();
            let mut usages = list.quotas.iter().map(|quota| quota.used_bytes);
            usages.try_for_each(|bytes| ranges::check_bytes(&ledger, reply.local_floor, bytes))
        });
    }
}

async fn change(rpc: &mut RpcClient, change: Change) -> RpcReply<()> {
    let removes = matches!(change, Change::RemoveLimit(_));
    let request = LimitChangeRequest { change: Some(change) };
    let mut reply = rpc.call("Admin/LimitChange", &request, Retry::Never).await;
    // The list then shows whether there really is no limit.
    if removes && reply.is_rejected_with(EtcdError::LimitNotFound.message()) {
        reply.result = Ok(());
    }
    rpc.check_rejection(&reply, lacks_a_report(&reply));
    reply
}

/// Returns whether a call failed because it needs a report from every member of a new cluster.
pub(super) fn lacks_a_report<T>(reply: &RpcReply<T>) -> bool {
    let reason = "the first limit or repair needs all members to respond";
    matches!(&reply.result, Err(CallFailure::Rejected(it)) if it.message().starts_with(reason))
}
