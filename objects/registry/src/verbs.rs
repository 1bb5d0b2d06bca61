//! The verbs that the HTTP handlers call. Each passes the request on to the code for its
//! subresource, or to the behaviour of its kind.

use api_base::status::Status;
use api_storage::cache::{ListPage, Watcher};

use super::admission::{AdmissionAttributes, AdmissionOperation};
use super::fields::{self, Author};
use super::options::{
    CreateOptions, DeleteOptions, GetOptions, ListOptions, PatchOptions, UpdateOptions,
};
use super::request::{Creation, Input, PatchKind, RequestContext, Target, VerbResponse};
use super::served_resource::ServedResource;
use super::write::UpdatePart;
use crate::Registry;

impl Registry {
    /// Handles a POST to a resource or to a subresource.
    pub async fn create(
        &self,
        context: &RequestContext,
        target: &Target,
        mut input: Input,
        options: &CreateOptions,
    ) -> Result<VerbResponse, Status> {
        target.check_namespace()?;
        if !target.is_stored() {
            let resource = fields::scale::body_resource(target, target.subresource.as_deref())?;
            let now = self.seams().now_text();
            let author = Author::from_request(context, target, &options.field_manager, now);
            self.track(&resource, &author, None, &mut input.value);
            super::prepare::check_namespace(&target.resource, &target.namespace, &mut input.value)?;
            let (operation, dry_run) = (AdmissionOperation::Create, options.dry_run);
            let request = AdmissionAttributes::new(context, target, operation, None, dry_run);
            self.admit_unstored(request, &mut input.value).await?;
        }
        let creation = Creation { context, target, input, options };
        target.resource.behaviour.create(self, creation).await
    }

    /// Handles a GET of an object or of a readable subresource.
    pub async fn get(
        &self,
        _context: &RequestContext,
        target: &Target,
        options: &GetOptions,
    ) -> Result<VerbResponse, Status> {
        target.check_namespace()?;
        match target.subresource.as_deref() {
            Some("scale") => self.get_scale(target, options).await,
            // Every other readable subresource is a view of the whole object.
            _ => target.resource.behaviour.get(self, target, options).await,
        }
    }

    /// Handles a GET of a collection. A name in the target restricts the list to that object.
    pub async fn list(
        &self,
        _context: &RequestContext,
        target: &Target,
        options: &ListOptions,
    ) -> Result<ListPage, Status> {
        target.resource.behaviour.list(self, target, options).await
    }

    /// Opens a watch on a collection.
    pub async fn watch(
        &self,
        _context: &RequestContext,
        target: &Target,
        options: &ListOptions,
    ) -> Result<Watcher, Status> {
        self.watch_objects(target, options).await
    }

    /// Handles a PUT of an object or of a subresource.
    pub async fn update(
        &self,
        context: &RequestContext,
        target: &Target,
        input: Input,
        options: &UpdateOptions,
    ) -> Result<VerbResponse, Status> {
        target.check_namespace()?;
        let omits_version = super::object::text(&input.value, "resourceVersion").is_empty();
        let marked = omits_version.then(|| RequestContext { omits_version, ..context.clone() });
        let context = marked.as_ref().unwrap_or(context);
        match target.subresource.as_deref() {
            Some("scale") => self.put_scale(context, target, input, options).await,
            other => {
                let part = update_part(&target.resource, other);
                let part = part.ok_or_else(|| self.not_implemented(target, "update"))?;
                self.update_object(context, target, part, input, options).await
            }
        }
    }

    /// Handles a PATCH of an object or of a subresource.
    pub async fn patch(
        &self,
        context: &RequestContext,
        target: &Target,
        kind: PatchKind,
        patch: &[u8],
        options: &PatchOptions,
    ) -> Result<VerbResponse, Status> {
        if kind == PatchKind::ApplyYaml {
            return self.server_side_apply(context, target, patch, options).await;
        }
        let request = self.read_patch(target, kind, patch, options)?;
        target.check_namespace()?;
        match target.subresource.as_deref() {
            Some("scale") => self.patch_scale(context, target, &request, options).await,
            other => {
                let part = update_part(&target.resource, other);
                let part = part.ok_or_else(|| self.not_implemented(target, "patch"))?;
                self.patch_object(context, target, part, &request, options).await
            }
        }
    }

    /// Handles a PATCH that uses server-side apply.
    async fn server_side_apply(
        &self,
        context: &RequestContext,
        target: &Target,
        patch: &[u8],
        options: &PatchOptions,
    ) -> Result<VerbResponse, Status> {
        target.check_namespace()?;
        match target.subresource.as_deref() {
            Some("scale") => self.apply_scale(context, target, patch, options).await,
            other => {
                let part = update_part(&target.resource, other);
                let part = part.ok_or_else(|| self.not_implemented(target, "patch"))?;
                self.apply(context, target, part, patch, options).await
            }
        }
    }

    /// Handles a DELETE of an object.
    pub async fn delete(
        &self,
        context: &RequestContext,
        target: &Target,
        options: &DeleteOptions,
    ) -> Result<VerbResponse, Status> {
        self.delete_object(context, target, options).await
    }

    /// Handles a DELETE of a collection, and returns the objects that were selected for deletion.
    pub async fn delete_collection(
        &self,
        context: &RequestContext,
        target: &Target,
        options: &DeleteOptions,
        list: &ListOptions,
    ) -> Result<ListPage, Status> {
        self.delete_all(context, target, options, list).await
    }

    /// Returns the 501 error for a subresource that is not implemented.
    pub fn not_implemented(&self, target: &Target, verb: &str) -> Status {
        let resource = &target.resource;
        let sub = target.subresource.as_deref().unwrap_or(verb);
        Status::plain(
            501,
            api_base::status::Reason::Unknown,
            format!("{}/{sub} is not served yet", resource.plural()),
        )
    }
}

fn update_part(resource: &ServedResource, subresource: Option<&str>) -> Option<UpdatePart> {
    match subresource {
        None => Some(UpdatePart::Whole),
        Some("status") => Some(UpdatePart::Status),
        Some("finalize") => Some(UpdatePart::Finalizers),
        Some(name) => {
            resource.parts.iter().find(|part| part.name == name).map(UpdatePart::KindSpecific)
        }
    }
}
