//! The first step of deleting a CRD: the CRD is marked for deletion, and is removed once its custom
//! objects are gone.

use api_base::status::Status;
use jiff::Timestamp;
use registry::deletion::{self, DeletionStep};
use registry::names::time_text;
use registry::state::Current;
use registry::{DeleteOptions, ServedResource, object};
use schema::Value;

use super::conditions::{self, FINALIZER};

/// Marks a CRD for deletion. Deleting a CRD that is already marked still waits for its custom
/// objects to be removed.
pub(super) fn next_deletion_step(
    resource: &ServedResource,
    options: &DeleteOptions,
    current: &Current,
    now: Timestamp,
) -> Result<DeletionStep, Status> {
    check_preconditions(resource, options, current)?;
    if object::is_deleting(&current.value) {
        return deletion::default_deletion(resource, options, current, now);
    }
    let mut marked = current.value.clone();
    mark_terminating(&mut marked, &time_text(now));
    Ok(DeletionStep::Mark(Box::new(marked)))
}

fn mark_terminating(definition: &mut Value, now: &str) {
    object::set(definition, "deletionTimestamp", now.into());
    let finalizers = object::finalizers(definition).into_iter().map(str::to_owned);
    let mut finalizers: Vec<String> = finalizers.collect();
    if !finalizers.iter().any(|name| name == FINALIZER) {
        finalizers.push(FINALIZER.to_owned());
    }
    object::set_finalizers(definition, finalizers);
    let message = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin \
                 soon";
    let condition = ("Terminating", "True", "InstanceDeletionPending", message);
    conditions::set_condition(definition, condition, now);
}

fn check_preconditions(
    resource: &ServedResource,
    options: &DeleteOptions,
    current: &Current,
) -> Result<(), Status> {
    let name = object::text(&current.value, "name");
    let conflict = |field: &str, expected: &str, actual: &str| {
        let message = format!(
            "precondition failed: {field} in precondition: {expected}, {field} in object meta: {actual}"
        );
        Err(Status::conflict(resource.group(), resource.plural(), name, &message))
    };
    let (uid, version) = (object::text(&current.value, "uid"), current.revision.to_string());
    match (&options.preconditions.uid, &options.preconditions.resource_version) {
        (Some(expected), _) if expected != uid => conflict("UID", expected, uid),
        (_, Some(expected)) if *expected != version => {
            conflict("ResourceVersion", expected, &version)
        }
        _ => Ok(()),
    }
}
