//! Creates a deleted object again, with everything that its deletion took along.
//!
//! Invariants: each object is created as the user, through authorization, admission and validation,
//! so no live object is overwritten. Owners precede their dependents, and keep their UIDs, so the
//! garbage collector leaves the dependents alone. Repeating a request is safe. `kinds` has the
//! exceptions: objects that precede their owners, and the new `default` ServiceAccount of a
//! restored namespace, which gets the former settings.

mod kinds;
mod plan;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use api_base::access::action::ActedOn;
use api_base::status::{Reason, Status};
use api_base::tables::read::{items, text};
use archive::format_time;
use registry::{
    CreateOptions, Input, PatchKind, PatchOptions, RequestContext, ServedResource, Target, object,
};
use schema::Value;
use serde_json::json;

use super::keys::{ObjectKey, ObjectSelection};
use super::{PastReader, require};

/// How long a restored CustomResourceDefinition may take to be served.
const SERVED_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct UndeleteRequest {
    pub(crate) object: ObjectSelection,
    /// The time from which the deletion is searched.
    pub(crate) since_ms: i64,
    /// The time of the restored versions, if it is not the moment before the last deletion.
    pub(crate) at_ms: Option<i64>,
    /// The revision of the deletion that a preview has shown.
    pub(crate) expected_revision: Option<String>,
    pub(crate) dry_run: bool,
}

/// The reason why an object is not restored.
enum Obstacle {
    Exists,
    Skipped(String),
    Failed(Status),
}

impl From<Status> for Obstacle {
    fn from(status: Status) -> Self {
        if status.reason == Reason::AlreadyExists { Self::Exists } else { Self::Failed(status) }
    }
}

struct Undeletion<'a> {
    reader: &'a PastReader<'a>,
    dry_run: bool,
    /// The UIDs of the objects that were restored, or would be.
    restored: HashSet<String>,
    /// The names of the namespace and the definitions among them.
    containers: HashSet<String>,
    /// The objects that were created without their owner references.
    unowned: Vec<(ObjectKey<'a>, Value)>,
}

impl PastReader<'_> {
    /// Restores the objects, or only previews that. Returns the result for each object.
    pub(crate) async fn undelete(&self, request: UndeleteRequest) -> Result<Value, Status> {
        let deletion = self.find_deletion(&request).await?;
        let revision = deletion.start.revision.to_string();
        if request.expected_revision.as_ref().is_some_and(|it| *it != revision) {
            return Err(Status::plain(
                409,
                Reason::Conflict,
                "the object was deleted again after the preview",
            ));
        }
        let journal = self.scan_related(&deletion).await?;
        let named = request.object.named_key(&self.layout);
        let (restored, containers, unowned) = Default::default();
        let mut undeletion =
            Undeletion { reader: self, dry_run: request.dry_run, restored, containers, unowned };
        let (mut results, mut notes, mut is_partial) = (Vec::new(), journal.notes.clone(), false);
        for (key, version) in self.list_deleted(&journal, &deletion).await? {
            if self.check_shown(&key, named.as_deref()).await.is_err() {
                is_partial = true;
                continue;
            }
            let restored = async {
                undeletion.restore(&key, self.decode(&journal, &key, version).await?).await
            };
            let (action, note) = match restored.await {
                Ok(note) => (if request.dry_run { "restore" } else { "restored" }, note),
                Err(Obstacle::Exists) => ("exists", kinds::describe_kept(&key).to_owned()),
                Err(Obstacle::Skipped(reason)) => ("skip", reason),
                Err(Obstacle::Failed(status)) => ("failed", status.message),
            };
            let ObjectKey { namespace, name, .. } = key;
            results.push(json!({
                "resource": key.resource(), "namespace": namespace, "name": name,
                "action": action, "note": note,
            }));
        }
        notes.extend(undeletion.attach_to_owners().await);
        notes.extend(
            is_partial.then(|| "the objects that you may not read are left out".to_owned()),
        );
        let (time, author) = (format_time(deletion.start.time_ms), &*deletion.start.author);
        Ok(json!({
            "time": time, "author": author, "revision": revision, "items": results, "notes": notes,
        }))
    }
}

impl<'a> Undeletion<'a> {
    /// Restores one object, and returns a note on the parts of it that do not come back.
    async fn restore(&mut self, key: &ObjectKey<'a>, mut value: Value) -> Result<String, Obstacle> {
        let owned = kinds::precedes_owners(key, &value).then(|| {
            let owners = object::metadata_mut(&mut value).remove("ownerReferences");
            json!({"metadata": {"uid": value["metadata"]["uid"], "ownerReferences": owners}})
        });
        let settings = kinds::settings_of_default(key, &value)
            .filter(|_| self.containers.contains(key.namespace) && !self.dry_run);
        match (self.create_again(key, value).await, settings) {
            (Err(Obstacle::Exists), Some(settings)) => {
                require(&self.reader.context, "patch", key.acted_on()).await?;
                self.patch(key, &settings).await?;
                Ok("a controller has created it first, so its former tokens do not work".to_owned())
            }
            (result, _) => {
                result.inspect(|_| self.unowned.extend(owned.map(|patch| (*key, patch))))
            }
        }
    }

    /// Completes the objects that precede their owners, and returns a note for each that stays
    /// without them.
    async fn attach_to_owners(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for (key, patch) in &self.unowned {
            let attached = match self.check_namespace_and_owners(key, patch).await {
                Ok(()) if !self.dry_run => self.patch(key, patch).await.map_err(Obstacle::Failed),
                checked => checked,
            };
            let reason = match attached {
                Err(Obstacle::Skipped(reason)) => reason,
                Err(Obstacle::Failed(status)) => status.message,
                _ => continue,
            };
            notes.push(format!(
                "{}/{} comes back without an owner: {reason}",
                key.resource(),
                key.name
            ));
        }
        notes
    }

