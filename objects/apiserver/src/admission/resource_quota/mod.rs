//! The ResourceQuota admission plugin. An object's usage is charged to the quotas of its namespace
//! before the object is stored, and refunded if the object is not stored.
//!
//! Invariants: a quota is updated only if it still has the version against which the charge was
//! checked, so concurrent writes never exceed it together, even on several servers. A rejection is
//! always based on the stored quota. Writes that arrive while a quota is being updated are charged
//! together in its next update. Order: a deleted object stays charged until the quota controller
//! recounts.

mod batch;
mod bill;

use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Semaphore, oneshot};

use crate::registry::{Admission, ChargeRollback, Plugin, Registry, errors};
use crate::status::Status;

use batch::{NamespaceQuotas, QuotaVerdict};
use bill::Bill;

/// The number of queues over which namespaces are hashed. Writes in the same queue charge their
/// quotas in turn, so that they do not conflict repeatedly.
const QUEUES: usize = 64;

/// The ResourceQuota admission plugin.
#[derive(Debug)]
pub(crate) struct QuotaCharges {
    queues: Vec<BillQueue>,
}

/// The bills that are waiting to be charged, and the semaphore that lets one request at a time
/// charge them.
#[derive(Debug)]
struct BillQueue {
    turn: Semaphore,
    waiting: Mutex<Vec<WaitingBill>>,
}

#[derive(Debug)]
struct WaitingBill {
    namespace: String,
    bill: Arc<Bill>,
    verdict: oneshot::Sender<Result<QuotaVerdict, Status>>,
}

impl QuotaCharges {
    pub(crate) fn new() -> Self {
        let queue = || BillQueue { turn: Semaphore::new(1), waiting: Mutex::default() };
        Self { queues: (0..QUEUES).map(|_| queue()).collect() }
    }

    fn queue(&self, namespace: &str) -> &BillQueue {
        let mix = |hash: usize, byte| hash.wrapping_mul(31).wrapping_add(usize::from(byte));
        &self.queues[namespace.bytes().fold(0, mix) % QUEUES]
    }
}

#[async_trait]
impl Plugin for QuotaCharges {
    async fn charge<'a>(
        &'a self,
        registry: &'a Registry,
        admission: Admission<'_>,
        dry_run: bool,
    ) -> Result<Option<ChargeRollback<'a>>, Status> {
        let namespace = &admission.target.namespace;
        if namespace.is_empty() {
            return Ok(None);
        }
        let Some(resource) = registry.resource("", "v1", "resourcequotas") else { return Ok(None) };
        let quotas = registry.cache(&resource).all_in_namespace(namespace).await;
        let quotas = quotas.map_err(|error| errors::from_cache_error(&resource, "list", error))?;
        let bill =
            if quotas.is_empty() { None } else { Bill::for_write(registry, admission).await? };
        let Some(bill) = bill.map(Arc::new) else { return Ok(None) };
        let namespace_quotas = NamespaceQuotas { registry, resource: &resource, namespace };
        let queue = self.queue(namespace);
        let verdict = match dry_run {
            true => namespace_quotas.charge(&[bill], true).await?.pop().unwrap_or(Ok(Vec::new())),
            false => queue.charge(namespace_quotas, bill).await?,
        };
        let paid = verdict.map_err(|reason| {
            let new = admission.new.unwrap_or(&schema::Value::Null);
            errors::admission_forbidden(&admission.target.resource, new, &reason.to_string())
        })?;
        if dry_run || paid.is_empty() {
            return Ok(None);
        }
        let namespace = namespace.clone();
        Ok(Some(Box::pin(async move {
            // Acquiring cannot fail, because the semaphore is never closed.
            let _turn = queue.turn.acquire().await;
            let namespace_quotas =
                NamespaceQuotas { registry, resource: &resource, namespace: &namespace };
            for (quota, amounts) in &paid {
                namespace_quotas.refund(quota, amounts).await;
            }
        })))
    }
}

impl BillQueue {
    /// Charges a bill. The request that holds the turn charges all waiting bills together.
    async fn charge(
        &self,
        namespace_quotas: NamespaceQuotas<'_>,
        bill: Arc<Bill>,
    ) -> Result<QuotaVerdict, Status> {
        loop {
            let (verdict, mut receiver) = oneshot::channel();
            let (namespace, bill) = (namespace_quotas.namespace.to_owned(), Arc::clone(&bill));
            self.waiting.lock().push(WaitingBill { namespace, bill, verdict });
            let turn = tokio::select! {
                biased;
                receiver = &mut receiver => match receiver {
                    Ok(verdict) => return verdict,
                    // The request that held the turn was canceled before it sent a verdict, so
                    // queue the bill again.
                    Err(_) => continue,
                },
                turn = self.turn.acquire() => turn,
            };
            match receiver.try_recv() {
                Ok(verdict) => return verdict,
                Err(TryRecvError::Closed) => continue,
                Err(TryRecvError::Empty) => self.charge_waiting(namespace_quotas).await,
            }
            drop(turn);
            if let Ok(verdict) = receiver.await {
                return verdict;
            }
        }
    }

    /// Charges all waiting bills of one namespace.
    async fn charge_waiting(&self, namespace_quotas: NamespaceQuotas<'_>) {
        let all = std::mem::take(&mut *self.waiting.lock());
        let (mut batch, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|entry| entry.namespace == namespace_quotas.namespace);
        self.waiting.lock().extend(others);
        // Skip the bills of requests whose clients have disconnected.
        batch.retain(|entry| !entry.verdict.is_closed());
        let bills: Vec<_> = batch.iter().map(|entry| Arc::clone(&entry.bill)).collect();
        match namespace_quotas.charge(&bills, false).await {
            Ok(verdicts) => {
                for (entry, verdict) in batch.into_iter().zip(verdicts) {
                    if let Err(Ok(Ok(unused))) = entry.verdict.send(Ok(verdict)) {
                        for (quota, amounts) in &unused {
                            namespace_quotas.refund(quota, amounts).await;
                        }
                    }
                }
            }
            Err(status) => {
                for entry in batch {
                    // The send fails if the client has disconnected.
                    drop(entry.verdict.send(Err(status.clone())));
                }
            }
        }
    }
}
