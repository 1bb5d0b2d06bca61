//! Handling of stored objects that cannot be decrypted or decoded.
//!
//! A request for such an object fails with an error that names the object. The cache fails the
//! requests for collections that could include it.

use api_base::access::action::{ActedOn, Action};
use api_base::status::{Details, Status, success};
use api_storage::storage::{PageRequest, Revision, StoredValue, WriteOutcome};

use super::options::{DeleteOptions, IGNORE_READ_ERRORS};
use super::request::{RequestContext, Target, VerbResponse};
use super::served_resource::ServedResource;
use super::{Registry, errors};

/// The verb that Kubernetes requires for deleting an object without reading it.
const UNSAFE_DELETE: &str = "unsafe-delete-ignore-read-errors";

impl Registry {
    /// Returns an error if the resource has an unreadable object. `namespace` and `name`, if given,
    /// limit the check.
    pub(super) fn check_readable(
        &self,
        resource: &ServedResource,
        namespace: Option<&str>,
        name: Option<&str>,
    ) -> Result<(), Status> {
        let unreadable = self.cache(resource).unreadable(namespace);
        let mut matching = unreadable.iter().filter(|it| name.is_none_or(|name| it.name() == name));
        match matching.find_map(|it| it.read_error()) {
            Some(error) => Err(errors::from_cache_error(resource, "get", error.clone().into())),
            None => Ok(()),
        }
    }

    /// Deletes the target if it is unreadable, and returns `None` otherwise. Finalizers and
    /// admission need the decoded object, so they are skipped, and the user needs an additional
    /// permission instead.
    ///
    /// A deletion with preconditions is not carried out, because garbage collectors send such
    /// requests.
    pub(super) async fn delete_unreadable(
        &self,
        context: &RequestContext,
        target: &Target,
        options: &DeleteOptions,
    ) -> Result<Option<VerbResponse>, Status> {
        let resource = &*target.resource;
        if options.preconditions != Default::default() {
            return Ok(None);
        }
        let Some(stored) = self.unreadable_value(target).await else { return Ok(None) };
        authorize_unsafe_delete(context, target)?;
        // The object may be intact, and this server may merely lack its encryption key.
        if stored.decryption_fault().is_some() && !options.ignore_read_errors {
            let reason = format!(
                "the stored object cannot be decrypted; if its key is permanently lost, delete it \
                 with the option {IGNORE_READ_ERRORS}=true"
            );
            return Err(Status::forbidden(
                resource.group(),
                resource.plural(),
                &target.name,
                &reason,
            ));
        }
        if !options.dry_run {
            let deleted = self.store_for(&stored.key).delete_if(&stored.key, stored.revision).await;
            let deleted =
                deleted.map_err(|error| errors::from_storage_error(resource, "delete", &error))?;
            if !matches!(deleted, WriteOutcome::Done { .. }) {
                return Err(Status::modified(resource.group(), resource.plural(), &target.name));
            }
            let user = context.user.name.as_str();
            tracing::warn!(key = stored.key, user, "deleted a stored object that cannot be read");
        }
        let details = Details {
            name: target.name.clone(),
            group: resource.group().to_owned(),
            kind: resource.plural().to_owned(),
            ..Details::default()
        };
        Ok(Some(VerbResponse::status(200, success(None, Some(&details)))))
    }

    async fn unreadable_value(&self, target: &Target) -> Option<StoredValue> {
        let resource = &*target.resource;
        let key = resource.key(&target.namespace, &target.name);
        // Read a one-item page, because unlike a get it also returns a value that cannot be
        // decrypted.
        let page = PageRequest { prefix: &key, start: None, limit: 1, revision: Revision::NONE };
        let stored = self.storage_of(resource).page(page).await.ok()?.items.pop()?;
        (stored.key == key && self.cache(resource).read(&stored).is_err()).then_some(stored)
    }
}

impl Target {
    /// Returns the namespace that a collection request is limited to, if any.
    pub fn scope(&self) -> Option<&str> {
        Some(self.namespace.as_str()).filter(|it| self.resource.namespaced() && !it.is_empty())
    }
}

fn authorize_unsafe_delete(context: &RequestContext, target: &Target) -> Result<(), Status> {
    let Some(authorizers) = &context.authorizers else { return Ok(()) };
    let resource = &target.resource;
    let object = ActedOn {
        group: resource.group(),
        resource: resource.plural(),
        namespace: &target.namespace,
        name: &target.name,
        ..ActedOn::default()
    };
    let action = Action::on(&context.user, UNSAFE_DELETE, object);
    if authorizers.verdict_for_version(&action, &resource.facts.version).is_allowed {
        return Ok(());
    }
    let reason = format!(
        "the stored object cannot be read, and deleting it needs the verb {UNSAFE_DELETE:?}"
    );
    Err(Status::forbidden(resource.group(), resource.plural(), &target.name, &reason))
}
