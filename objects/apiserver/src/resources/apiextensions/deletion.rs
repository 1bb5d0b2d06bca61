//! The first step of deleting a CRD: the CRD is marked for deletion, and is removed once its custom
//! objects are gone.

use jiff::Timestamp;
use schema::Value;

use super::judgement::{self, FINALIZER};
use crate::registry::deletion::{self, DeletionStep};
use crate::registry::names::time_text;
use crate::registry::state::Current;
use crate::registry::{DeleteOptions, ServedResource, object};
use crate::status::Status;

/// Marks a CRD for deletion. Deleting a CRD that is already marked still waits for its custom
/// objects to be removed.
pub(super) fn step(
    row: &ServedResource,
    options: &DeleteOptions,
    current: &Current,
    now: Timestamp,
) -> Result<DeletionStep, Status> {
    check_preconditions(row, options, current)?;
    if object::is_deleting(&current.value) {
        return deletion::plain(row, options, current, now);
    }
    let mut marked = current.value.clone();
    mark(&mut marked, &time_text(now));
    Ok(DeletionStep::Mark(Box::new(marked)))
}

fn mark(definition: &mut Value, now: &str) {
    object::set(definition, "deletionTimestamp", now.into());
    let finalizers = object::finalizers(definition).into_iter().map(str::to_owned);
    let mut finalizers: Vec<String> = finalizers.collect();
    if !finalizers.iter().any(|name| name == FINALIZER) {
        finalizers.push(FINALIZER.to_owned());
    }
    object::set_finalizers(definition, finalizers);
    let words = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin \
                 soon";
    let condition = ("Terminating", "True", "InstanceDeletionPending", words);
    judgement::set_condition(definition, condition, now);
}

fn check_preconditions(
    row: &ServedResource,
    options: &DeleteOptions,
    current: &Current,
) -> Result<(), Status> {
    let name = object::text(&current.value, "name");
    let refused = |what: &str, wanted: &str, there: &str| {
        let why = format!(
            "precondition failed: {what} in precondition: {wanted}, {what} in object meta: {there}"
        );
        Err(Status::conflict(row.group(), row.plural(), name, &why))
    };
    let (uid, version) = (object::text(&current.value, "uid"), current.revision.to_string());
    match (&options.preconditions.uid, &options.preconditions.resource_version) {
        (Some(wanted), _) if wanted != uid => refused("UID", wanted, uid),
        (_, Some(wanted)) if *wanted != version => refused("ResourceVersion", wanted, &version),
        _ => Ok(()),
    }
}
