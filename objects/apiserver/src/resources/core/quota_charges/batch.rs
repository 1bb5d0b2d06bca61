//! Charges the bills (the quota usage) of several writes as one batch, so that each quota in their
//! namespace is written once.
//!
//! Invariants: a bill is charged either to all quotas that apply to it or to none. A rejection is
//! always based on the stored quota, never on a stale copy.

use std::sync::Arc;

use schema::Value;
use values::usage::Amounts;

use super::bill::{Bill, QuotaDenial};
use crate::registry::Registry;
use crate::registry::served_resource::ServedResource;
use crate::registry::state::{Attempt, PendingWrite};
use crate::status::Status;

/// The amounts that a write was charged, by quota name, or the reason why a quota rejects the
/// write.
pub(super) type QuotaVerdict = Result<Vec<(String, Amounts)>, QuotaDenial>;

/// A namespace whose quotas are being charged.
#[derive(Clone, Copy)]
pub(super) struct Payer<'a> {
    pub(super) registry: &'a Registry,
    /// The served resource for ResourceQuotas.
    pub(super) row: &'a ServedResource,
    pub(super) namespace: &'a str,
}

/// The state of one quota while a batch of writes is charged to it.
struct Account<'a> {
    name: String,
    writing: PendingWrite<'a>,
    /// The amounts that this batch has charged to the quota so far.
    charged: Amounts,
}

impl Account<'_> {
    /// Returns the quota's usage excluding this batch, or `None` if the quota has been deleted.
    fn used(&self) -> Option<Amounts> {
        let quota = self.writing.current.as_ref()?;
        let mut used = Amounts::of_json(&quota.value["status"]["used"]);
        used.reduce(&self.charged);
        Some(used)
    }

    /// Sets this batch's charge on the quota to `wanted`. *Shape*: false if another writer changed
    /// the quota first.
    async fn charge(&mut self, wanted: Amounts, dry_run: bool) -> Result<bool, Status> {
        let Some((quota, mut used)) = self.writing.current.clone().zip(self.used()) else {
            return Ok(true);
        };
        if wanted == self.charged {
            return Ok(true);
        }
        used.add(&wanted);
        let charged = with_used(&quota.value, &used);
        let Attempt::Done(revision) = self.writing.write(&charged, dry_run, None).await? else {
            return Ok(false);
        };
        if !dry_run {
            self.writing.go_on_from(charged, revision);
            self.charged = wanted;
        }
        Ok(true)
    }
}

impl<'a> Payer<'a> {
    /// Charges the bills in order. For a dry run, only checks that enough quota remains.
    ///
    /// *Errors*: the store is unreachable. Any partial charge is then refunded, as far as it is
    /// known.
    pub(super) async fn charge(
        self,
        bills: &[Arc<Bill>],
        dry_run: bool,
    ) -> Result<Vec<QuotaVerdict>, Status> {
        let mut accounts = self.accounts().await?;
        let charged = charge(&mut accounts, bills, dry_run).await;
        if charged.is_err() {
            for account in accounts {
                self.refund(&account.name, &account.charged).await;
            }
        }
        charged
    }

    async fn accounts(self) -> Result<Vec<Account<'a>>, Status> {
        let quotas = self.registry.cache(self.row).all_in_namespace(self.namespace).await;
        let quotas =
            quotas.map_err(|error| crate::registry::refusals::of_cache(self.row, "list", error))?;
        let mut accounts = Vec::with_capacity(quotas.len());
        for quota in quotas {
            let name = quota.name().to_owned();
            let writing = self.registry.writing(self.row, "update", self.namespace, &name).await?;
            accounts.push(Account { name, writing, charged: Amounts::default() });
        }
        Ok(accounts)
    }

    /// Refunds a charge to a quota. If the refund fails, the quota controller's next recount
    /// corrects the usage.
    pub(super) async fn refund(self, name: &str, amounts: &Amounts) {
        if amounts.is_empty() {
            return;
        }
        if let Err(error) = self.try_refund(name, amounts).await {
            tracing::warn!(quota = %name, error = error.message, "failed to refund a quota charge");
        }
    }

    async fn try_refund(self, name: &str, amounts: &Amounts) -> Result<(), Status> {
        let mut writing = self.registry.writing(self.row, "update", self.namespace, name).await?;
        while let Some(quota) = writing.current.clone() {
            let mut used = Amounts::of_json(&quota.value["status"]["used"]);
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
    accounts: &mut [Account<'_>],
    bills: &[Arc<Bill>],
    dry_run: bool,
) -> Result<Vec<QuotaVerdict>, Status> {
    'anew: loop {
        let judged = judge(accounts, bills);
        let mut was_stale = false;
        for (at, _) in judged.iter().filter_map(|bill| bill.as_ref().err()) {
            was_stale |= accounts[*at].writing.was_stale().await?;
        }
        if was_stale {
            continue;
        }
        for (at, account) in accounts.iter_mut().enumerate() {
            let mut wanted = Amounts::default();
            for (of, asked) in judged.iter().flatten().flatten() {
                if *of == at {
                    wanted.add(asked);
                }
            }
            if !account.charge(wanted, dry_run).await? {
                continue 'anew;
            }
        }
        let named = |(at, asked): (usize, Amounts)| (accounts[at].name.clone(), asked);
        let verdict = |judged: BillAssessment| match judged {
            Ok(asked) => Ok(asked.into_iter().map(named).collect()),
            Err((_, why)) => Err(why),
        };
        return Ok(judged.into_iter().map(verdict).collect());
    }
}

/// The amounts that a bill requests from each quota, by index, or the index of the quota that
/// rejects the bill and the reason.
type BillAssessment = Result<Vec<(usize, Amounts)>, (usize, QuotaDenial)>;

/// Checks the bills against the quotas in order, counting the usage of the earlier bills that were
/// allowed.
fn judge(accounts: &[Account<'_>], bills: &[Arc<Bill>]) -> Vec<BillAssessment> {
    let mut used: Vec<Option<Amounts>> = accounts.iter().map(Account::used).collect();
    let mut judge_one = |bill: &Arc<Bill>| {
        let mut all = Vec::new();
        for (at, account) in accounts.iter().enumerate() {
            let (Some(quota), Some(used)) = (&account.writing.current, &used[at]) else { continue };
            let asked = bill.charge(&quota.value, used).map_err(|why| (at, why))?;
            if !asked.is_empty() {
                all.push((at, asked));
            }
        }
        for (at, asked) in &all {
            if let Some(used) = &mut used[*at] {
                used.add(asked);
            }
        }
        Ok(all)
    };
    bills.iter().map(&mut judge_one).collect()
}

fn with_used(quota: &Value, used: &Amounts) -> Value {
    let mut quota = quota.clone();
    quota["status"]["used"] = used.to_json();
    quota
}
