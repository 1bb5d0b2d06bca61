//! Admission plugins that look at requests for objects of several kinds.
//!
//! What a plugin does for one kind alone is a part of that kind's behaviour.
//!
//! Invariant: what a plugin took for an object that is not stored is given back, as far as that is
//! known.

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

/// What a request is about to do with an object.
#[derive(Debug, Clone, Copy)]
pub struct Admission<'a> {
    /// The request's context.
    pub context: &'a RequestContext,
    /// For what.
    pub target: &'a Target,
    /// The object as it was sent, or as a patch left it; none for a deletion.
    pub new: Option<&'a Value>,
    /// The object that it replaces, if there is one.
    pub old: Option<&'a Value>,
}

/// A new object, or one that replaces another, that may still be changed.
#[derive(Debug)]
pub struct Mutation<'a> {
    /// The request's context.
    pub context: &'a RequestContext,
    /// For what.
    pub target: &'a Target,
    /// The object, in the stored version and with its defaults.
    pub new: &'a mut Value,
    /// The object that it replaces, if there is one.
    pub old: Option<&'a Value>,
    /// Whether nothing will be stored.
    pub dry_run: bool,
    /// The mutators called so far.
    pub rounds: MutationRounds,
}

/// Which mutators were called, and which must be called again after later changes.
///
/// Invariant: there are two rounds at most; the second calls only mutators that ran in the first.
#[derive(Debug, Default)]
pub struct MutationRounds {
    is_second: bool,
    is_changed: bool,
    /// Mutators that ask for reinvocation and have not had it yet.
    waiting: BTreeSet<String>,
    again: BTreeSet<String>,
}

impl MutationRounds {
    /// The number of the round: 0, then 1.
    pub(crate) fn number(&self) -> u8 {
        u8::from(self.is_second)
    }

    /// Whether this mutator is called in this round.
    pub(crate) fn includes(&self, who: &str) -> bool {
        !self.is_second || self.again.contains(who)
    }

    /// Notes whether a webhook changed the object, and whether it wants to see later changes.
    pub(crate) fn asked(&mut self, who: &str, changed: bool, wants_again: bool) {
        if changed {
            self.changed();
        }
        if wants_again {
            self.waiting.insert(who.to_owned());
        }
    }

    /// Records a change, which triggers reinvocation.
    pub(crate) fn changed(&mut self) {
        self.is_changed = true;
        self.again.append(&mut self.waiting);
    }

    /// Whether the first round changed the object, so that there is a second one.
    pub(super) fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Begins the second round; the server may have changed the object in between.
    pub(super) fn next(&mut self, changed: bool) {
        if changed {
            self.changed();
        }
        self.is_second = true;
    }
}

/// Gives back what a plugin took; nothing happens until it is awaited.
pub type GiveBack<'a> = BoxFuture<'a, ()>;

/// An admission plugin.
#[async_trait]
pub trait Plugin: Debug + Send + Sync {
    /// Looks at a creation, update or deletion before anything else is done.
    ///
    /// *Errors*: 403, when this user may not do it.
    async fn check(&self, _registry: &Registry, _admission: Admission<'_>) -> Result<(), Status> {
        Ok(())
    }

    /// Fills in a new object, or one that replaces the old one, before its own kind does.
    ///
    /// *Errors*: 403, when other objects forbid it.
    async fn fill(
        &self,
        _registry: &Registry,
        _target: &Target,
        _new: &mut Value,
        _old: Option<&Value>,
    ) -> Result<(), Status> {
        Ok(())
    }

    /// Whether users have configured rules for it, such as webhooks or policies. Only then are
    /// [`Plugin::mutate`] and [`Plugin::review`] called.
    fn has_rules(&self, _registry: &Registry) -> bool {
        false
    }

    /// Applies external mutations, after the built-in plugins and the kind have filled in the
    /// object.
    ///
    /// *Errors*: they refuse the request, or cannot be asked.
    async fn mutate(
        &self,
        _registry: &Registry,
        _mutation: &mut Mutation<'_>,
    ) -> Result<(), Status> {
        Ok(())
    }

    /// Whether [`Plugin::check_valid`] has something to say of a resource's objects.
    fn concerns(&self, _row: &ServedResource) -> bool {
        false
    }

    /// Looks at an object that is complete and valid, before it is stored. Returns warnings.
    ///
    /// *Errors*: 403, when there must be no such object.
    async fn check_valid(
        &self,
        _registry: &Registry,
        _admission: Admission<'_>,
    ) -> Result<Vec<String>, Status> {
        Ok(Vec::new())
    }

    /// Runs external checks on an object that is complete and valid, or about to be deleted.
    ///
    /// *Errors*: they refuse the request, or cannot be asked.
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

    /// Takes for an object what objects share, as the last before it is stored. For a dry run it
    /// only looks whether there is enough.
    ///
    /// *Errors*: 403, when there is not; nothing is taken then.
    async fn charge<'a>(
        &'a self,
        _registry: &'a Registry,
        _admission: Admission<'_>,
        _dry_run: bool,
    ) -> Result<Option<GiveBack<'a>>, Status> {
        Ok(None)
    }
}

/// What the plugins took for an object.
pub(super) struct PluginCharges<'a>(Vec<GiveBack<'a>>);

impl PluginCharges<'_> {
    /// Gives it back, if the object is known not to be stored.
    pub(super) async fn settle(self, is_stored: Option<bool>) {
        if is_stored == Some(false) {
            for give_back in self.0 {
                give_back.await;
            }
        }
    }
}

impl Registry {
    /// Asks all plugins.
    pub(super) async fn check_plugins(&self, admission: Admission<'_>) -> Result<(), Status> {
        for plugin in self.plugins() {
            plugin.check(self, admission).await?;
        }
        Ok(())
    }

    /// Whether any webhook or policy may have to see a request.
    pub(super) fn has_rules_for(&self, context: &RequestContext) -> bool {
        !context.is_admitted && self.plugins().iter().any(|plugin| plugin.has_rules(self))
    }

    /// Lets others change an object, in one round.
    pub(super) async fn mutate(&self, mutation: &mut Mutation<'_>) -> Result<(), Status> {
        for plugin in self.plugins() {
            if plugin.has_rules(self) {
                plugin.mutate(self, mutation).await?;
            }
        }
        Ok(())
    }

    /// Lets others refuse what is about to be done.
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

    /// Metrics of the plugins.
    pub(crate) fn plugin_metrics(&self) -> Vec<MetricFamily> {
        self.plugins().iter().flat_map(|plugin| plugin.metrics()).collect()
    }

    /// Asks the plugins that look at valid objects of the resource.
    pub(super) async fn check_valid(
        &self,
        admission: Admission<'_>,
    ) -> Result<Vec<String>, Status> {
        let mut warnings = Vec::new();
        let row = &admission.target.resource;
        for plugin in self.plugins().iter().filter(|plugin| plugin.concerns(row)) {
            let said = plugin.check_valid(self, admission).await?;
            admission.context.warnings.add(&said);
            warnings.extend(said);
        }
        Ok(warnings)
    }

    /// Lets the plugins take what objects share.
    pub(super) async fn charge(
        &self,
        admission: Admission<'_>,
        dry_run: bool,
    ) -> Result<PluginCharges<'_>, Status> {
        let mut charges = PluginCharges(Vec::new());
        for plugin in self.plugins() {
            match plugin.charge(self, admission, dry_run).await {
                Ok(give_back) => charges.0.extend(give_back),
                Err(refusal) => {
                    charges.settle(Some(false)).await;
                    return Err(refusal);
                }
            }
        }
        Ok(charges)
    }
}
