//! The violations found during a run.
//!
//! Invariant: a finding is never removed, and the first finding ends the run.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The maximum number of findings to keep. Later findings are mostly consequences of the first.
const KEPT_MAX: usize = 20;

/// The messages that describe the invariant violations found in a run. Clones share the list.
#[derive(Clone, Default)]
pub(crate) struct Findings {
    found: Arc<Mutex<Vec<String>>>,
    bell: Arc<Notify>,
}

impl Findings {
    /// Records a finding.
    pub(crate) fn add(&self, what: fmt::Arguments<'_>) {
        let mut found = self.found.lock();
        if found.len() < KEPT_MAX {
            found.push(what.to_string());
        }
        drop(found);
        self.bell.notify_one();
    }

    /// Returns whether there are any findings.
    pub(crate) fn is_any(&self) -> bool {
        !self.found.lock().is_empty()
    }

    /// Waits until there is a finding.
    pub(crate) async fn any(&self) {
        while !self.is_any() {
            self.bell.notified().await;
        }
    }

    /// Returns all findings, in order.
    pub(crate) fn all(&self) -> Vec<String> {
        self.found.lock().clone()
    }
}
