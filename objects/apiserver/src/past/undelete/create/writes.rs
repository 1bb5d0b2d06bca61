//! Sends the writes of an undeletion through authorization and the audit log to the registry.

use std::sync::Arc;

use api_base::status::{Reason, Status};
use registry::{CreateOptions, Input, PatchKind, PatchOptions, RequestContext, Target, object};
use schema::Value;
use serde_json::json;

use super::super::kinds;
use super::{Obstacle, Undeletion};
use crate::past::access::ObjectVerb;
use crate::past::keys::ObjectKey;

const REALLOCATIONS_MAX: usize = 3;

impl Undeletion<'_> {
    /// Creates an object. A Service gives up only the addresses that are not available.
    pub(super) async fn create_or_reallocate(
        &self,
        key: &ObjectKey<'_>,
        target: &Target,
        value: &mut Value,
        notes: &mut Vec<String>,
    ) -> Result<(), Obstacle> {
        if !key.is("services") {
            return self.create(key, target, value, self.dry_run).await;
        }
        let (registry, former) = (self.reader.registry, &self.former_addresses);
        notes.extend(former.replace_ips(registry, value).await?);
        notes.extend(former.replace_ports(registry, &target.resource, value).await?);
        for _ in 0..REALLOCATIONS_MAX {
            let result = self.create(key, target, value, self.dry_run).await;
            let Err(Obstacle::Failed(status)) = result else { return result };
            // Another Service may have taken a port meanwhile.
            let note = former.replace_ports(registry, &target.resource, value).await?;
            notes.push(note.or_else(|| kinds::give_up_ips(value, &status)).ok_or(status)?);
        }
        self.create(key, target, value, self.dry_run).await
    }

    pub(super) async fn create(
        &self,
        key: &ObjectKey<'_>,
        target: &Target,
        value: &Value,
        dry_run: bool,
    ) -> Result<(), Obstacle> {
        let mut request = self.reader.request(ObjectVerb::Create { dry_run }, key);
        request.version = target.resource.facts.version.to_string();
        let create = |context: RequestContext| async move {
            let context = RequestContext {
                undeleted: Some(Arc::new(value.clone())),
                assumed: Some(Arc::clone(&self.assumed)),
                options: Arc::new(if dry_run { json!({"dryRun": ["All"]}) } else { json!({}) }),
                ..context
            };
            let mut input = Input { value: value.clone(), ..Input::default() };
            object::metadata_mut(&mut input.value).remove("resourceVersion");
            let options = CreateOptions { dry_run, ..CreateOptions::default() };
            Box::pin(self.reader.registry.create(&context, target, input, &options)).await
        };
        request.run(Some(value), create).await.map_err(|it| classify(key, it))
    }

    /// Applies a merge patch. A preview only checks that the user may do so.
    pub(super) async fn patch(&self, key: &ObjectKey<'_>, patch: &Value) -> Result<(), Obstacle> {
        let mut request = self.reader.request(ObjectVerb::Patch, key);
        if self.dry_run {
            return Ok(request.check().await?);
        }
        let target = Target {
            resource: self.reader.find_served(key, "v1").ok_or_else(Status::no_such_path)?,
            namespace: key.namespace.to_owned(),
            name: key.name.to_owned(),
            subresource: None,
        };
        request.version = target.resource.facts.version.to_string();
        let registry = self.reader.registry;
        let apply = |context: RequestContext| async move {
            let context = RequestContext { options: Arc::new(json!({})), ..context };
            let json = patch.to_string().into_bytes();
            let options = PatchOptions::default();
            Box::pin(registry.patch(&context, &target, PatchKind::Merge, &json, &options)).await
        };
        request.run(Some(patch), apply).await.map_err(|it| classify(key, it))
    }
}

fn classify(key: &ObjectKey<'_>, error: Status) -> Obstacle {
    if !matches!(error.reason, Reason::OutcomeUnknown | Reason::Timeout) {
        return error.into();
    }
    let object = format!("{}/{}", key.resource(), key.name);
    let message = format!("{object} may or may not have been written: {error}");
    Obstacle::Unknown(Status::plain(500, Reason::OutcomeUnknown, message))
}
