//! The identity of the namespace or definition under which objects are created.

use std::sync::atomic::AtomicU64;

use api_storage::storage::Revision;

/// A cluster-scoped object that must outlive the objects that are created under it.
#[derive(Debug)]
pub struct ParentObject {
    /// The API group, the version and the plural name.
    pub(crate) resource: (&'static str, &'static str, &'static str),
    pub(crate) name: String,
    uid: String,
    /// A revision at which the parent had this UID and was not being deleted, or 0.
    pub(crate) active_revision: AtomicU64,
}

impl ParentObject {
    /// Describes a parent that was not being deleted at `revision`. With [`Revision::NONE`], the
    /// first creation reads the parent from the store.
    pub fn new(
        resource: (&'static str, &'static str, &'static str),
        name: &str,
        uid: &str,
        revision: Revision,
    ) -> Self {
        let active_revision = AtomicU64::new(revision.0);
        Self { resource, name: name.to_owned(), uid: uid.to_owned(), active_revision }
    }

    /// Returns the UID that the parent must have.
    pub fn uid(&self) -> &str {
        &self.uid
    }
}
