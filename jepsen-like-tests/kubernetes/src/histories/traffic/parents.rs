//! Creates and replaces namespaces and definitions, and removes the clients' finalizer.
//!
//! These clients follow the store's history instead of a watch, so that they react at once.

use std::time::Duration;

use anyhow::Result;
use futures::future::{join_all, ready};
use futures::stream::{FuturesUnordered, Stream, StreamExt as _};
use rand::RngExt;
use serde_json::{Value, json};

use super::writes::{REVIEWED, describe_deletion};
use super::{Actor, LASTING, LIMITED_MAPS, Traffic, WIDGETS};
use crate::histories::caller::{LONG_TIMEOUT, Message};
use crate::histories::collection::{Collection, DEFINITIONS, NAMESPACES};
use crate::histories::history::{FINALIZER, Request};
use crate::histories::round::SERVERS;
use crate::histories::store::{elements, is_terminating, uid};
use crate::pause::{self, POLL, TIMEOUT};

const QUOTAS: Collection = Collection::core("ResourceQuota", LIMITED_MAPS.namespace);
const WEBHOOKS: Collection =
    Collection::cluster_scoped("admissionregistration.k8s.io", "ValidatingWebhookConfiguration");
/// The number of objects with which a collection starts.
const FIRST_OBJECTS: usize = 4;

impl Traffic<'_> {
    /// Creates the lasting collections and the webhook, and waits until the controllers work.
    pub(in crate::histories) async fn prepare(&self, webhook: Value) -> Result<()> {
        let mut actor = self.actor("preparation");
        actor.timeout = LONG_TIMEOUT;
        for (_, collection) in LASTING {
            actor.insist(NAMESPACES, json!({"metadata": {"name": collection.namespace}})).await?;
        }
        actor.insist(DEFINITIONS, WIDGETS.definition()).await?;
        let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"configmaps": "8"}}});
        actor.insist(QUOTAS, quota).await?;
        pause::until("the quota controller works", TIMEOUT, async || {
            let store = self.round.store.borrow();
            let quota = store.get(&QUOTAS.key("q"), u64::MAX);
            let is_counted = quota.is_some_and(|it| it["status"]["used"]["configmaps"].is_string());
            is_counted.then_some(()).ok_or_else(|| format!("{quota:?}"))
        })
        .await?;
        actor.insist(WEBHOOKS, describe_webhook(webhook)).await?;
        for &collection in &self.lasting {
            actor.populate(collection).await;
        }
        Ok(())
    }

    /// Removes the clients' finalizer from each terminating object, after a random time.
    pub(in crate::histories) async fn keep_releasing(&self) -> Result<!> {
        let all = self.lasting.iter().chain(&self.passing);
        join_all(all.map(async |&collection| {
            let mut actor = self.actor(&format!("release {}", collection.key("")));
            loop {
                pause::pause(Duration::from_millis(actor.random.random_range(100..2_500))).await;
                actor.switch_server();
                let releases = actor.describe_releases(collection);
                join_all(releases.iter().map(|release| actor.send(release))).await;
            }
        }))
        .await;
        std::future::pending().await
    }
}

