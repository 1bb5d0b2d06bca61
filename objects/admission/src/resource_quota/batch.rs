//! Charges the bills (the quota usage) of several writes as one batch, so that each quota in their
//! namespace is written once.
//!
//! Invariants: a bill is charged either to all quotas that apply to it or to none. A rejection is
//! always based on the stored quota, never on a stale copy.

use std::sync::Arc;

use api_base::status::Status;
use registry::state::{Attempt, PendingWrite};
use schema::Value;
use values::usage::Amounts;

use super::bill::{Bill, QuotaDenial};
use super::client::NamespaceQuotas;

/// The amounts that a write was charged, by quota name, or the reason why a quota rejects the
/// write.
pub(super) type QuotaVerdict = Result<Vec<(String, Amounts)>, QuotaDenial>;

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

    /// Sets this batch's charge on the quota to `total`. *Shape*: false if another writer changed
    /// the quota first.
    async fn charge(&mut self, total: Amounts, dry_run: bool) -> Result<bool, Status> {
        let Some((quota, mut used)) = self.writing.current.clone().zip(self.used()) else {
            return Ok(true);
        };
        if total == self.charged {
            return Ok(true);
        }
        used.add(&total);
        let charged = with_used(&quota.value, &used);
        let Attempt::Done(revision) = self.writing.write(&charged, dry_run, None).await? else {
            return Ok(false);
        };
        if !dry_run {
            self.writing.set_current(charged, revision);
            self.charged = total;
        }
        Ok(true)
    }
}

impl NamespaceQuotas {
    /// Charges the bills in order. For a dry run, only checks that enough quota remains.
    ///
    /// *Errors*: the store is unreachable. Any partial charge is then refunded, as far as it is
    /// known.
    pub(super) async fn charge(
        &self,
        bills: &[Arc<Bill>],
        dry_run: bool,
    ) -> Result<Vec<QuotaVerdict>, Status> {
        let mut accounts = self.load_accounts().await?;
        let charged = charge(&mut accounts, bills, dry_run).await;
        if charged.is_err() {
            for account in accounts {
                self.refund(&account.name, &account.charged).await;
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

    /// Refunds a charge to a quota. If the refund fails, the quota controller's next recount
    /// corrects the usage.
    pub(super) async fn refund(&self, name: &str, amounts: &Amounts) {
        if amounts.is_empty() {
            return;
        }
        if let Err(error) = self.try_refund(name, amounts).await {
            tracing::warn!(quota = %name, error = error.message, "failed to refund a quota charge");
        }
    }

    async fn try_refund(&self, name: &str, amounts: &Amounts) -> Result<(), Status> {
        let mut writing = self.begin_update(name).await?;
        while let Some(quota) = writing.current.clone() {
            let mut used = Amounts::from_json(&quota.value["status"]["used"]);
            used.reduce(amounts);
            let refunded = with_used(&quota.value, &used);
            if let Attempt::Done(_) = writing.write(&refunded, false, None).await? {
                break;
            }
        }
        Ok(())
    }
}

async fn charge(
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
            if !account.charge(total, dry_run).await? {
                continue 'anew;
            }
        }
        let named =
            |(index, requested): (usize, Amounts)| (accounts[index].name.clone(), requested);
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
