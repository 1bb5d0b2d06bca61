//! The workloads that exercise the controllers and the scheduler, with their rules.

use anyhow::Result;

use super::draw::Feature;
use super::finding::Finding;
use super::round::Round;
use super::store::StoreHistory;

/// The workloads that a seed can turn on.
pub(super) const FEATURES: &[Feature] = &[];

/// Creates the objects that the workloads need. No fault has been injected yet.
pub(super) async fn prepare(_round: &Round) -> Result<()> {
    Ok(())
}

/// Runs the workloads, and returns once the faults have ended and their last request is done.
pub(super) async fn run(_round: &Round) -> Result<()> {
    Ok(())
}

/// Returns the work that the controllers have yet to do at the last revision.
pub(super) fn check_settled(_store: &StoreHistory) -> Vec<Finding> {
    Vec::new()
}

/// Checks the rules that hold at every revision.
pub(super) fn check(_round: &Round) -> Vec<Finding> {
    Vec::new()
}
