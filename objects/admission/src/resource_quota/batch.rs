//! Charges the bills (the quota usage) of several writes as one batch, so that each quota in their
//! namespace is written once.
//!
//! Invariants: a bill is charged either to all quotas that apply to it or to none. A rejection is
//! always based on the stored quota, never on a stale copy. A charge is never taken back after
//! another writer has changed the quota: a recount may have dropped the charge already, and the
//! refund would then erase the usage of another object.

use std::sync::Arc;

use api_base::status::{Reason, Status};
use api_storage::storage::Revision;
use registry::state::PendingWrite;
use schema::Value;
use values::usage::Amounts;

use super::bill::{Bill, QuotaDenial};
use super::client::{NamespaceQuotas, revision_of};

/// The charges of a write, or the reason why a quota rejects the write.
pub(super) type QuotaVerdict = Result<Vec<QuotaCharge>, QuotaDenial>;

/// The amounts that were added to the usage of one quota.
#[derive(Debug)]
pub(super) struct QuotaCharge {
    name: String,
    amounts: Amounts,
    /// A revision of the quota that includes the amounts.
    revision: Revision,
}

/// The state of one quota while a batch of writes is charged to it.
struct QuotaAccount<'a> {
    name: String,
    writing: PendingWrite<'a>,
    /// The amounts that this batch has charged to the quota so far.
    charged: Amounts,
}

impl QuotaAccount<'_> {
    /// Returns the quota's usage excluding this batch, or `None` if the quota has been deleted.
    fn used(&self) -> Option<Amounts> {
        let quota = self.writing.current.as_ref()?;
        let mut used = Amounts::from_json(&quota.value["status"]["used"]);
        used.reduce(&self.charged);
        Some(used)
    }

    fn describe_charge(&self, amounts: Amounts) -> QuotaCharge {
        QuotaCharge { name: self.name.clone(), amounts, revision: revision_of(&self.writing) }
    }

    /// Sets this batch's charge on the quota to `total`. *Shape*: false if another writer changed
    /// the quota first.
    async fn charge(
        &mut self,
        quotas: &NamespaceQuotas,
        total: Amounts,
        dry_run: bool,
    ) -> Result<bool, Status> {
        let Some((quota, mut used)) = self.writing.current.clone().zip(self.used()) else {
            return Ok(true);
        };
        if total == self.charged {
            return Ok(true);
        }
        used.add(&total);
        let charged = with_used(&quota.value, &used);
        let is_done = quotas.update(&mut self.writing, charged, dry_run).await?;
        // After a conflict, the earlier charge of this batch may no longer be part of the usage.
        self.charged = if is_done && !dry_run { total } else { Amounts::default() };
        Ok(is_done)
    }
}

impl NamespaceQuotas {
    /// Charges the bills in order. For a dry run, only checks that enough quota remains.
    ///
    /// *Errors*: the store is unreachable. Any partial charge is then refunded, unless the outcome
    /// of an update is unknown.
    pub(super) async fn charge(
        &self,
        bills: &[Arc<Bill>],
        dry_run: bool,
    ) -> Result<Vec<QuotaVerdict>, Status> {
        let mut accounts = self.load_accounts().await?;
        let charged = charge(self, &mut accounts, bills, dry_run).await;
        if charged.as_ref().is_err_and(|error| error.reason != Reason::OutcomeUnknown) {
            for account in accounts {
                self.refund(&account.describe_charge(account.charged.clone())).await;
            }
        }
        charged
    }

    async fn load_accounts(&self) -> Result<Vec<QuotaAccount<'_>>, Status> {
        let quotas = self.list().await?;
        let mut accounts = Vec::with_capacity(quotas.len());
        for quota in quotas {
            let name = quota.name().to_owned();
            let writing = self.begin_update(&name).await?;
            accounts.push(QuotaAccount { name, writing, charged: Amounts::default() });
        }
        Ok(accounts)
    }

    /// Refunds a charge if only this server has updated the quota since. Otherwise the quota
    /// controller corrects the usage later.
    pub(super) async fn refund(&self, charge: &QuotaCharge) {
        if charge.amounts.is_empty() {
            return;
        }
        if let Err(error) = self.try_refund(charge).await {
            let name = &charge.name;
            tracing::warn!(quota = %name, error = error.message, "failed to refund a quota charge");
        }
    }

    async fn try_refund(&self, charge: &QuotaCharge) -> Result<(), Status> {
        let expected = self.follow_own_updates(charge.revision);
        let mut writing = self.begin_update(&charge.name).await?;
        if revision_of(&writing) < expected {
            writing.was_stale().await?;
        }
        if let Some(quota) = writing.current.clone().filter(|quota| quota.revision == expected) {
            let mut used = Amounts::from_json(&quota.value["status"]["used"]);
            used.reduce(&charge.amounts);
            self.update(&mut writing, with_used(&quota.value, &used), false).await?;
        }
        Ok(())
    }
}

async fn charge(
    quotas: &NamespaceQuotas,
    accounts: &mut [QuotaAccount<'_>],
    bills: &[Arc<Bill>],
    dry_run: bool,
) -> Result<Vec<QuotaVerdict>, Status> {
    'anew: loop {
        let assessments = assess_bills(accounts, bills);
        let mut was_stale = false;
        for (index, _) in assessments.iter().filter_map(|bill| bill.as_ref().err()) {
            was_stale |= accounts[*index].writing.was_stale().await?;
        }
        if was_stale {
            continue;
        }
        for (index, account) in accounts.iter_mut().enumerate() {
            let mut total = Amounts::default();
            for (account_index, requested) in assessments.iter().flatten().flatten() {
                if *account_index == index {
                    total.add(requested);
                }
            }
            if !account.charge(quotas, total, dry_run).await? {
                continue 'anew;
            }
        }
        let named =
            |(index, requested): (usize, Amounts)| accounts[index].describe_charge(requested);
        let verdict = |assessments: BillAssessment| match assessments {
            Ok(requested) => Ok(requested.into_iter().map(named).collect()),
            Err((_, reason)) => Err(reason),
        };
        return Ok(assessments.into_iter().map(verdict).collect());
    }
}

/// The amounts that a bill requests from each quota, by index, or the index of the quota that
/// rejects the bill and the reason.
type BillAssessment = Result<Vec<(usize, Amounts)>, (usize, QuotaDenial)>;

/// Checks the bills against the quotas in order, counting the usage of the earlier bills that were
/// allowed.
fn assess_bills(accounts: &[QuotaAccount<'_>], bills: &[Arc<Bill>]) -> Vec<BillAssessment> {
    let mut used: Vec<Option<Amounts>> = accounts.iter().map(QuotaAccount::used).collect();
    let mut assess = |bill: &Arc<Bill>| {
        let mut all = Vec::new();
        for (index, account) in accounts.iter().enumerate() {
            let (Some(quota), Some(used)) = (&account.writing.current, &used[index]) else {
                continue;
            };
            let requested = bill.charge(&quota.value, used).map_err(|reason| (index, reason))?;
            if !requested.is_empty() {
                all.push((index, requested));
            }
        }
        for (index, requested) in &all {
            if let Some(used) = &mut used[*index] {
                used.add(requested);
            }
        }
        Ok(all)
    };
    bills.iter().map(&mut assess).collect()
}

fn with_used(quota: &Value, used: &Amounts) -> Value {
    let mut quota = quota.clone();
    quota["status"]["used"] = used.to_json();
    quota
}
