//! The operations that create, change and delete single objects.

use std::rc::Rc;

use futures::future::join_all;
use rand::RngExt;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

use super::{Actor, FINALIZERS, GENERATED_NAMES, LARGE_MAPS, MAPS, OWNERS, WIDGETS};
use crate::histories::caller::Message;
use crate::histories::collection::Collection;
use crate::histories::draw::pick;
use crate::histories::history::{
    COUNT, FINALIZER, PATCHED_FROM, Request, SIDE, WRITTEN_BY, annotation, resource_version,
};
use crate::histories::round::SERVERS;
use crate::histories::store::uid;

/// The number of fixed names in a collection, which is also about its number of objects.
const NAMES: usize = 8;
/// The label of the objects that the admission webhook sees.
pub(super) const REVIEWED: &str = "histories.test/reviewed";

impl Actor<'_> {
    /// Sends a request to the actor's server, and returns the body of a successful response.
    pub(super) async fn send(&self, message: &Message) -> Option<Value> {
        self.traffic.caller.send(self.server, message, self.timeout).await
    }

    /// Returns the names and last known states of the clients' objects in a collection.
    fn known_objects(&self, collection: Collection) -> Vec<(String, Rc<Value>)> {
        let prefix = collection.key("");
        let store = self.round.store.borrow();
        let own = store.list(&prefix, u64::MAX).filter(|(_, object)| {
            collection.is_encrypted() || !annotation(object, WRITTEN_BY).is_empty()
        });
        own.filter_map(|(it, _)| Some((it.key[prefix.len()..].to_owned(), it.after.clone()?)))
            .collect()
    }

    /// Returns a name that is probably in use.
    pub(super) fn choose_name(&mut self, collection: Collection) -> String {
        match self.known_objects(collection).choose(&mut self.random) {
            Some((name, _)) if self.random.random_ratio(9, 10) => name.clone(),
            _ => self.choose_fixed_name(),
        }
    }

    fn choose_fixed_name(&mut self) -> String {
        format!("n{}", self.random.random_range(0..NAMES))
    }

    /// Describes the creation of an object, and gives it a tag.
    pub(super) fn creation(&self, collection: Collection, mut object: Value) -> Message {
        let tag = self.traffic.next_tag();
        object["apiVersion"] = collection.api_version().into();
        object["kind"] = collection.kind.into();
        object["metadata"]["annotations"] = json!({WRITTEN_BY: tag, COUNT: "0"});
        Message::new(collection, "", Request::Create { tag }, object)
    }

    /// Describes the creation of a random object.
    pub(super) fn random_creation(&mut self, collection: Collection) -> Message {
        let mut metadata = match self.chooses(GENERATED_NAMES, 2) {
            true => json!({"generateName": "g-"}),
            false => json!({"name": self.choose_fixed_name()}),
        };
        metadata["labels"] = json!({SIDE: pick(&mut self.random, &["a", "b"])});
        if self.random.random_ratio(1, 4) {
            metadata["labels"][REVIEWED] = "yes".into();
        }
        if !collection.is_encrypted() && self.chooses(FINALIZERS, 3) {
            metadata["finalizers"] = json!([FINALIZER]);
        }
        let mut object = json!({"metadata": metadata});
        if collection.kind == "Service" {
            // The few addresses and ports make Services compete for them.
            let node_port = 30_000 + self.random.random_range(0..24);
            let ports = json!([{"port": 80, "nodePort": node_port}]);
            object["spec"] = json!({"type": "NodePort", "ports": ports});
            if self.random.random() {
                let address = format!("10.0.0.{}", self.random.random_range(2..14));
                object["spec"]["clusterIP"] = address.into();
            }
        } else if collection == LARGE_MAPS {
            let length = pick(&mut self.random, &[1 << 10, 20 << 10, 70 << 10, 300 << 10]);
            object["data"] = json!({"filler": "x".repeat(length)});
        }
        self.creation(collection, object)
    }

    /// Creates an object while the collection is small, and deletes one while it is large.
    pub(super) async fn create_or_delete(&mut self, collection: Collection) {
        let known = self.known_objects(collection);
        let Some((name, object)) = known.get(self.random.random_range(0..NAMES * 2)) else {
            let creation = self.random_creation(collection);
            self.send(&creation).await;
            return;
        };
        let uid = Some(uid(object)).filter(|uid| !uid.is_empty() && self.random.random());
        self.delete(collection, name, uid).await;
    }

    async fn delete(&mut self, collection: Collection, name: &str, uid: Option<&str>) {
        let mut deletion = describe_deletion(collection, name, uid);
        if [MAPS, WIDGETS].contains(&collection) && self.chooses(OWNERS, 2) {
            let policy = pick(&mut self.random, &["Foreground", "Orphan"]);
            deletion.body["propagationPolicy"] = policy.into();
        }
        self.send(&deletion).await;
    }

    /// Sends a patch that changes the object each time that it is applied.
    pub(super) async fn patch(&mut self, collection: Collection) {
        let tag = self.traffic.next_tag();
        let path = |name: &str| format!("/metadata/annotations/{name}");
        let side = pick(&mut self.random, &["a", "b"]);
        let patch = json!([
            {"op": "add", "path": path(WRITTEN_BY), "value": tag},
            {"op": "copy", "path": path(PATCHED_FROM), "from": "/metadata/resourceVersion"},
            {"op": "add", "path": format!("/metadata/labels/{SIDE}"), "value": side},
        ]);
        let name = self.choose_name(collection);
        self.send(&Message::new(collection, &name, Request::Patch { tag }, patch)).await;
    }

    /// Reads an object, and sends the same update of it to all servers at once.
    pub(super) async fn compete_for_update(&mut self, collection: Collection) {
        let Some(mut object) = self.get(collection).await else { return };
        let count = annotation(&object, COUNT).parse().unwrap_or(0_u64) + 1;
        object["metadata"]["annotations"][COUNT] = count.to_string().into();
        let request = Request::Update { from: resource_version(&object) };
        let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let update = Message::new(collection, &name, request, object);
        let caller = &self.traffic.caller;
        join_all((0..SERVERS).map(|server| caller.send(server, &update, self.timeout))).await;
    }

    /// Creates a custom object, and then a dependent of it, which may have a second owner.
    /// Half of these custom objects are deleted soon afterwards.
    pub(super) async fn create_family(&mut self) {
        let creation = self.random_creation(WIDGETS);
        let Some(owner) = self.send(&creation).await else { return };
        let mut references = vec![self.refer_to(WIDGETS, &owner)];
        if self.random.random_ratio(1, 3)
            && let Some((_, second)) = self.known_objects(MAPS).choose(&mut self.random)
        {
            references.push(self.refer_to(MAPS, second));
        }
        let mut creation = self.random_creation(MAPS);
        creation.body["metadata"]["ownerReferences"] = references.into();
        self.switch_server();
        self.send(&creation).await;
        if self.random.random() && self.rest(3_000).await {
            let name = owner["metadata"]["name"].as_str().unwrap_or_default();
            self.delete(WIDGETS, name, Some(uid(&owner))).await;
        }
    }

    fn refer_to(&mut self, collection: Collection, owner: &Value) -> Value {
        json!({
            "apiVersion": collection.api_version(),
            "kind": collection.kind,
            "name": owner["metadata"]["name"],
            "uid": uid(owner),
            "blockOwnerDeletion": self.random.random::<bool>(),
        })
    }
}

/// Describes a deletion, with a precondition if there is a UID.
pub(super) fn describe_deletion(collection: Collection, name: &str, uid: Option<&str>) -> Message {
    let options =
        json!({"kind": "DeleteOptions", "apiVersion": "v1", "preconditions": {"uid": uid}});
    Message::new(collection, name, Request::Delete { uid: uid.map(str::to_owned) }, options)
}
