//! Admission plugins that apply to objects of several kinds.
//!
//! Admission logic for a single kind belongs in that kind's behaviour.
//!
//! Invariant: a charge that a plugin made for an object is rolled back if the object is known not
//! to have been stored.

use std::collections::BTreeSet;
use std::fmt::Debug;

use async_trait::async_trait;
use futures::future::BoxFuture;
use schema::Value;

use super::request::{RequestContext, Target};
use super::served_resource::ServedResource;
use super::serving::Registry;
use crate::metrics::MetricFamily;
use crate::status::Status;

/// The attributes of a write that admission plugins examine.
#[derive(Debug, Clone, Copy)]
pub struct Admission<'a> {
    /// The request's context.
    pub context: &'a RequestContext,
    /// The resource and object that the request targets.
    pub target: &'a Target,
    /// The object from the request, or the result of a patch. `None` for a deletion.
    pub new: Option<&'a Value>,
    /// The existing object, if there is one.
    pub old: Option<&'a Value>,
}

/// A create or update whose object admission plugins may still modify.
#[derive(Debug)]
pub struct Mutation<'a> {
    /// The request's context.
    pub context: &'a RequestContext,
    /// The resource and object that the request targets.
    pub target: &'a Target,
    /// The new object, in the stored version and with defaults applied.
    pub new: &'a mut Value,
    /// The existing object, if there is one.
    pub old: Option<&'a Value>,
    /// Whether the request is a dry run.
    pub dry_run: bool,
    /// The record of the mutators called so far, used for reinvocation.
    pub rounds: MutationRounds,
}

/// The reinvocation state: the mutators that were called, and the mutators that must be called
/// again after later changes.
///
/// Invariant: there are at most two rounds, and the second round calls only mutators that ran in
/// the first.
#[derive(Debug, Default)]
pub struct MutationRounds {
    is_second: bool,
    is_changed: bool,
    /// The mutators that request reinvocation, but that no later change has triggered yet.
    waiting: BTreeSet<String>,
    to_reinvoke: BTreeSet<String>,
}

impl MutationRounds {
    /// Returns the number of the current round, 0 or 1.
    pub(crate) fn number(&self) -> u8 {
        u8::from(self.is_second)
    }

    /// Returns whether the given mutator is called in this round.
    pub(crate) fn includes(&self, mutator: &str) -> bool {
        !self.is_second || self.to_reinvoke.contains(mutator)
    }

    /// Records whether a mutator changed the object, and whether that mutator wants to be reinvoked
    /// after later changes.
    pub(crate) fn record_call(&mut self, mutator: &str, changed: bool, wants_reinvocation: bool) {
        if changed {
            self.record_change();
        }
        if wants_reinvocation {
            self.waiting.insert(mutator.to_owned());
        }
    }

    /// Records a change, which triggers reinvocation.
    pub(crate) fn record_change(&mut self) {
        self.is_changed = true;
        self.to_reinvoke.append(&mut self.waiting);
    }

    /// Returns whether the first round changed the object, in which case a second round follows.
    pub(super) fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Starts the second round. `record_change` states whether the server modified the object
    /// between the rounds.
    pub(super) fn start_second_round(&mut self, changed: bool) {
        if changed {
            self.record_change();
        }
        self.is_second = true;
    }
}

/// A future that rolls back a plugin's charge. It does nothing until it is awaited.
pub type ChargeRollback<'a> = BoxFuture<'a, ()>;

/// An admission plugin.
#[async_trait]
pub trait Plugin: Debug + Send + Sync {
    /// Checks a create, update or delete request before any other processing.
    ///
    /// *Errors*: 403 if the user may not perform the request.
    async fn check(&self, _registry: &Registry, _admission: Admission<'_>) -> Result<(), Status> {
        Ok(())
    }

    /// Mutates an object on create or update, before the kind's own admission runs.
    ///
    /// *Errors*: 403 if other objects forbid the write.
    async fn fill(
        &self,
        _registry: &Registry,
        _target: &Target,
        _new: &mut Value,
        _old: Option<&Value>,
    ) -> Result<(), Status> {
        Ok(())
    }

    /// Returns whether users have configured rules for this plugin, such as webhooks or policies.
    /// [`Plugin::mutate`] and [`Plugin::review`] are called only if so.
    fn has_rules(&self, _registry: &Registry) -> bool {
        false
    }

    /// Runs mutating webhooks or policies, after the built-in plugins and the kind have mutated the
    /// object.
    ///
    /// *Errors*: a webhook or policy rejects the request, or cannot be called.
    async fn mutate(
        &self,
        _registry: &Registry,
        _mutation: &mut Mutation<'_>,
    ) -> Result<(), Status> {
        Ok(())
    }