impl Actor<'_> {
    /// Creates, fills and deletes the namespace or the definition of a collection, again and again.
    pub(super) async fn keep_replacing_parent(mut self, collection: Collection) {
        let (parents, parent) = match collection.namespace == WIDGETS.namespace {
            true => (DEFINITIONS, collection.definition()),
            false => (NAMESPACES, json!({"metadata": {"name": collection.namespace}})),
        };
        let name = parent["metadata"]["name"].as_str().unwrap_or_default();
        while self.round.rest(POLL).await {
            let stored = self
                .round
                .store
                .borrow()
                .get(&parents.key(name), u64::MAX)
                .map(|it| (uid(it).to_owned(), is_terminating(it)));
            let has_worked = match stored {
                Some((_, true)) => true,
                Some((uid, false)) => {
                    self.delete_parent(collection, &describe_deletion(parents, name, Some(&uid)))
                        .await
                }
                None => self.create_parent(collection, parents, &parent).await,
            };
            if !has_worked {
                self.switch_server();
                self.rest(300).await;
            }
        }
    }

    /// Creates a parent through the fastest server, fills it, and lets it live for a while.
    async fn create_parent(
        &mut self,
        collection: Collection,
        parents: Collection,
        parent: &Value,
    ) -> bool {
        let creations =
            Vec::from_iter((0..SERVERS).map(|_| self.creation(parents, parent.clone())));
        let is_created = self.spread(&creations).any(|created| ready(created.is_some())).await;
        if is_created {
            self.round.counts.add("parents created again", 1);
            let life = Duration::from_millis(self.random.random_range(1_000..7_000));
            let round = self.round;
            tokio::join!(round.rest(life), self.populate(collection));
        }
        is_created
    }

    /// Deletes a parent while every server is asked to create an object in it.
    async fn delete_parent(&mut self, collection: Collection, deletion: &Message) -> bool {
        let creations = Vec::from_iter((0..SERVERS).map(|_| self.random_creation(collection)));
        let (_, deleted) = tokio::join!(self.spread(&creations).count(), self.send(deletion));
        deleted.is_some()
    }

    /// Tries to create a few objects. A new definition takes a moment to be served.
    async fn populate(&mut self, collection: Collection) {
        for _ in 0..10 {
            let creations =
                Vec::from_iter((0..FIRST_OBJECTS).map(|_| self.random_creation(collection)));
            let created: Vec<_> = self.spread(&creations).collect().await;
            if created.iter().any(Option::is_some) || !self.rest(400).await {
                return;
            }
        }
    }

    /// Sends requests at once, each to the next server, and yields the results as they arrive.
    fn spread<'m>(&'m self, messages: &'m [Message]) -> impl Stream<Item = Option<Value>> + 'm {
        let servers = (0..SERVERS).cycle().skip(self.server);
        let send = |(server, message)| self.traffic.caller.send(server, message, self.timeout);
        FuturesUnordered::from_iter(servers.zip(messages).map(send))
    }

    /// Repeats a creation until the object exists.
    async fn insist(&self, collection: Collection, object: Value) -> Result<()> {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        let key = collection.key(name);
        pause::until(&format!("{key} exists"), TIMEOUT, async || {
            let exists = self.round.store.borrow().get(&key, u64::MAX).is_some();
            if exists || self.send(&self.creation(collection, object.clone())).await.is_some() {
                return Ok(());
            }
            Err(format!("{:?}", self.traffic.caller.history.borrow().calls.last()))
        })
        .await
    }

    fn describe_releases(&self, collection: Collection) -> Vec<Message> {
        let prefix = collection.key("");
        let store = self.round.store.borrow();
        let terminating = store.list(&prefix, u64::MAX).filter(|(_, it)| is_terminating(it));
        let releases = terminating.filter_map(|(change, object)| {
            let finalizers = elements(&object["metadata"]["finalizers"]);
            let at = finalizers.iter().position(|it| it == FINALIZER)?;
            let path = format!("/metadata/finalizers/{at}");
            let patch = json!([
                {"op": "test", "path": "/metadata/uid", "value": uid(object)},
                {"op": "test", "path": path, "value": FINALIZER},
                {"op": "remove", "path": path},
            ]);
            let request = Request::Release { uid: uid(object).to_owned() };
            Some(Message::new(collection, &change.key[prefix.len()..], request, patch))
        });
        releases.collect()
    }
}

fn describe_webhook(client_config: Value) -> Value {
    let rule = json!({
        "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"],
        "operations": ["CREATE", "UPDATE"],
    });
    json!({
        "metadata": {"name": "histories"},
        "webhooks": [{
            "name": "slow.histories.test",
            "clientConfig": client_config,
            "rules": [rule],
            "objectSelector": {"matchLabels": {REVIEWED: "yes"}},
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        }],
    })
}
