//! The stages that an object passes on its way into the store.
//!
//! Order, for every write: decode (the door) → patch → convert → default → admit (fill, mutate) →
//! prepare → reserve → validate → check → review → charge → store → answer. [`super::update`]
//! and [`super::create`] call them one after the other; here is what each does for a new object,
//! and for each part of one that is there. A deletion ([`super::delete`]) has no new object to fill
//! in or to validate: it passes check → prepare ([`super::deletion`]) → validate (plugins) → review
//! → store → answer. A binding, a scale and an eviction are updates and deletions like any other;
//! what asks for them is admitted as what it is.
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

/// More warnings than the headers of a response can hold.
const WARNINGS_MAX: usize = 1000;

impl Registry {
    /// Brings what a client sent, or what its patch left, into the stored version and fills in the
    /// defaults.
    pub(crate) fn convert(&self, target: &Target, mut new: Value) -> Result<UpdatedObject, Status> {
        let row = &target.resource;
        let warnings = prepare::drop_double_owners(&mut new).into_iter().collect();
        prepare::check_namespace(row, &target.namespace, &mut new)?;
        if !target.name.is_empty() {
            prepare::check_name(&target.name, &new)?;
        }
        let mut new = self.stored_version(row, new)?;
        (row.hooks.default)(&mut new);
        Ok((new, warnings))
    }

    /// Runs the built-in admission plugins, then the external mutators.
    pub(crate) async fn admit(
        &self,
        context: &RequestContext,
        change: &UpdateSpec<'_>,
        new: &mut Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        if matches!(change.part, UpdatePart::Made) {
            return Ok(());
        }
        if old.is_none() {
            prepare::drop_system_metadata(new);
        }
        self.fill(context, change, new, old).await?;
        let UpdateSpec { target, dry_run, .. } = *change;
        let rounds = MutationRounds::default();
        let mutation = Mutation { context, target, new: &mut *new, old, dry_run, rounds };
        self.let_mutate(mutation, Some(change)).await?;
        if old.is_none() {
            let user = &context.user;
            let requester = Requester {
                name: &user.name,
                uid: &user.uid,
                groups: &user.groups,
                extra: &user.extra,
            };
            (target.resource.hooks.asked_by)(new, &requester);
        }
        Ok(())
    }

