//! The stages that an object passes through on its way to the store.
//!
//! Order, for every write: decode (in the HTTP handler) → patch → convert → default → admit (fill,
//! mutate) → prepare → reserve → validate → check → review → charge → store → respond.
//! [`super::update`] and [`super::create`] call the stages in this order. This module defines each
//! stage for a new object and for each part of an existing object.
//!
//! A deletion ([`super::delete`]) has no new object to mutate or validate. Its stages are check →
//! prepare ([`super::deletion`]) → validate (plugins) → review → store → respond. Bindings, scale
//! updates and evictions are executed as ordinary updates and deletions, while admission sees the
//! `Binding`, `Scale` or `Eviction` that requested them.
//!
//! Must not know: how the store is reached.

use schema::Value;

use super::kind::Requester;
use super::object;
use super::plugin::{Admission, Mutation, MutationRounds, PluginCharges};
use super::prepare::{self, count_generation};
use super::request::{RequestContext, Target};
use super::served_resource::ServedResource;
use super::serving::Registry;
use super::update::{UpdatePart, UpdateSpec, UpdatedObject};
use crate::status::{FieldErrors, Status};
use crate::validation::at::At;

/// The maximum number of warnings to keep, which is already more than the headers of a response can
/// hold.
const WARNINGS_MAX: usize = 1000;

impl Registry {
    /// Converts a request body or a patch result to the stored version and applies the defaults.
    pub(crate) fn convert(&self, target: &Target, mut new: Value) -> Result<UpdatedObject, Status> {
        let resource = &target.resource;
        let warnings = prepare::dedup_owner_references(&mut new).into_iter().collect();
        prepare::check_namespace(resource, &target.namespace, &mut new)?;
        if !target.name.is_empty() {
            prepare::check_name(&target.name, &new)?;
        }
        let mut new = self.convert_to_stored(resource, new)?;
        (resource.hooks.default)(&mut new);
        Ok((new, warnings))
    }

    /// Runs the built-in admission plugins, and then the mutating webhooks and policies.
    pub(crate) async fn admit(
        &self,
        context: &RequestContext,
        change: &UpdateSpec<'_>,
        new: &mut Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        if matches!(change.part, UpdatePart::Prepared) {
            return Ok(());
        }
        if old.is_none() {
            prepare::drop_system_metadata(new);
        }
        self.fill(context, change, new, old).await?;
        let UpdateSpec { target, dry_run, .. } = *change;
        let rounds = MutationRounds::default();
        let mutation = Mutation { context, target, new: &mut *new, old, dry_run, rounds };
        self.run_mutators(mutation, Some(change)).await?;
        if old.is_none() {
            let user = &context.user;
            let requester = Requester {
                name: &user.name,
                uid: &user.uid,
                groups: &user.groups,
                extra: &user.extra,
            };
            (target.resource.hooks.record_requester)(new, &requester);
        }
        Ok(())
    }

    /// Runs admission for an object that is not stored, such as a binding or an eviction.
    pub(super) async fn admit_unstored(
        &self,
        context: &RequestContext,
        target: &Target,
        new: &mut Value,
        dry_run: bool,
    ) -> Result<(), Status> {
        prepare::check_namespace(&target.resource, &target.namespace, new)?;
        let rounds = MutationRounds::default();
        let mutation = Mutation { context, target, new: &mut *new, old: None, dry_run, rounds };
        self.run_mutators(mutation, None).await?;
        self.review(Admission { context, target, new: Some(new), old: None }, dry_run).await
    }

    /// Runs admission for the options of a connect request such as `exec`. These options have no
    /// metadata.
    pub(crate) async fn admit_connection(
        &self,
        context: &RequestContext,
        target: &Target,
        options: &mut Value,
    ) -> Result<(), Status> {
        let (rounds, new) = (MutationRounds::default(), &mut *options);
        let mutation = Mutation { context, target, new, old: None, dry_run: false, rounds };
        self.run_mutators(mutation, None).await?;
        self.review(Admission { context, target, new: Some(options), old: None }, false).await
    }