    async fn patch(&self, key: &ObjectKey<'_>, patch: &Value) -> Result<(), Status> {
        let PastReader { registry, context, .. } = self.reader;
        let resource =
            registry.resource(key.group, "v1", key.plural).ok_or_else(Status::no_such_path)?;
        let target = Target {
            resource,
            namespace: key.namespace.to_owned(),
            name: key.name.to_owned(),
            subresource: None,
        };
        let context = RequestContext { options: Arc::new(json!({})), ..context.clone() };
        let (patch, options) = (patch.to_string(), PatchOptions::default());
        registry
            .patch(&context, &target, PatchKind::Merge, patch.as_bytes(), &options)
            .await
            .map(drop)
    }

    async fn create_again(
        &mut self,
        key: &ObjectKey<'_>,
        mut value: Value,
    ) -> Result<String, Obstacle> {
        let PastReader { registry, context, .. } = self.reader;
        if let Some(reason) = kinds::find_reason_to_skip(key, &value) {
            return Err(Obstacle::Skipped(reason.to_owned()));
        }
        if registry.storage().get(key.key).await.map_err(Status::unavailable)?.stored.is_some() {
            return Err(Obstacle::Exists);
        }
        self.check_namespace_and_owners(key, &value).await?;
        require(
            context,
            "create",
            ActedOn { namespace: key.namespace, name: "", ..key.acted_on() },
        )
        .await?;
        let resource = self.find_resource(key, &value).await?;
        let mut note = kinds::prepare(registry, key, &mut value).await?;
        if let Some(resource) = resource.filter(|_| !self.dry_run) {
            let target = Target {
                resource,
                namespace: key.namespace.to_owned(),
                name: String::new(),
                subresource: None,
            };
            let mut created = self.create(&target, &value).await;
            while let Err(status) = &created
                && let Some(loss) = kinds::give_up_allocation(key, &mut value, status)
            {
                note = if note.is_empty() { loss.to_owned() } else { format!("{note}; {loss}") };
                created = self.create(&target, &value).await;
            }
            created?;
        }
        self.restored.insert(object::text(&value, "uid").to_owned());
        if key.is("namespaces") || key.is("customresourcedefinitions") {
            self.containers.insert(key.name.to_owned());
        }
        Ok(note)
    }

    async fn create(&self, target: &Target, value: &Value) -> Result<(), Status> {
        let undeleted = (!object::text(value, "uid").is_empty()).then(|| Arc::new(value.clone()));
        let context = RequestContext {
            undeleted,
            options: Arc::new(json!({})),
            ..self.reader.context.clone()
        };
        let mut input = Input { value: value.clone(), ..Input::default() };
        object::metadata_mut(&mut input.value).remove("resourceVersion");
        self.reader
            .registry
            .create(&context, target, input, &CreateOptions::default())
            .await
            .map(drop)
    }

    /// Returns `None` in a preview if the resource is only served after the undeletion.
    async fn find_resource(
        &mut self,
        key: &ObjectKey<'_>,
        value: &Value,
    ) -> Result<Option<Arc<ServedResource>>, Obstacle> {
        let version = text(value, "apiVersion").rsplit('/').next().unwrap_or_default();
        let (name, deadline) = (key.resource(), tokio::time::Instant::now() + SERVED_TIMEOUT);
        loop {
            let (served, is_coming) = (
                self.reader.registry.resource(key.group, version, key.plural),
                self.containers.contains(&name),
            );
            if served.is_some() || (is_coming && self.dry_run) {
                return Ok(served);
            }
            if !is_coming || tokio::time::Instant::now() > deadline {
                self.containers.remove(&name);
                return Err(Status::bad_request(format!(
                    "{name} is not served in {version}: undelete its definition first"
                ))
                .into());
            }
            tokio::time::sleep(SERVED_TIMEOUT / 200).await;
        }
    }

    async fn check_namespace_and_owners(
        &self,
        key: &ObjectKey<'_>,
        value: &Value,
    ) -> Result<(), Obstacle> {
        let (registry, namespace) = (self.reader.registry, key.namespace);
        if !namespace.is_empty()
            && !self.containers.contains(namespace)
            && registry.get_referenced(("", "v1", "namespaces"), "", namespace).await?.is_none()
        {
            return Err(Status::bad_request(format!(
                "its namespace is gone: undelete namespace/{namespace}"
            ))
            .into());
        }
        let (catalogue, mut result) = (registry.catalogue(), Ok(()));
        for owner in items(value, "metadata.ownerReferences") {
            let (kind, name, uid) = (text(owner, "kind"), text(owner, "name"), text(owner, "uid"));
            let group = text(owner, "apiVersion").rsplit_once('/').map_or("", |it| it.0);
            let live = match catalogue
                .resources()
                .iter()
                .find(|it| it.kind() == kind && it.group() == group)
            {
                _ if self.restored.contains(uid) => return Ok(()),
                Some(resource) => registry.get_latest(resource, namespace, name).await?,
                None => None,
            };
            if live.is_some_and(|it| object::text(&it.value, "uid") == uid) {
                return Ok(());
            }
            result =
                Err(Obstacle::Skipped(format!("its owner {kind}/{name} is gone, or was replaced")));
        }
        result
    }
}
