//! Keeps the source's leases alive in the target for as long as they live in the source.
//!
//! Invariant: a lease has the same ID and TTL in both clusters, and it ends in the target only
//! after it has ended in the source. After the migration, clients renew the lease themselves by its
//! ID.

use std::collections::BTreeSet;
use std::time::Instant;

use follow::LeaseRenewer;
use tokio::sync::watch;

use super::POLL_INTERVAL;
use super::side::MigrationSide;
use crate::ToolError;

/// The leases that the migration keeps alive in the target.
pub(super) struct MigratedLeases {
    from: MigrationSide,
    to: MigrationSide,
    /// Whether leases without a copied key are copied too.
    copies_all: bool,
    known: watch::Sender<BTreeSet<i64>>,
    compared_at: Instant,
}

impl MigratedLeases {
    /// Starts a task that renews the leases, however long the other steps of the migration take.
    pub(super) fn start(from: &MigrationSide, to: &MigrationSide, copies_all: bool) -> Self {
        let ((known, to_renew), target) = (watch::channel(BTreeSet::new()), to.clone());
        tokio::spawn(async move {
            let (mut renewer, link) =
                (LeaseRenewer::default(), target.link().with_timeout(POLL_INTERVAL));
            while to_renew.has_changed().is_ok() {
                let ids = to_renew.borrow().clone();
                if renewer.renew_among(&link, ids).await.is_err() {
                    // A read gets a new token, or another endpoint.
                    drop(target.header().await);
                }
                tokio::time::sleep(LeaseRenewer::INTERVAL).await;
            }
        });
        Self { from: from.clone(), to: to.clone(), copies_all, known, compared_at: Instant::now() }
    }

    /// Replaces the set of the leases that are kept alive. They must exist in the target.
    pub(super) fn adopt(&self, ids: BTreeSet<i64>) {
        self.known.send_replace(ids);
    }

    /// Grants a lease in the target unless it was granted already. ID 0 means no lease.
    pub(super) async fn ensure(&self, id: i64) -> Result<(), ToolError> {
        if id != 0 && !self.known.borrow().contains(&id) {
            self.to.link().grant(id, self.from.link().lease(id, false).await?.granted_ttl).await?;
            self.known.send_if_modified(|known| known.insert(id));
        }
        Ok(())
    }

    /// Does the same as [`Self::update`], once in a poll interval.
    pub(super) async fn update_when_due(&mut self) -> Result<(), ToolError> {
        if self.compared_at.elapsed() >= POLL_INTERVAL {
            self.update().await?;
            self.compared_at = Instant::now();
        }
        Ok(())
    }

    /// Grants the source's new leases, and revokes those that have ended there.
    pub(super) async fn update(&self) -> Result<(), ToolError> {
        let (from, to) = (self.from.link(), self.to.link());
        // A user who may not list the leases can still look at each of them.
        let listed = from.leases().await.unwrap_or_default();
        for id in listed.iter().filter(|_| self.copies_all) {
            self.ensure(*id).await?;
        }
        let unlisted = &*self.known.borrow() - &listed;
        for id in unlisted {
            // A lease keeps its keys until their deletion has been replayed.
            if from.lease(id, false).await?.granted_ttl == 0 && to.revoke_unused(id).await? {
                self.known.send_if_modified(|known| known.remove(&id));
            }
        }
        Ok(())
    }
}