    /// Runs the mutating webhooks and policies, and then reinvokes the ones that request it. The
    /// built-in plugins run again between the two rounds.
    async fn run_mutators(
        &self,
        mut mutation: Mutation<'_>,
        change: Option<&UpdateSpec<'_>>,
    ) -> Result<(), Status> {
        let Mutation { context, old, .. } = mutation;
        if context.is_admitted {
            return Ok(());
        }
        self.mutate(&mut mutation).await?;
        if !mutation.rounds.is_changed() {
            return Ok(());
        }
        let after_first_round = mutation.new.clone();
        if let Some(change) = change {
            self.fill(context, change, mutation.new, old).await?;
        }
        mutation.rounds.start_second_round(*mutation.new != after_first_round);
        self.mutate(&mut mutation).await
    }

    /// Runs the mutations of the built-in admission plugins.
    async fn fill(
        &self,
        context: &RequestContext,
        change: &UpdateSpec<'_>,
        new: &mut Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let resource = &*change.target.resource;
        let is_part = match change.part {
            UpdatePart::Whole => false,
            UpdatePart::Status | UpdatePart::KindSpecific(_) => true,
            UpdatePart::Finalizers | UpdatePart::Prepared => return Ok(()),
        };
        for plugin in self.plugins() {
            plugin.fill(self, change.target, new, old).await?;
        }
        if let (true, Some(old)) = (is_part, old) {
            return resource.behaviour.admit_part(self, context, change.target, new, old).await;
        }
        let own = resource.hooks.admission;
        if (old.is_none() || own.runs_on_update) && self.runs_plugin(own.plugin) {
            (own.fill)(new);
        }
        resource.behaviour.admit(self, context, change.target, new, old).await
    }

    /// Sets server-owned fields and copies protected fields from the old object. Returns warnings
    /// about dropped fields.
    pub(crate) fn prepare(
        &self,
        change: &UpdateSpec<'_>,
        new: &mut Value,
        old: Option<&Value>,
    ) -> Result<Vec<String>, Status> {
        let resource = &*change.target.resource;
        let Some(old) = old else {
            prepare::fill_system_metadata(self.seams(), new);
            let warnings = (resource.hooks.early_warnings)(new);
            self.prepare_create(resource, new)?;
            return Ok(warnings);
        };
        match change.part {
            UpdatePart::Whole => {
                self.prepare_update(resource, new, old)?;
                if resource.rule.counts_empty_parts
                    && change.empty_parts.is_some_and(|parts| parts.has_any_in_spec())
                {
                    prepare::next_generation(new, old);
                }
            }
            UpdatePart::Status => self.prepare_status(resource, new, old)?,
            UpdatePart::Finalizers => {
                object::keep_top(new, old, "status");
                object::keep(new, old, "generation");
                self.prepare_made(resource, new, old)?;
            }
            UpdatePart::KindSpecific(part) => {
                (part.keep_others)(new, old);
                self.prepare_made(resource, new, old)?;
                count_generation(resource, new, old);
            }
            UpdatePart::Prepared => self.prepare_made(resource, new, old)?,
        }
        Ok(Vec::new())
    }

    fn prepare_made(
        &self,
        resource: &ServedResource,
        new: &mut Value,
        old: &Value,
    ) -> Result<(), Status> {
        self.normalize_stored(resource, new)?;
        prepare::keep_system_metadata(new, old);
        Ok(())
    }

    /// Allocates the external resources that the object needs, such as addresses.
    pub(crate) async fn reserve(
        &self,
        change: &UpdateSpec<'_>,
        new: &mut Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let resource = &*change.target.resource;
        match change.part {
            UpdatePart::Whole => {
                resource.behaviour.reserve(self, resource, new, old, change.dry_run).await
            }
            _ => Ok(()),
        }
    }