    /// The same for what asks for something and is not stored, such as a binding or an eviction.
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
        self.let_mutate(mutation, None).await?;
        self.review(Admission { context, target, new: Some(new), old: None }, dry_run).await
    }

    /// The same for the options of a connection into an object, which have no metadata.
    pub(crate) async fn admit_connection(
        &self,
        context: &RequestContext,
        target: &Target,
        options: &mut Value,
    ) -> Result<(), Status> {
        let (rounds, new) = (MutationRounds::default(), &mut *options);
        let mutation = Mutation { context, target, new, old: None, dry_run: false, rounds };
        self.let_mutate(mutation, None).await?;
        self.review(Admission { context, target, new: Some(options), old: None }, false).await
    }

    /// Runs the mutators, then again those that ask for reinvocation. The server's own additions
    /// are filled in again between the rounds.
    async fn let_mutate(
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
        let left = mutation.new.clone();
        if let Some(change) = change {
            self.fill(context, change, mutation.new, old).await?;
        }
        mutation.rounds.next(*mutation.new != left);
        self.mutate(&mut mutation).await
    }

    /// Lets the default admission plugins fill in the object.
    async fn fill(
        &self,
        context: &RequestContext,
        change: &UpdateSpec<'_>,
        new: &mut Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let row = &*change.target.resource;
        let is_part = match change.part {
            UpdatePart::Whole => false,
            UpdatePart::Status | UpdatePart::Own(_) => true,
            UpdatePart::Finalizers | UpdatePart::Made => return Ok(()),
        };
        for plugin in self.plugins() {
            plugin.fill(self, change.target, new, old).await?;
        }
        if let (true, Some(old)) = (is_part, old) {
            return row.behaviour.admit_part(self, context, change.target, new, old).await;
        }
        let own = row.hooks.admission;
        if (old.is_none() || own.of_updates) && self.runs_plugin(own.plugin) {
            (own.fill)(new);
        }
        row.behaviour.admit(self, context, change.target, new, old).await
    }

    /// Sets server-owned fields and copies protected fields from the old object. Returns warnings
    /// about dropped fields.
    pub(crate) fn prepare(
        &self,
        change: &UpdateSpec<'_>,
        new: &mut Value,
        old: Option<&Value>,
    ) -> Result<Vec<String>, Status> {
        let row = &*change.target.resource;
        let Some(old) = old else {
            prepare::fill_system_metadata(self.seams(), new);
            let warnings = (row.hooks.early_warnings)(new);
            self.prepare_create(row, new)?;
            return Ok(warnings);
        };
        match change.part {
            UpdatePart::Whole => {
                self.prepare_update(row, new, old)?;
                if row.rule.counts_empty_parts
                    && change.empty_parts.is_some_and(|parts| parts.has_one_in_spec())
                {
                    prepare::next_generation(new, old);
                }
            }
            UpdatePart::Status => self.prepare_status(row, new, old)?,
            UpdatePart::Finalizers => {
                object::keep_top(new, old, "status");
                object::keep(new, old, "generation");
                self.prepare_made(row, new, old)?;
            }
            UpdatePart::Own(part) => {
                (part.keep_others)(new, old);
                self.prepare_made(row, new, old)?;
                count_generation(row, new, old);
            }
            UpdatePart::Made => self.prepare_made(row, new, old)?,
        }
        Ok(Vec::new())
    }

    fn prepare_made(
        &self,
        row: &ServedResource,
        new: &mut Value,
        old: &Value,
    ) -> Result<(), Status> {
        self.normalize_stored(row, new)?;
        prepare::keep_system_metadata(new, old);
        Ok(())
    }

    /// Takes what the object needs besides itself, such as addresses.
    pub(crate) async fn reserve(
        &self,
        change: &UpdateSpec<'_>,
        new: &mut Value,
        old: Option<&Value>,
    ) -> Result<(), Status> {
        let row = &*change.target.resource;
        match change.part {
            UpdatePart::Whole => row.behaviour.reserve(self, row, new, old, change.dry_run).await,
            _ => Ok(()),
        }
    }

    /// Refuses an object that is not valid by itself, then one that other objects forbid. Returns
    /// what rules and admission plugins warn of.
    pub(crate) async fn validate(
        &self,
        context: &RequestContext,
        change: &UpdateSpec<'_>,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<Vec<String>, Status> {
        let row = &*change.target.resource;
        let (hooks, namespaced) = (row.hooks, row.namespaced());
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
            (UpdatePart::Own(part), Some(old)) => {
                hooks.validate_part(part, root, old, namespaced, &mut errors);
            }
            (UpdatePart::Made, Some(_)) => {}
        }
        if let (UpdatePart::Whole, Some(parts)) = (change.part, change.empty_parts) {
            parts.refuse(row.rule.non_empty_lists, &mut errors);
        }
        let mut said = Vec::new();
        if let (Some(rules), false) = (&row.custom, matches!(change.part, UpdatePart::Made)) {
            let is_status = matches!(change.part, UpdatePart::Status);
            said = rules.validate(new, old, is_status, &mut errors);
            context.warnings.add(&said);
        }
        if !errors.is_empty() {
            if let Some(parts) = change.empty_parts {
                parts.show_in(&mut errors);
            }
            return Err(self.invalid(row, new, errors));
        }
        context.warnings.add(&warnings(change, new, old));
        let target = change.target;
        if let (UpdatePart::Status, Some(old)) = (change.part, old) {
            row.behaviour.check_status(self, context, target, new, old).await?;
        }
        if !matches!(change.part, UpdatePart::Whole | UpdatePart::Own(_)) {
            return Ok(said);
        }
        row.behaviour.check(self, context, target, new, old).await?;
        said.extend(self.check_valid(Admission { context, target, new: Some(new), old }).await?);
        Ok(said)
    }

    /// Validates an object that replaces another, then lets the plugins take what it needs.
    pub(super) async fn judge(
        &self,
        context: &RequestContext,
        change: &UpdateSpec<'_>,
        new: &Value,
        old: Option<&Value>,
    ) -> Result<(Vec<String>, PluginCharges<'_>), Status> {
        let said = self.validate(context, change, new, old).await?;
        let admission = Admission { context, target: change.target, new: Some(new), old };
        if !matches!(change.part, UpdatePart::Made) {
            self.review(admission, change.dry_run).await?;
        }
        Ok((said, self.charge(admission, change.dry_run).await?))
    }

    /// 422 for what validation found.
    pub(crate) fn invalid(
        &self,
        row: &ServedResource,
        object: &Value,
        errors: FieldErrors,
    ) -> Status {
        // Compat: the group is that of the stored form.
        Status::invalid(&row.stored.0, row.kind(), object::text(object, "name"), errors)
    }

    /// Releases unused reservations: those of only the old object if the write succeeded, those of
    /// only the new one if it failed, and nothing if the outcome is unknown (`None`).
    pub(crate) async fn settle(
        &self,
        row: &ServedResource,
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
            row.behaviour.release(self, gone, stays).await;
        }
    }
}

/// Warnings for a stored object.
pub(crate) fn warnings(change: &UpdateSpec<'_>, new: &Value, old: Option<&Value>) -> Vec<String> {
    let mut warnings = match change.part {
        UpdatePart::Whole => (change.target.resource.hooks.warnings)(new, old),
        _ => Vec::new(),
    };
    warnings.truncate(WARNINGS_MAX);
    warnings
}
