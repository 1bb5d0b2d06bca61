//! Decides whether a deletion marks an object or removes it, based on preconditions, the grace
//! period, finalizers and the propagation policy.
//!
//! Invariants: an object with finalizers is only marked, and a grace period can only become
//! shorter. Must not know: storage, other objects.

use api_base::status::Status;
use jiff::{SignedDuration, Timestamp};
use schema::Value;

use super::names::{parse_time, time_text};
use super::object;
use super::options::{DeleteOptions, Propagation};
use super::rules::{DefaultPropagation, Grace};
use super::served_resource::ServedResource;
use super::state::Current;

const ORPHAN: &str = "orphan";
const FOREGROUND: &str = "foregroundDeletion";

/// The effect of a delete request on an object.
#[derive(Debug)]
pub enum DeletionStep {
    /// The object is marked for deletion, or its existing mark is updated.
    Mark(Box<Value>),
    /// The object is marked for deletion and then removed immediately.
    MarkAndRemove(Box<Value>),
    /// The object is removed. The value is the object's last state, for the response.
    Remove(Box<Value>),
    /// The object is already being deleted, and this request changes nothing.
    Pending,
}

impl DeletionStep {
    /// Returns the object with its deletion fields set, or `None` if nothing changes.
    pub(super) fn marked(&self) -> Option<&Value> {
        match self {
            Self::Mark(marked) | Self::MarkAndRemove(marked) | Self::Remove(marked) => Some(marked),
            Self::Pending => None,
        }
    }
}

/// A kind-specific function that decides the effect of a delete request.
pub type Deletion =
    fn(&ServedResource, &DeleteOptions, &Current, Timestamp) -> Result<DeletionStep, Status>;

/// Decides the effect of a delete request for most kinds.
///
/// *Errors*: 409 if a precondition does not hold.
pub fn default_deletion(
    resource: &ServedResource,
    options: &DeleteOptions,
    current: &Current,
    now: Timestamp,
) -> Result<DeletionStep, Status> {
    check_preconditions(resource, options, current)?;
    let mut marked = current.value.clone();
    let graceful = match resource.rule.grace {
        Grace::None => None,
        Grace::Pod => match apply_grace_period(&mut marked, options, now) {
            GraceStep::Pending => return Ok(DeletionStep::Pending),
            GraceStep::None => None,
            GraceStep::Seconds(seconds) => Some(seconds),
        },
    };
    if let Some(finalizers) = collector_finalizers(resource, &marked, options) {
        object::set_finalizers(&mut marked, finalizers);
    }
    let has_finalizers = !object::finalizers(&marked).is_empty();
    match graceful {
        Some(seconds) if seconds > 0 || has_finalizers => Ok(DeletionStep::Mark(Box::new(marked))),
        None if has_finalizers => {
            mark_now(&mut marked, now);
            Ok(DeletionStep::Mark(Box::new(marked)))
        }
        Some(_) => Ok(DeletionStep::MarkAndRemove(Box::new(marked))),
        _ => Ok(DeletionStep::Remove(Box::new(current.value.clone()))),
    }
}

/// Checks the UID and `resourceVersion` preconditions. Compat: the error names the kind, whereas
/// other errors name the resource.
pub fn check_preconditions(
    resource: &ServedResource,
    options: &DeleteOptions,
    current: &Current,
) -> Result<(), Status> {
    let name = object::text(&current.value, "name");
    let uid = object::text(&current.value, "uid");
    if let Some(wanted) = options.preconditions.uid.as_deref().filter(|wanted| *wanted != uid) {
        let message = format!(
            "the UID in the precondition ({wanted}) does not match the UID in record ({uid}). The \
             object might have been deleted and then recreated"
        );
        return Err(Status::conflict(resource.group(), resource.kind(), name, &message));
    }
    let version = current.revision.to_string();
    let wanted = options.preconditions.resource_version.as_deref();
    if let Some(wanted) = wanted.filter(|wanted| *wanted != version) {
        let message = format!(
            "the ResourceVersion in the precondition ({wanted}) does not match the \
             ResourceVersion in record ({version}). The object might have been modified"
        );
        return Err(Status::conflict(resource.group(), resource.kind(), name, &message));
    }
    Ok(())
}

/// Marks for deletion an object that has finalizers but no grace period.
fn mark_now(object: &mut Value, now: Timestamp) {
    let begun = parse_time(object::text(object, "deletionTimestamp"));
    if begun.is_none() {
        bump_generation(object);
    }
    if begun.is_none_or(|begun| begun > now) {
        object::set(object, "deletionTimestamp", Value::from(time_text(now)));
    }
    object::set(object, "deletionGracePeriodSeconds", Value::from(0));
}