    /// Validates an object on its own, and then checks it against other objects. Returns the
    /// warnings from validation rules and admission plugins.
    pub(crate) async fn validate(
        &self,
        context: &RequestContext,
        change: &UpdateSpec<'_>,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<Vec<String>, Status> {
        let resource = &*change.target.resource;
        let (hooks, namespaced) = (resource.hooks, resource.namespaced());
        let mut errors = FieldErrors::new();
        let root = &At::root(new);
        match (change.part, &old.map(At::root)) {
            (_, None) => hooks.validate_create(root, namespaced, &mut errors),
            (UpdatePart::Whole, Some(old)) => {
                hooks.validate_update(root, old, namespaced, &mut errors);
            }
            (UpdatePart::Status | UpdatePart::Finalizers, Some(old)) => {
                hooks.validate_status_update(root, old, namespaced, &mut errors);
            }
            (UpdatePart::KindSpecific(part), Some(old)) => {
                hooks.validate_part(part, root, old, namespaced, &mut errors);
            }
            (UpdatePart::Prepared, Some(_)) => {}
        }
        if let (UpdatePart::Whole, Some(parts)) = (change.part, change.empty_parts) {
            parts.reject_empty(resource.rule.non_empty_lists, &mut errors);
        }
        let mut collected = Vec::new();
        if let (Some(rules), false) =
            (&resource.custom, matches!(change.part, UpdatePart::Prepared))
        {
            let is_status = matches!(change.part, UpdatePart::Status);
            collected = rules.validate(new, old, is_status, &mut errors);
            context.warnings.add(&collected);
        }
        if !errors.is_empty() {
            if let Some(parts) = change.empty_parts {
                parts.restore_in_errors(&mut errors);
            }
            return Err(self.invalid(resource, new, errors));
        }
        context.warnings.add(&warnings(change, new, old));
        let target = change.target;
        if let (UpdatePart::Status, Some(old)) = (change.part, old) {
            resource.behaviour.check_status(self, context, target, new, old).await?;
        }
        if !matches!(change.part, UpdatePart::Whole | UpdatePart::KindSpecific(_)) {
            return Ok(collected);
        }
        resource.behaviour.check(self, context, target, new, old).await?;
        collected
            .extend(self.check_valid(Admission { context, target, new: Some(new), old }).await?);
        Ok(collected)
    }

    /// Validates an update, runs validating admission, and then lets the plugins charge the object
    /// against quotas.
    pub(super) async fn validate_and_charge(
        &self,
        context: &RequestContext,
        change: &UpdateSpec<'_>,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(Vec<String>, PluginCharges<'_>), Status> {
        let warnings = self.validate(context, change, new, old).await?;
        let admission = Admission { context, target: change.target, new: Some(new), old };
        if !matches!(change.part, UpdatePart::Prepared) {
            self.review(admission, change.dry_run).await?;
        }
        Ok((warnings, self.charge(admission, change.dry_run).await?))
    }

    /// Builds the 422 error for validation errors.
    pub(crate) fn invalid(
        &self,
        resource: &ServedResource,
        object: &Value,
        errors: FieldErrors,
    ) -> Status {
        // Compat: the error names the group of the stored version.
        Status::invalid(&resource.stored.0, resource.kind(), object::text(object, "name"), errors)
    }

    /// Releases unused reservations. After a successful write, releases the reservations that only
    /// the old object holds. After a failed write, releases the reservations that only the new
    /// object holds. Releases nothing if the outcome is unknown (`None`).
    pub(crate) async fn release_unused(
        &self,
        resource: &ServedResource,
        old: Option<&Value>,
        new: Option<&Value>,
        is_stored: Option<bool>,
    ) {
        let (gone, stays) = match is_stored {
            Some(true) => (old, new),
            Some(false) => (new, old),
            None => return,
        };
        if let Some(gone) = gone {
            resource.behaviour.release(self, gone, stays).await;
        }
    }
}

/// Returns the kind's warnings for a written object.
pub(crate) fn warnings(change: &UpdateSpec<'_>, new: &Value, old: Option<&Value>) -> Vec<String> {
    let mut warnings = match change.part {
        UpdatePart::Whole => (change.target.resource.hooks.warnings)(new, old),
        _ => Vec::new(),
    };
    warnings.truncate(WARNINGS_MAX);
    warnings
}
