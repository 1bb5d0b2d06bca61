//! API Priority and Fairness, which decides whether a request runs immediately, waits, or is
//! rejected.
//!
//! The first flow schema whose `rules` match a request assigns the request to a priority `level`.
//! Each level has seats, which `shares` divides among the levels, and `queues` for requests that
//! find no free seat.
//!
//! Invariants: a request that finds a free seat takes one short lock and allocates nothing. A
//! configuration change does not affect requests that are running or waiting. *Source*: KEP-1040.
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
use api_base::access::action::Action;
use api_base::tables::read::{integer, text};
use resources::flowcontrol::defaults::CATCH_ALL;

use self::metrics::{FlowCounters, FlowMetrics};
use self::rules::FlowRule;
use self::shares::LevelSettings;

/// A flow schema with its priority level, which together define how one class of requests is
/// handled.
#[derive(Debug)]
pub(crate) struct RequestClass {
    name: String,
    rules: Vec<FlowRule>,
    /// The flow distinguisher method: `ByUser`, `ByNamespace`, or empty if all requests of the
    /// schema form one flow.
    distinguisher: String,
    level: Arc<PriorityLevel>,
    counters: FlowCounters,
    /// The UIDs of the flow schema and of the priority level, for the response headers.
    pub(crate) uids: [HeaderValue; 2],
}

impl RequestClass {
    /// Returns the hash that identifies the flow of a request.
    fn flow(&self, action: &Action<'_>) -> u64 {
        let distinguisher = match self.distinguisher.as_str() {
            "ByUser" => action.user.name.as_str(),
            "ByNamespace" => action.namespace(),
            _ => "",
        };
        let mut hasher = DefaultHasher::new();
        (&self.name, distinguisher).hash(&mut hasher);
        hasher.finish()
    }
}

#[derive(Debug, Default)]
struct FlowTable {
    /// The request classes, in matching order.
    classes: Vec<Arc<RequestClass>>,
    levels: BTreeMap<String, Arc<PriorityLevel>>,
}

/// The flow control state of a server: its flow schemas and priority levels.
#[derive(Debug)]
pub(crate) struct Fairness {
    /// The total number of seats on the server.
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

    /// Returns the class of a request, or `None` if flow control has not been configured yet.
    pub(crate) fn classify(&self, action: &Action<'_>) -> Option<Arc<RequestClass>> {
        let classes = &self.table.load().classes;
        let found = classes.iter().find(|class| class.rules.iter().any(|it| it.matches(action)));
        found.or_else(|| classes.iter().find(|class| class.name == CATCH_ALL)).cloned()
    }

    /// Replaces the configuration with these flow schemas and priority levels. A schema whose
    /// priority level does not exist is ignored.
    pub(crate) fn configure(
        &self,
        schemas: &BTreeMap<String, Arc<Value>>,
        levels: &BTreeMap<String, Arc<Value>>,
    ) {
        let (old, mut new) = (self.table.load_full(), FlowTable::default());
        let all_shares = levels.values().map(|level| shares::nominal_shares(&level["spec"])).sum();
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

    /// Moves seats from priority levels that have not needed them since the last call to levels
    /// that have.
    pub(crate) fn rebalance(&self) {
        let levels = &self.table.load_full().levels;
        let demands: Vec<_> = levels.values().map(|level| level.take_demand()).collect();
        levels.values().zip(shares::divide(&demands)).for_each(|(it, seats)| it.set_limit(seats));
    }
}

fn uid(object: &Value) -> HeaderValue {
    HeaderValue::from_bytes(text(object, "metadata.uid").as_bytes())
        .unwrap_or(HeaderValue::from_static(""))
}
