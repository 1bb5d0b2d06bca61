//! Keeps an undeletion away from a garbage collector that remembers the deleted UIDs.
//!
//! Compat: kube-controller-manager never removes a UID from its `absentOwnerCache`. It would delete
//! the live dependents of an undeleted owner, at once or days later. A restart empties that cache.

use api_base::status::{Reason, Status};
use api_base::tables::read::{items, text};
use schema::Value;

use super::super::PastReader;
use super::plan::Candidate;

/// The name of the program, and of its Lease.
const MANAGER: &str = "kube-controller-manager";
/// The field manager of Engram's controllers, which send no `User-Agent`. That of Kubernetes'
/// program is the name of its file, which varies.
const OWN_FIELD_MANAGER: &str = "unknown";
const ADVICE: &str = "its garbage collector remembers the deleted UIDs, and would delete the \
    restored objects again";

impl PastReader<'_> {
    /// Rejects an undeletion if Kubernetes' controller manager has led since before the deletion.
    /// Returns a note instead for a preview, and if no Lease shows which controllers run.
    pub(super) async fn check_collector(
        &self,
        candidates: &[Candidate<'_>],
        dry_run: bool,
    ) -> Result<Option<String>, Status> {
        if matches!(candidates, [only] if only.key.is("configmaps") || only.key.is("secrets")) {
            return Ok(None);
        }
        let lease = match self.registry.resource("coordination.k8s.io", "v1", "leases") {
            Some(leases) => self.registry.get_latest(&leases, "kube-system", MANAGER).await?,
            None => None,
        };
        let Some(lease) = lease.map(|it| it.value).filter(is_held) else {
            let note =
                format!("if {MANAGER} runs without leader election, restart it first: {ADVICE}");
            return Ok(dry_run.then_some(note));
        };
        let is_own = items(&lease, "metadata.managedFields").iter().any(|it| {
            it["manager"] == OWN_FIELD_MANAGER
                && it["fieldsV1"]["f:spec"]["f:renewTime"].is_object()
        });
        // A dependent that is still terminating puts its owner into the successor's cache too.
        let Some(last) = candidates.iter().max_by_key(|it| it.gone_ms.unwrap_or(i64::MAX)) else {
            return Ok(None);
        };
        let first_step = match last.gone_ms {
            _ if is_own => return Ok(None),
            Some(_) if read_time_ms(&lease, "spec.acquireTime") > last.gone_ms => return Ok(None),
            Some(_) => String::new(),
            None => format!("wait until {} is gone, then ", self.name_dependent(&last.key).await),
        };
        let text = format!(
            "{first_step}restart the leading {MANAGER} and wait for its successor: {ADVICE}"
        );
        if dry_run { Ok(Some(text)) } else { Err(Status::plain(409, Reason::Conflict, text)) }
    }
}

fn is_held(lease: &Value) -> bool {
    let duration_ms = lease["spec"]["leaseDurationSeconds"].as_i64().unwrap_or(0) * 1000;
    !text(lease, "spec.holderIdentity").is_empty()
        && read_time_ms(lease, "spec.renewTime") > Some(archive::now_ms() - duration_ms)
}

fn read_time_ms(lease: &Value, path: &'static str) -> Option<i64> {
    text(lease, path).parse().ok().map(jiff::Timestamp::as_millisecond)
}
