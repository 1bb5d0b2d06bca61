//! The description of a request under admission, like Kubernetes' `admission.Attributes`.

use std::sync::OnceLock;

use api_base::status::Status;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use schema::Value;
use tokio::time::Instant;

use super::reinvocation::Reinvocation;
use crate::object;
use crate::parent_object::ParentObject;
use crate::request::{RequestContext, Target};

/// The operation of a request under admission. A patch is an update, or a create if the object does
/// not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdmissionOperation {
    /// The creation of an object, or a POST to a subresource such as `pods/eviction`.
    Create,
    /// The update of an object or of a subresource.
    Update,
    /// The deletion of an object.
    Delete,
    /// A connection such as `pods/exec`, whose object holds the options of the connection.
    Connect,
}

/// Everything that admission plugins know about a request, apart from its new object.
pub struct AdmissionAttributes<'a> {
    /// The user, the authorizers, and the warnings and audit annotations of the request.
    pub context: &'a RequestContext,
    /// The resource and object that the request targets.
    pub target: &'a Target,
    /// The operation.
    pub operation: AdmissionOperation,
    /// The existing object, for an update or a deletion.
    pub old: Option<&'a Value>,
    /// Whether the request is a dry run.
    pub dry_run: bool,
    namespace: OnceLock<ParentObject>,
    reinvocation: Mutex<Reinvocation>,
    rollbacks: Mutex<Vec<BoxFuture<'static, ()>>>,
    charge_deadline: Mutex<Option<Instant>>,
}

impl std::fmt::Debug for AdmissionAttributes<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AdmissionAttributes").field("target", self.target).finish_non_exhaustive()
    }
}

impl<'a> AdmissionAttributes<'a> {
    pub(crate) fn new(
        context: &'a RequestContext,
        target: &'a Target,
        operation: AdmissionOperation,
        old: Option<&'a Value>,
        dry_run: bool,
    ) -> Self {
        let (namespace, reinvocation, rollbacks, charge_deadline) = Default::default();
        Self {
            context,
            target,
            operation,
            old,
            dry_run,
            namespace,
            reinvocation,
            rollbacks,
            charge_deadline,
        }
    }

    /// Returns the API group, the resource and the subresource. The subresource may be empty.
    pub fn resource(&self) -> (&'a str, &'a str, &'a str) {
        let Target { resource, subresource, .. } = self.target;
        (resource.group(), resource.plural(), subresource.as_deref().unwrap_or_default())
    }

    /// Returns whether the request creates an object of this resource, rather than posting to one
    /// of its subresources.
    pub fn creates(&self, group: &str, plural: &str) -> bool {
        self.operation == AdmissionOperation::Create && self.resource() == (group, plural, "")
    }

    /// Returns whether the request updates this subresource, or the main resource if `subresource`
    /// is empty.
    pub fn updates(&self, group: &str, plural: &str, subresource: &str) -> bool {
        self.operation == AdmissionOperation::Update
            && self.resource() == (group, plural, subresource)
    }

    /// Returns whether the request creates or updates an object through its main resource.
    pub fn writes(&self, group: &str, plural: &str) -> bool {
        self.creates(group, plural) || self.updates(group, plural, "")
    }

    /// Builds the 403 error of a plugin. The error has the name from the request's path, or else
    /// the `name` or `generateName` of `object`.
    pub fn forbidden(&self, object: &Value, reason: impl std::fmt::Display) -> Status {
        let Target { resource, name, .. } = self.target;
        let [own, prefix] = ["name", "generateName"].map(|field| object::text(object, field));
        let name = [name.as_str(), own, prefix].into_iter().find(|name| !name.is_empty());
        let (group, plural) = (resource.group(), resource.plural());
        Status::forbidden(group, plural, name.unwrap_or("Unknown"), &reason.to_string())
    }

    /// Builds the 403 error for a creation in a namespace that is being deleted.
    pub fn namespace_terminating(&self, object: &Value) -> Status {
        let namespace = &self.target.namespace;
        let message = format!(
            "unable to create new content in namespace {namespace} because it is being terminated"
        );
        self.forbidden(object, message).with_cause(
            "NamespaceTerminating",
            format!("namespace {namespace} is being terminated"),
            "metadata.namespace",
        )
    }

    /// Requires this namespace to be active when the object is stored. Only the first call counts,
    /// because a later round of admission may see a successor of the namespace.
    pub fn require_namespace(&self, namespace: ParentObject) {
        self.namespace.get_or_init(|| namespace);
    }

    pub(crate) fn required_namespace(&self) -> Option<&ParentObject> {
        self.namespace.get()
    }

    /// Returns the record of the mutating webhooks and policies that have run.
    pub fn reinvocation(&self) -> MutexGuard<'_, Reinvocation> {
        self.reinvocation.lock()
    }

    /// Registers a future that undoes a side effect of a plugin. The future runs only if the object
    /// is known not to have been stored.
    pub fn add_rollback(&self, rollback: BoxFuture<'static, ()>) {
        self.rollbacks.lock().push(rollback);
    }

    /// Sets the time from which the object's quota charge is too old for a write to start.
    pub fn set_charge_deadline(&self, deadline: Instant) {
        *self.charge_deadline.lock() = Some(deadline);
    }

    /// Rejects the write with 429 if its quota charge could be dropped before the write ends.
    pub(crate) fn check_charge_deadline(&self) -> Result<(), Status> {
        if self.charge_deadline.lock().is_some_and(|deadline| Instant::now() >= deadline) {
            return Err(Status::too_many_requests("the quota charge expired before the write", 1));
        }
        Ok(())
    }

    pub(super) fn take_rollbacks(&self) -> Vec<BoxFuture<'static, ()>> {
        std::mem::take(&mut *self.rollbacks.lock())
    }
}
