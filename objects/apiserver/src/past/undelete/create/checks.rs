//! Decides whether an object may be created again, given its namespace, its owners and the user.

use api_base::status::{Reason, Status};
use api_base::tables::read::{items, text};
use registry::object;
use schema::Value;

use super::super::kinds;
use super::super::plan::Candidate;
use super::{Obstacle, Undeletion};
use crate::past::access::ObjectVerb;
use crate::past::keys::ObjectKey;

impl Undeletion<'_> {
    /// Checks that one of an object's owners exists, or is about to be restored.
    pub(super) async fn check_owners_return(
        &self,
        key: &ObjectKey<'_>,
        value: &Value,
    ) -> Result<(), Obstacle> {
        for owner in items(value, "metadata.ownerReferences") {
            if let Some(planned) = self.planned.get(text(owner, "uid"))
                && self.try_ahead(planned).await.is_ok()
            {
                return Ok(());
            }
        }
        self.check_namespace_and_owners(key, value).await
    }

    /// Checks in a dry run that a later object can be restored.
    pub(super) async fn try_ahead(
        &self,
        Candidate { key, version, .. }: &Candidate<'_>,
    ) -> Result<(), Obstacle> {
        if !self.reader.may_show(key, Some(self.named)).await? {
            return Err(Obstacle::Skipped("you may not read it".to_owned()));
        }
        let mut value = self.reader.decode(self.journal, key, version).await?;
        self.check_creation(key, &mut value).await?;
        let Some(target) = self.find_target(key, &mut value).await? else { return Ok(()) };
        kinds::prepare(self.reader.registry, key, &mut value).await?;
        let tried = self.create(key, &target, &value, true);
        if self.dry_run { self.preview(tried).await.map(drop) } else { tried.await }
    }

    pub(super) async fn exists(&self, key: &str) -> Result<bool, Status> {
        Ok(self
            .reader
            .registry
            .storage()
            .get(key)
            .await
            .map_err(Status::unavailable)?
            .stored
            .is_some())
    }

    /// Checks that an object may be created now. If it has to be created without its owner
    /// references, they are removed and returned.
    pub(super) async fn check_creation(
        &self,
        key: &ObjectKey<'_>,
        value: &mut Value,
    ) -> Result<Option<Value>, Obstacle> {
        if self.exists(key.key).await? {
            return Err(Obstacle::Exists);
        }
        let identities = kinds::list_identities(key, value);
        let is_needed = |it: &&&Candidate<'_>| it.owners.iter().any(|it| identities.contains(it));
        if let Some(Candidate { key, .. }) = self.failed.iter().find(is_needed) {
            let name = self.reader.name_dependent(key).await;
            return Err(Obstacle::Skipped(format!(
                "it would replace {name}, which must exist first"
            )));
        }
        let precedes_owners = kinds::precedes_owners(key, value);
        // A run keeps an owner that exists. Other objects may have further owners that follow.
        let is_detached = (precedes_owners && !kinds::runs_for_owner(key))
            || ((precedes_owners || key.key == self.named)
                && matches!(
                    self.check_namespace_and_owners(key, value).await,
                    Err(Obstacle::Skipped(_))
                ));
        if is_detached && self.would_be_adopted(key, value) {
            let paused =
                if key.is("replicasets") { ", and has no pods while it is paused" } else { "" };
            return Err(Obstacle::Skipped(format!(
                "another workload would adopt it, so its owner gets ONLY its newest template{paused}"
            )));
        }
        let owners = is_detached.then(|| object::metadata_mut(value).remove("ownerReferences"));
        self.check_namespace_and_owners(key, value).await?;
        match self.reader.request(ObjectVerb::Create { dry_run: self.dry_run }, key).check().await {
            // The default roles `admin` and `edit` lack this right.
            Err(status) if status.reason == Reason::Forbidden && key.is("controllerrevisions") => {
                Err(Obstacle::Skipped(
                    "you may not create it, so ALL pods get the newest template".to_owned(),
                ))
            }
            allowed => Ok(allowed.map(|()| owners.flatten())?),
        }
    }

    /// Reads the selectors of the live workloads that can adopt an object, once per namespace.
    pub(super) async fn read_selectors(&mut self, key: &ObjectKey<'_>) -> Result<(), Status> {
        for plural in kinds::list_adopters(key) {
            let scope = (plural.to_string(), key.namespace.to_owned());
            if !self.listed.contains(&scope) {
                let resource = ("apps", "v1", *plural);
                let live = self.reader.registry.list_cached(resource, Some(key.namespace)).await?;
                self.listed.insert(scope.clone());
                self.selectors
                    .entry(scope)
                    .or_default()
                    .extend(live.iter().map(kinds::read_selector));
            }
        }
        Ok(())
    }

    /// Returns whether a live or restored workload would take an object that has no owner yet.
    fn would_be_adopted(&self, key: &ObjectKey<'_>, value: &Value) -> bool {
        let scopes =
            kinds::list_adopters(key).iter().map(|it| (it.to_string(), key.namespace.to_owned()));
        let mut selectors = scopes.filter_map(|scope| self.selectors.get(&scope)).flatten();
        selectors.any(|selector| selector.matches(&value["metadata"]["labels"]))
    }

    pub(super) async fn check_namespace_and_owners(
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
