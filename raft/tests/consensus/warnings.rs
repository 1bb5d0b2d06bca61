//! Collects the warnings that the members of a test cluster log.
//!
//! The subscriber is global, because `tracing` caches for all threads whether an event is wanted.
//! A test cluster runs on one thread, so each thread keeps its own warnings.

use std::cell::RefCell;
use std::sync::Once;

use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

thread_local! {
    static WARNINGS: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Starts to collect the warnings of this thread, and drops those collected so far.
pub(crate) fn collect_warnings() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        tracing::subscriber::set_global_default(WarningSubscriber)
            .expect("there is no other subscriber");
        tracing::callsite::rebuild_interest_cache();
    });
    WARNINGS.set(Some(Vec::new()));
}

/// Returns the collected warnings that contain `text`.
pub(crate) fn warnings_with(text: &str) -> Vec<String> {
    let all = WARNINGS.with_borrow(Clone::clone).expect("warnings are collected");
    all.into_iter().filter(|line| line.contains(text)).collect()
}

struct WarningSubscriber;

impl Subscriber for WarningSubscriber {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_own = metadata.target().starts_with("engram_raft");
        is_own && metadata.is_event() && *metadata.level() == Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        let mut fields = Vec::new();
        event.record(&mut |field: &Field, value: &dyn std::fmt::Debug| {
            fields.push(format!("{field}={value:?}"));
        });
        WARNINGS.with_borrow_mut(|lines| {
            if let Some(lines) = lines {
                lines.push(fields.join(" "));
            }
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
