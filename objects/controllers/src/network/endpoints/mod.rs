//! Maintains the EndpointSlices, and the legacy Endpoints, of every Service that has a selector.
//! These are two controllers that share one index of pods.
//!
//! Invariant: a pod is listed as long as it may serve traffic, and is listed as ready only while it
//! is ready and not being deleted.

mod hints;
mod legacy;
mod membership;
mod publisher;
mod resolve;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use controller_runtime::context::Context;

use super::EndpointSettings;
use membership::ServiceMembers;

/// The minimum interval between two reconciliations of a Service while its pods change.
const PACE: Duration = Duration::from_millis(100);

/// Writes EndpointSlices until shutdown, and Endpoints if that controller is selected too.
pub async fn run(
    context: Context,
    selected: BTreeSet<&'static str>,
    workers: BTreeMap<&'static str, usize>,
    settings: EndpointSettings,
) {
    let members = Arc::new(ServiceMembers::new(&context));
    if selected.contains("endpoints-controller") {
        let mut own = context.clone().with_account("endpoint-controller");
        own.workers = workers.get("endpoints-controller").copied().unwrap_or(own.workers);
        let health = context.health.controller("endpoints-controller");
        context.tasks.spawn(health.supervise(legacy::run(own, members.clone(), settings)));
    }
    publisher::run(context, members, settings).await;
}

/// Writes Endpoints until shutdown, unless [`run`] already does so.
pub async fn run_legacy(
    context: Context,
    selected: BTreeSet<&'static str>,
    settings: EndpointSettings,
) {
    if !selected.contains("endpointslice-controller") {
        let members = Arc::new(ServiceMembers::new(&context));
        legacy::run(context, members, settings).await;
    }
}
