//! The ResourceQuota admission plugin. An object's usage is charged to the quotas of its namespace
//! before the object is stored, and refunded if that is safe and the object is known
//! not to be stored.
//!
//! Invariants: a quota is updated only if it still has the version against which the charge was
//! checked, so concurrent writes never exceed it together, even on several servers. A rejection is
//! always based on the stored quota. Writes that arrive while a quota is being updated are charged
//! together in its next update. Order: a deleted object stays charged until the quota controller
//! recounts.

mod batch;
mod bill;
mod client;
mod limited;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use schema::Value;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;

use self::batch::QuotaVerdict;
use self::bill::Bill;
pub(super) use self::client::QuotaClient;
pub(super) use self::limited::LimitedResources;
use api_base::status::Status;
use registry::admission::{AdmissionAttributes, AdmissionOperation, ClusterView, Phase, Plugin};

use self::client::{NamespaceQuotas, QUOTAS};

/// The number of queues over which namespaces are hashed. Writes in the same queue charge their
/// quotas in turn, so that they do not conflict repeatedly.
const QUEUES: usize = 64;
/// The time from the start of a charge within which the object's write must start. A store call
/// ends after 10 seconds, and the quota controller drops a charge without an object after 35.
const CHARGE_LIFETIME: Duration = Duration::from_secs(20);

/// The ResourceQuota admission plugin.
#[derive(Debug)]
pub(super) struct ResourceQuota {
    client: QuotaClient,
    limited: LimitedResources,
    queues: Vec<Arc<BillQueue>>,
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

impl ResourceQuota {
    pub(super) fn new(client: QuotaClient, limited: LimitedResources) -> Self {
        let queue = || BillQueue { turn: Semaphore::new(1), waiting: Mutex::default() };
        Self { client, limited, queues: (0..QUEUES).map(|_| Arc::new(queue())).collect() }
    }

    fn queue(&self, namespace: &str) -> &Arc<BillQueue> {
        let mix = |hash: usize, byte| hash.wrapping_mul(31).wrapping_add(usize::from(byte));
        &self.queues[namespace.bytes().fold(0, mix) % QUEUES]
    }
}

#[async_trait]
#[outline::bodies]
impl Plugin for ResourceQuota {
    fn handles(&self, _: ClusterView<'_>, request: &AdmissionAttributes<'_>, phase: Phase) -> bool {
        let target = request.target;
        let is_write = match request.operation {
            AdmissionOperation::Create => target.is_stored(),
            AdmissionOperation::Update => true,
            AdmissionOperation::Delete | AdmissionOperation::Connect => false,
        };
        phase == Phase::Validating && is_write && !target.namespace.is_empty()
    }

    /// Charges the object to the quotas of its namespace. A dry run only checks that enough quota
    /// remains.
    ///
    /// *Errors*: 403 if a quota would be exceeded, in which case nothing is charged.
    async fn validate(
        &self,
        cluster: ClusterView<'_>,
        request: &AdmissionAttributes<'_>,
        object: &Value,
    ) -> Result<(), Status> {
        let namespace = &request.target.namespace;
        if self.limited.is_empty() && cluster.list_namespace(QUOTAS, namespace).await?.is_empty() {
            return Ok(());
        }
        let Some(bill) = Bill::for_write(cluster, request, object).await? else { return Ok(()) };
        if !self.limited.is_empty() {
            let quotas = cluster.list_cached(QUOTAS, Some(namespace)).await?;
            self.limited.require_quotas(request, &bill, &quotas)?;
            if quotas.is_empty() {
                return Ok(());
            }
        }
        let (bill, quotas) = (Arc::new(bill), self.client.in_namespace(namespace)?);
        let queue = Arc::clone(self.queue(namespace));
        let deadline = Instant::now() + CHARGE_LIFETIME;
        let verdict = match request.dry_run {
            true => quotas.charge(&[bill], true).await?.pop().unwrap_or(Ok(Vec::new())),
            false => queue.charge(&quotas, bill).await?,
        };
        let paid = verdict.map_err(|denial| request.forbidden(object, denial))?;
        if !request.dry_run && !paid.is_empty() {
            request.set_charge_deadline(deadline);
            request.add_rollback(Box::pin(async move {
                // Acquiring cannot fail, because the semaphore is never closed.
                let _turn = queue.turn.acquire().await;
                for charge in &paid {
                    quotas.refund(charge).await;
                }
            }));
        }
        Ok(())
    }
}

impl BillQueue {
    /// Charges a bill. The request that holds the turn charges all waiting bills together.
    async fn charge(
        &self,
        namespace_quotas: &NamespaceQuotas,
        bill: Arc<Bill>,
    ) -> Result<QuotaVerdict, Status> {
        loop {
            let (verdict, mut receiver) = oneshot::channel();
            let (namespace, bill) = (namespace_quotas.namespace.clone(), Arc::clone(&bill));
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
    async fn charge_waiting(&self, namespace_quotas: &NamespaceQuotas) {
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
                        for charge in &unused {
                            namespace_quotas.refund(charge).await;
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
