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

use crate::registry::{Admission, GiveBack, Plugin, Registry, refusals};
use crate::status::Status;

use batch::{Payer, QuotaVerdict};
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
    ) -> Result<Option<GiveBack<'a>>, Status> {
        let namespace = &admission.target.namespace;
        if namespace.is_empty() {
            return Ok(None);
        }
        let Some(row) = registry.resource("", "v1", "resourcequotas") else { return Ok(None) };
        let quotas = registry.cache(&row).all_in_namespace(namespace).await;
        let quotas = quotas.map_err(|error| refusals::of_cache(&row, "list", error))?;
        let bill = if quotas.is_empty() { None } else { Bill::of(registry, admission).await? };
        let Some(bill) = bill.map(Arc::new) else { return Ok(None) };
        let payer = Payer { registry, row: &row, namespace };
        let queue = self.queue(namespace);
        let verdict = match dry_run {
            true => payer.charge(&[bill], true).await?.pop().unwrap_or(Ok(Vec::new())),
            false => queue.charge(payer, bill).await?,
        };
        let paid = verdict.map_err(|why| {
            let new = admission.new.unwrap_or(&schema::Value::Null);
            refusals::of_admission(&admission.target.resource, new, &why.to_string())
        })?;
        if dry_run || paid.is_empty() {
            return Ok(None);
        }
        let namespace = namespace.clone();
        Ok(Some(Box::pin(async move {
            // Acquiring cannot fail, because the semaphore is never closed.
            let _turn = queue.turn.acquire().await;
            let payer = Payer { registry, row: &row, namespace: &namespace };
            for (quota, amounts) in &paid {
                payer.refund(quota, amounts).await;
            }
        })))
    }
}

impl BillQueue {
    /// Charges a bill. The request that holds the turn charges all waiting bills together.
    async fn charge(&self, payer: Payer<'_>, bill: Arc<Bill>) -> Result<QuotaVerdict, Status> {
        loop {
            let (verdict, mut judged) = oneshot::channel();
            let (namespace, bill) = (payer.namespace.to_owned(), Arc::clone(&bill));
            self.waiting.lock().push(WaitingBill { namespace, bill, verdict });
            let turn = tokio::select! {
                biased;
                judged = &mut judged => match judged {
                    Ok(verdict) => return verdict,
                    // The request that held the turn was canceled before it sent a verdict, so
                    // queue the bill again.
                    Err(_) => continue,
                },
                turn = self.turn.acquire() => turn,
            };
            match judged.try_recv() {
                Ok(verdict) => return verdict,
                Err(TryRecvError::Closed) => continue,
                Err(TryRecvError::Empty) => self.charge_waiting(payer).await,
            }
            drop(turn);
            if let Ok(verdict) = judged.await {
                return verdict;
            }
        }
    }

    /// Charges all waiting bills of one namespace.
    async fn charge_waiting(&self, payer: Payer<'_>) {
        let all = std::mem::take(&mut *self.waiting.lock());
        let (mut batch, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|one| one.namespace == payer.namespace);
        self.waiting.lock().extend(others);
        // Skip the bills of requests whose clients have disconnected.
        batch.retain(|one| !one.verdict.is_closed());
        let bills: Vec<_> = batch.iter().map(|one| Arc::clone(&one.bill)).collect();
        match payer.charge(&bills, false).await {
            Ok(verdicts) => {
                for (one, verdict) in batch.into_iter().zip(verdicts) {
                    if let Err(Ok(Ok(unused))) = one.verdict.send(Ok(verdict)) {
                        for (quota, amounts) in &unused {
                            payer.refund(quota, amounts).await;
                        }
                    }
                }
            }
            Err(status) => {
                for one in batch {
                    // The send fails if the client has disconnected.
                    drop(one.verdict.send(Err(status.clone())));
                }
            }
        }
    }
}
