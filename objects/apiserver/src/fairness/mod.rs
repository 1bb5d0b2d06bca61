//! Priority and fairness: which requests run now, which wait, and which are refused.
//!
//! The first schema whose `rules` match a request sends it to a `level`. A level has seats, which
//! `shares` divides among all levels, and `queues` for requests that find none.
//!
//! Invariants: a request that finds a seat takes one short lock and allocates nothing; a change of
//! the configuration keeps the requests that run or wait. *Source*: KEP-1040.
//!
//! Must not know: how the configuration is stored; what a request does.

mod level;
mod metrics;
mod queues;
mod rules;
mod shares;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use arc_swap::ArcSwap;
use http::HeaderValue;
use schema::Value;
use serde::Deserialize as _;

use self::level::PriorityLevel;
pub(crate) use self::level::Ticket;
use self::metrics::{FlowCounters, FlowMetrics};
use self::rules::FlowRule;
use self::shares::LevelSettings;
use crate::access::action::Action;
use crate::tables::read::{integer, text};

/// The schema of requests that no other one matches.
pub(crate) const CATCH_ALL: &str = "catch-all";

/// A schema and its level: how one class of requests is treated.
#[derive(Debug)]
pub(crate) struct RequestClass {
    name: String,
    rules: Vec<FlowRule>,
    /// `ByUser`, `ByNamespace`, or empty when all its requests are one flow.
    distinguisher: String,
    level: Arc<PriorityLevel>,
    counters: FlowCounters,
    /// The uids of the schema and of the level, for the headers of the answer.
    pub(crate) uids: [HeaderValue; 2],
}

impl RequestClass {
    /// The number of the flow that a request belongs to.
    fn flow(&self, action: &Action<'_>) -> u64 {
        let within = match self.distinguisher.as_str() {
            "ByUser" => action.user.name.as_str(),
            "ByNamespace" => action.namespace(),
            _ => "",
        };
        let mut hasher = DefaultHasher::new();
        (&self.name, within).hash(&mut hasher);
        hasher.finish()
    }
}

#[derive(Debug, Default)]
struct FlowTable {
    /// In the order in which they are tried.
    classes: Vec<Arc<RequestClass>>,
    levels: BTreeMap<String, Arc<PriorityLevel>>,
}

/// See the module's page.
#[derive(Debug)]
pub(crate) struct Fairness {
    /// Of the whole server.
    seats: u64,
    table: ArcSwap<FlowTable>,
    metrics: FlowMetrics,
}

impl Fairness {
    pub(crate) fn new(seats: usize) -> Self {
        Self {
            seats: (seats as u64).min(u32::MAX.into()),
            table: ArcSwap::default(),
            metrics: FlowMetrics::new(),
        }
    }

    /// The class of a request; none until something is configured.
    pub(crate) fn classify(&self, action: &Action<'_>) -> Option<Arc<RequestClass>> {
        let classes = &self.table.load().classes;
        let found = classes.iter().find(|class| class.rules.iter().any(|it| it.matches(action)));
        found.or_else(|| classes.iter().find(|class| class.name == CATCH_ALL)).cloned()
    }

    /// Takes these objects in place of those before. A schema without its level is left out.
    pub(crate) fn configure(
        &self,
        schemas: &BTreeMap<String, Arc<Value>>,
        levels: &BTreeMap<String, Arc<Value>>,
    ) {
        let (old, mut new) = (self.table.load_full(), FlowTable::default());
        let all_shares = levels.values().map(|level| shares::of(&level["spec"])).sum();
        for (name, object) in levels {
            let level = old.levels.get(name).cloned().unwrap_or_else(|| PriorityLevel::new(name));
            level.configure(LevelSettings::new(&object["spec"], self.seats, all_shares));
            new.levels.insert(name.clone(), level);
        }
        let mut schemas: Vec<_> = schemas.iter().collect();
        schemas.sort_by_key(|(_, schema)| integer(schema, "spec.matchingPrecedence"));
        for (name, schema) in schemas {
            let level = new.levels.get(text(schema, "spec.priorityLevelConfiguration.name"));
            let Some(level) = level else { continue };

            new.classes.push(Arc::new(RequestClass {
                name: name.clone(),
                rules: Vec::deserialize(&schema["spec"]["rules"]).unwrap_or_default(),
                distinguisher: text(schema, "spec.distinguisherMethod.type").to_owned(),
                level: Arc::clone(level),
                counters: self.metrics.counters(name, &level.name),
                uids: [uid(schema), uid(&levels[&level.name])],
            }));
        }
        self.metrics.retain(&new);
        self.table.store(Arc::new(new));
    }

    /// Moves seats from levels that did not need them since the last call to levels that did.
    pub(crate) fn rebalance(&self) {
        let levels = &self.table.load_full().levels;
        let demands: Vec<_> = levels.values().map(|level| level.take_demand()).collect();
        levels.values().zip(shares::divide(&demands)).for_each(|(it, seats)| it.set_limit(seats));
    }
}

fn uid(object: &Value) -> HeaderValue {
    HeaderValue::from_str(text(object, "metadata.uid")).unwrap_or(HeaderValue::from_static(""))
}