fn bump_generation(object: &mut Value) {
    let generation = object::integer(object, "generation").unwrap_or(0);
    if generation > 0 {
        object::set(object, "generation", Value::from(generation.saturating_add(1)));
    }
}

enum GraceStep {
    /// No grace period applies.
    None,
    /// The object is marked with a grace period of this many seconds.
    Seconds(i64),
    /// The object is already being deleted, and this request does not shorten the grace period.
    Pending,
}

/// Applies the grace period to an object that its node must shut down, such as a pod.
fn apply_grace_period(object: &mut Value, options: &DeleteOptions, now: Timestamp) -> GraceStep {
    let requested =
        options.grace_period_seconds.map(|seconds| if seconds < 0 { 1 } else { seconds });
    if object::is_deleting(object) {
        return shorten_grace_period(object, requested, now);
    }
    let own = object["spec"]["terminationGracePeriodSeconds"].as_i64();
    let mut seconds = requested.or(own).unwrap_or(0);
    let scheduled = object["spec"]["nodeName"].as_str().is_some_and(|node| !node.is_empty());
    let phase = object["status"]["phase"].as_str().unwrap_or_default();
    if !scheduled || phase == "Failed" || phase == "Succeeded" {
        seconds = 0;
    }
    let seconds = if seconds < 0 { 1 } else { seconds };
    let end = now.saturating_add(SignedDuration::from_secs(seconds)).unwrap_or(now);
    object::set(object, "deletionTimestamp", Value::from(time_text(end)));
    object::set(object, "deletionGracePeriodSeconds", Value::from(seconds));
    bump_generation(object);
    GraceStep::Seconds(seconds)
}

/// Shortens the grace period of a deletion in progress. The grace period is never extended.
fn shorten_grace_period(object: &mut Value, requested: Option<i64>, now: Timestamp) -> GraceStep {
    let left = object::integer(object, "deletionGracePeriodSeconds").unwrap_or(0);
    if left == 0 {
        return GraceStep::None;
    }
    // Compat: old versions of Kubernetes stored negative periods, which count as one second.
    let left = left.max(1);
    let Some(mut seconds) = requested.filter(|requested| *requested < left) else {
        return GraceStep::Pending;
    };
    let end = parse_time(object::text(object, "deletionTimestamp")).unwrap_or(now);
    let mut end =
        end.saturating_add(SignedDuration::from_secs(seconds.saturating_sub(left))).unwrap_or(now);
    if end < now {
        end = now;
        // Compat: keep one second so that the deletion still completes gracefully, unless the
        // client requested no grace period.
        if seconds != 0 {
            seconds = 1;
        }
    }
    object::set(object, "deletionTimestamp", Value::from(time_text(end)));
    object::set(object, "deletionGracePeriodSeconds", Value::from(seconds));
    GraceStep::Seconds(seconds)
}

/// Returns the finalizers with the garbage collector's finalizers adjusted to the propagation
/// policy, or `None` if they need no change.
pub fn collector_finalizers(
    resource: &ServedResource,
    object: &Value,
    options: &DeleteOptions,
) -> Option<Vec<String>> {
    let present = object::finalizers(object);
    let wanted = propagation_policy(resource, &present, options);
    let mut finalizers: Vec<&str> =
        present.iter().copied().filter(|f| *f != ORPHAN && *f != FOREGROUND).collect();
    match wanted {
        Propagation::Orphan => finalizers.push(ORPHAN),
        Propagation::Foreground => finalizers.push(FOREGROUND),
        Propagation::Background => {}
    }
    let mut added = finalizers.iter().filter(|name| [ORPHAN, FOREGROUND].contains(name));
    let same = finalizers.len() == present.len() && added.all(|name| present.contains(name));
    (!same).then(|| finalizers.into_iter().map(str::to_owned).collect())
}

/// Returns the propagation policy from the request, or else from a finalizer, or else the
/// resource's default.
fn propagation_policy(
    resource: &ServedResource,
    present: &[&str],
    options: &DeleteOptions,
) -> Propagation {
    if resource.rule.propagation == DefaultPropagation::Unsupported {
        return Propagation::Background;
    }
    match (options.orphan_dependents, options.propagation) {
        (Some(true), _) => return Propagation::Orphan,
        (Some(false), _) => return Propagation::Background,
        (None, Some(policy)) => return policy,
        (None, None) => {}
    }
    for finalizer in present {
        match *finalizer {
            ORPHAN => return Propagation::Orphan,
            FOREGROUND => return Propagation::Foreground,
            _ => {}
        }
    }
    let orphans = resource.rule.propagation == DefaultPropagation::Orphan
        || resource.rule.orphan_versions.contains(&&*resource.facts.version);
    if orphans { Propagation::Orphan } else { Propagation::Background }
}
