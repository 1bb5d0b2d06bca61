//! The types that describe a write and its result. The verbs pass them to the stages.

use std::sync::Arc;

use api_base::status::Status;
use api_storage::storage::Revision;
use bytes::Bytes;
use schema::Value;

use super::empty_parts::SentEmptyParts;
use super::fields::Author;
use super::kind::ObjectPart;
use super::request::Target;
use super::state::{Current, PendingWrite};

/// The parameters of a write.
pub struct WriteSpec<'a> {
    pub(super) target: &'a Target,
    pub(super) part: UpdatePart,
    pub(super) source: ObjectSource<'a>,
    pub(super) dry_run: bool,
    /// Whether the write may create the object if it does not exist.
    pub(super) may_create: bool,
    /// The parts of the object that the client sent as empty. `None` if the new object was not sent
    /// by a client.
    pub(super) empty_parts: Option<&'a SentEmptyParts>,
}

impl std::fmt::Debug for WriteSpec<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WriteSpec").field("target", self.target).finish_non_exhaustive()
    }
}

impl<'a> WriteSpec<'a> {
    /// Describes an update in which a subresource such as `scale` edits the stored object.
    pub fn for_subresource(target: &'a Target, part: UpdatePart, dry_run: bool) -> Self {
        let source = ObjectSource::Stored;
        Self { target, part, source, dry_run, may_create: false, empty_parts: None }
    }
}

/// The part of an object that an update may change.
#[derive(Debug, Clone, Copy)]
pub enum UpdatePart {
    /// The whole object except its status.
    Whole,
    /// The object's status.
    Status,
    /// The `spec.finalizers` field of a namespace.
    Finalizers,
    /// An update built by a subresource handler. The object is already admitted and prepared.
    Prepared,
    /// The part that a kind-specific subresource, such as `pods/resize`, changes.
    KindSpecific(&'static ObjectPart),
}

/// The origin of the new object, which decides whether it needs the first two stages.
#[derive(Clone, Copy)]
pub(super) enum ObjectSource<'a> {
    /// The body of a request, or the result of a patch, by this author.
    Request(&'a Author),
    /// The result of server-side apply, which has already tracked the managed fields.
    Apply,
    /// An edited copy of the stored object, which needs no conversion and no tracking.
    Stored,
}

/// A function that returns the new object, given the current object. The new object's
/// `resourceVersion`, if set, is a precondition of an update.
pub(super) type BuildObject<'a> = dyn FnMut(Option<&Current>) -> Result<Value, Status> + Send + 'a;

/// The place where the new object is stored.
pub(super) enum WriteSlot<'a, 'w> {
    /// A key that must not exist yet. `has_version` is true if the client set a `resourceVersion`.
    NewKey { has_version: bool },
    /// The key of an object whose current state has been read.
    Read(&'a mut PendingWrite<'w>),
}

impl WriteSlot<'_, '_> {
    pub(super) fn current(&self) -> Option<Arc<Current>> {
        match self {
            Self::NewKey { .. } => None,
            Self::Read(write) => write.current.clone(),
        }
    }
}

/// The result of a successful write.
#[derive(Debug)]
pub struct WrittenObject {
    pub(super) object: Value,
    /// The object as it was passed to the storage. A custom object can differ once it is read back.
    pub(super) json: Bytes,
    /// The revision of the object in the store.
    pub revision: Revision,
    pub(super) created: bool,
}