    /// Returns whether [`Plugin::check_valid`] applies to the objects of a resource.
    fn applies_to(&self, _resource: &ServedResource) -> bool {
        false
    }

    /// Checks a complete and valid object before it is stored, and returns warnings.
    ///
    /// *Errors*: 403 if the object is not allowed.
    async fn check_valid(
        &self,
        _registry: &Registry,
        _admission: Admission<'_>,
    ) -> Result<Vec<String>, Status> {
        Ok(Vec::new())
    }

    /// Runs validating webhooks or policies on an object that is complete and valid, or is about to
    /// be deleted.
    ///
    /// *Errors*: a webhook or policy rejects the request, or cannot be called.
    async fn review(
        &self,
        _registry: &Registry,
        _admission: Admission<'_>,
        _dry_run: bool,
    ) -> Result<(), Status> {
        Ok(())
    }

    /// Returns the metrics of the plugin.
    fn metrics(&self) -> Vec<MetricFamily> {
        Vec::new()
    }

    /// Charges the object against shared limits such as quotas. Runs last before the write. A dry
    /// run only checks that enough is available.
    ///
    /// *Errors*: 403 if a limit would be exceeded, in which case nothing is charged.
    async fn charge<'a>(
        &'a self,
        _registry: &'a Registry,
        _admission: Admission<'_>,
        _dry_run: bool,
    ) -> Result<Option<ChargeRollback<'a>>, Status> {
        Ok(None)
    }
}

/// The charges that the plugins made for one object.
pub(super) struct PluginCharges<'a>(Vec<ChargeRollback<'a>>);

impl PluginCharges<'_> {
    /// Rolls back the charges if the object is known not to have been stored.
    pub(super) async fn settle(self, is_stored: Option<bool>) {
        if is_stored == Some(false) {
            for rollback in self.0 {
                rollback.await;
            }
        }
    }
}

impl Registry {
    /// Runs the initial check of every plugin.
    pub(super) async fn check_plugins(&self, admission: Admission<'_>) -> Result<(), Status> {
        for plugin in self.plugins() {
            plugin.check(self, admission).await?;
        }
        Ok(())
    }

    /// Returns whether any webhook or policy may need to see the request.
    pub(super) fn has_rules_for(&self, context: &RequestContext) -> bool {
        !context.is_admitted && self.plugins().iter().any(|plugin| plugin.has_rules(self))
    }

    /// Runs one round of mutating webhooks and policies.
    pub(super) async fn mutate(&self, mutation: &mut Mutation<'_>) -> Result<(), Status> {
        for plugin in self.plugins() {
            if plugin.has_rules(self) {
                plugin.mutate(self, mutation).await?;
            }
        }
        Ok(())
    }

    /// Runs the validating webhooks and policies, which may reject the request.
    pub(crate) async fn review(
        &self,
        admission: Admission<'_>,
        dry_run: bool,
    ) -> Result<(), Status> {
        if admission.context.is_admitted {
            return Ok(());
        }
        for plugin in self.plugins() {
            if plugin.has_rules(self) {
                plugin.review(self, admission, dry_run).await?;
            }
        }
        Ok(())
    }

    /// Returns the metrics of all plugins.
    pub(crate) fn plugin_metrics(&self) -> Vec<MetricFamily> {
        self.plugins().iter().flat_map(|plugin| plugin.metrics()).collect()
    }

    /// Runs the plugins that check valid objects of the target resource, and returns their
    /// warnings.
    pub(super) async fn check_valid(
        &self,
        admission: Admission<'_>,
    ) -> Result<Vec<String>, Status> {
        let mut warnings = Vec::new();
        let resource = &admission.target.resource;
        for plugin in self.plugins().iter().filter(|plugin| plugin.applies_to(resource)) {
            let plugin_warnings = plugin.check_valid(self, admission).await?;
            admission.context.warnings.add(&plugin_warnings);
            warnings.extend(plugin_warnings);
        }
        Ok(warnings)
    }

    /// Lets every plugin charge the object against shared limits such as quotas.
    pub(super) async fn charge(
        &self,
        admission: Admission<'_>,
        dry_run: bool,
    ) -> Result<PluginCharges<'_>, Status> {
        let mut charges = PluginCharges(Vec::new());
        for plugin in self.plugins() {
            match plugin.charge(self, admission, dry_run).await {
                Ok(rollback) => charges.0.extend(rollback),
                Err(error) => {
                    charges.settle(Some(false)).await;
                    return Err(error);
                }
            }
        }
        Ok(charges)
    }
}
