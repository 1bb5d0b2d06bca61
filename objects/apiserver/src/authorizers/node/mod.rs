//! The Node authorizer: a node may read the objects that its own pods need, and report its own
//! status and that of its pods.
//!
//! It applies only to users `system:node:NAME` in the group `system:nodes`. The NodeRestriction
//! admission plugin checks the parts that an authorizer cannot see, such as request bodies.
//!
//! Compat: the rules and messages match kube-apiserver's node authorizer.

mod relations;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use api_base::access::action::{ActedOn, Action, ActionObject};
use api_base::access::authz::{Authorizer, KnownRules, Verdict};
use api_base::access::rule::PolicyRule;
use api_base::access::user::{User, node_of};
use api_base::status::Status;
use api_storage::cache::{FollowEvent, Object, map_in_parallel, members};
use async_trait::async_trait;
use parking_lot::RwLock;
use registry::Registry;
use resources::coordination::lease::NODE_LEASE_NAMESPACE;
use resources::core::references::{self, RelatedObject};
use schema::{Value, roles};
use tokio::sync::watch;

use self::relations::{RelationEnd, Relations};

/// The resources that are watched to relate objects to nodes, as (group, resource).
const FOLLOWED: [(&str, &str); 5] = [
    ("", "pods"),
    ("", "persistentvolumes"),
    ("storage.k8s.io", "volumeattachments"),
    ("resource.k8s.io", "resourceslices"),
    ("certificates.k8s.io", "podcertificaterequests"),
];
/// The resources that the watched objects refer to.
const NAMED: [&str; 5] =
    ["secrets", "configmaps", "persistentvolumeclaims", "serviceaccounts", "resourceclaims"];
/// The reason why a node's request is denied; empty if no reason is given.
type DenialReason = Cow<'static, str>;

/// Authorizes requests from nodes.
#[derive(Debug)]
pub(crate) struct NodeAuthorizer {
    relations: RwLock<Relations>,
    /// The static rules for every node, used for requests that do not depend on a specific object.
    rules: Vec<PolicyRule>,
    filled: watch::Sender<usize>,
    /// The secret key of the fingerprints, without which a client cannot aim at a collision.
    hasher: RandomState,
}

impl NodeAuthorizer {
    /// Creates an authorizer that does not know any pods yet.
    pub(crate) fn new() -> Arc<Self> {
        let role = roles::builtin().into_iter().find(|it| it["metadata"]["name"] == "system:node");
        Arc::new(NodeAuthorizer {
            relations: RwLock::default(),
            rules: PolicyRule::from_role(&role.unwrap_or_default()),
            filled: watch::Sender::default(),
            hasher: RandomState::new(),
        })
    }

    /// Watches the registry forever and keeps the relations between objects and nodes up to date.
    pub(crate) async fn follow(self: Arc<Self>, registry: Arc<Registry>) {
        let resources =
            FOLLOWED.map(|(group, plural)| (plural, registry.resource(group, "v1", plural)));
        let nodes = &*self;
        let follow = resources.iter().filter_map(|(plural, resource)| {
            let cache = registry.cache(resource.as_ref()?);
            let mut is_filled = false;
            let take = move |followed| {
                nodes.take(plural, followed);
                if !std::mem::replace(&mut is_filled, true) {
                    nodes.filled.send_modify(|count| *count += 1);
                }
            };
            Some(cache.follow(take))
        });
        futures::future::join_all(follow).await;
    }

    fn take(&self, resource: &'static str, followed: FollowEvent) {
        let key = |object: &Object| {
            RelatedObject::new(resource, object.namespace().unwrap_or_default(), object.name())
        };
        match followed {
            FollowEvent::All(objects) => {
                let edges = map_in_parallel(&objects, |object| {
                    let parts = copy_referring_parts(object)?;
                    let edges = edges_of(resource, object, &parts);
                    Some((key(object), self.hasher.hash_one(&parts), edges))
                });
                let mut relations = self.relations.write();
                relations.clear(resource);
                for (reason, fingerprint, edges) in edges.into_iter().flatten() {
                    relations.put(reason, fingerprint, edges);
                }
            }
            FollowEvent::Put(object) => {
                let reason = key(&object);
                let Some(parts) = copy_referring_parts(&object) else {
                    return self.relations.write().remove(&reason);
                };
                // Most writes of a pod change only other parts of its status.
                let fingerprint = self.hasher.hash_one(&parts);
                if !self.relations.read().is_current(&reason, fingerprint) {
                    let edges = edges_of(resource, &object, &parts);
                    self.relations.write().put(reason, fingerprint, edges);
                }
            }
            FollowEvent::Gone(object) => self.relations.write().remove(&key(&object)),
            // The authorizer stays synced, because the requests of all users wait for that.
            // `confirm_verdict` keeps the missing relations from causing a denial.
            FollowEvent::Stale => self.relations.write().clear(resource),
        }
    }

    fn decide(&self, node: &str, action: &Action<'_>) -> Result<(), DenialReason> {
        let ActionObject::Resource(on) = action.object else {
            return self.authorize_by_rules(action);
        };
        let verb = action.verb;
        match (on.group, on.resource) {
            ("", "secrets" | "configmaps") => self.read_named(node, verb, &on),
            ("", "persistentvolumeclaims") if on.subresource == "status" => match verb {
                "update" | "patch" => self.authorize_related(node, &on),
                _ => Err("can only get/update/patch this type".into()),
            },
            ("", "persistentvolumeclaims" | "persistentvolumes")
            | ("resource.k8s.io", "resourceclaims")
            | ("storage.k8s.io", "volumeattachments") => self.get(node, verb, &on),
            ("", "serviceaccounts") => self.account(node, verb, &on),
            ("coordination.k8s.io", "leases") => lease(node, verb, &on),
            ("storage.k8s.io", "csinodes") => csi_node(node, verb, &on),
            ("resource.k8s.io", "resourceslices") => self.slice(node, verb, &on),
            ("", "nodes") => authorize_node(node, verb, &on),
            ("", "pods") => self.pod(node, verb, &on),
            ("certificates.k8s.io", "podcertificaterequests") => {
                self.certificate_request(node, verb, &on)
            }
            _ => self.authorize_by_rules(action),
        }
    }

    fn authorize_by_rules(&self, action: &Action<'_>) -> Result<(), DenialReason> {
        let allows = self.rules.iter().any(|rule| rule.allows(action));
        if allows { Ok(()) } else { Err(DenialReason::default()) }
    }

    /// Allows access if the object is related to the node, for example because a pod on the node
    /// uses it.
    fn authorize_related(&self, node: &str, on: &ActedOn<'_>) -> Result<(), DenialReason> {
        if on.name.is_empty() {
            return Err("No Object name found".into());
        }
        let mut known = NAMED.into_iter().chain(FOLLOWED.map(|(_, plural)| plural));
        let leads = known.find(|resource| *resource == on.resource).is_some_and(|resource| {
            let object = RelatedObject::new(resource, on.namespace, on.name);
            self.relations.read().leads_to(&object, node)
        });
        if leads {
            return Ok(());
        }
        Err(format!("no relationship found between node '{node}' and this object").into())
    }

    fn read_named(&self, node: &str, verb: &str, on: &ActedOn<'_>) -> Result<(), DenialReason> {
        if !["get", "list", "watch"].contains(&verb) {
            return Err("can only read resources of this type".into());
        }
        if !on.subresource.is_empty() {
            return Err("cannot read subresource".into());
        }
        if on.namespace.is_empty() {
            return Err("can only read namespaced object of this type".into());
        }
        self.authorize_related(node, on)
    }

    fn get(&self, node: &str, verb: &str, on: &ActedOn<'_>) -> Result<(), DenialReason> {
        if verb != "get" {
            return Err("can only get individual resources of this type".into());
        }
        if !on.subresource.is_empty() {
            return Err("cannot get subresource".into());
        }
        self.authorize_related(node, on)
    }

    fn account(&self, node: &str, verb: &str, on: &ActedOn<'_>) -> Result<(), DenialReason> {
        match (verb, on.subresource) {
            ("get", "") => self.read_named(node, verb, on),
            ("create", "token") if !on.name.is_empty() => self.authorize_related(node, on),
            ("create", _) if !on.name.is_empty() => {
                Err("can only create token subresource of serviceaccount".into())
            }
            _ => Err("can only create tokens for individual service accounts".into()),
        }
    }

    fn slice(&self, node: &str, verb: &str, on: &ActedOn<'_>) -> Result<(), DenialReason> {
        if !on.subresource.is_empty() {
            return Err("cannot authorize ResourceSlice subresources".into());
        }
        match verb {
            "create" => Ok(()),
            "get" | "update" | "patch" | "delete" => self.authorize_related(node, on),
            "watch" | "list" | "deletecollection" if selects_node(on, node) => Ok(()),
            "watch" | "list" | "deletecollection" => Err("can only list/watch/deletecollection \
                resourceslices with nodeName field selector"
                .into()),
            _ => {
                Err("only the following verbs are allowed for a ResourceSlice: get, watch, list, \
                create, update, patch, delete, deletecollection"
                    .into())
            }
        }
    }

    fn pod(&self, node: &str, verb: &str, on: &ActedOn<'_>) -> Result<(), DenialReason> {
        match (on.subresource, verb) {
            ("", "get") => self.get(node, verb, on),
            ("", "list" | "watch") if selects_node(on, node) => Ok(()),
            ("", "list" | "watch") if !on.name.is_empty() => self.authorize_related(node, on),
            ("", "list" | "watch") => {
                Err("can only list/watch pods with spec.nodeName field selector".into())
            }
            ("", "create" | "delete") | ("status", "update" | "patch") | ("eviction", "create") => {
                Ok(())
            }
            _ => Err(DenialReason::default()),
        }
    }

    fn certificate_request(
        &self,
        node: &str,
        verb: &str,
        on: &ActedOn<'_>,
    ) -> Result<(), DenialReason> {
        if !on.subresource.is_empty() {
            let reason = "nodes may not access the status subresource of PodCertificateRequests";
            return Err(reason.into());
        }
        match verb {
            "create" => Ok(()),
            "get" => self.authorize_related(node, on),
            "list" | "watch" if selects_node(on, node) => Ok(()),
            "list" | "watch" => Err("can only list/watch podcertificaterequests with nodeName \
                field selector"
                .into()),
            _ => Err(format!("nodes may not {verb} podcertificaterequests").into()),
        }
    }
}

/// Awaits the authorizers' verdict on an action.
///
/// *Errors*: 503 if a node was not allowed an object whose relation to it is unknown.
pub(crate) async fn confirm_verdict(
    registry: &Registry,
    action: &Action<'_>,
    verdict: impl Future<Output = Result<Verdict, Status>>,
) -> Result<Verdict, Status> {
    // The relations can be lost or reloaded while the authorizers decide.
    let was_unknown = is_relation_unknown(registry, action);
    let verdict = verdict.await?;
    if verdict.is_allowed || !(was_unknown || is_relation_unknown(registry, action)) {
        return Ok(verdict);
    }
    Err(Status::unavailable("this server has not loaded the objects that give a node its access"))
}

fn is_relation_unknown(registry: &Registry, action: &Action<'_>) -> bool {
    let ActionObject::Resource(on) = action.object else { return false };
    let is_source = |plural: &str| match on.resource {
        "secrets" | "persistentvolumes" => matches!(plural, "pods" | "persistentvolumes"),
        named if NAMED.contains(&named) => plural == "pods",
        other => plural == other,
    };
    let sources = FOLLOWED.into_iter().filter(|(_, plural)| is_source(plural));
    let mut sources = sources.filter_map(|(group, plural)| registry.resource(group, "v1", plural));
    node_of(action.user).is_some()
        && !on.name.is_empty()
        && sources.any(|it| registry.cache(&it).has_stale_follower())
}

/// Returns whether the request's field selector restricts it to the objects of this node.
fn selects_node(on: &ActedOn<'_>, node: &str) -> bool {
    on.fields.iter().any(|it| it.equal && it.field == "spec.nodeName" && it.value == node)
}

fn lease(node: &str, verb: &str, on: &ActedOn<'_>) -> Result<(), DenialReason> {
    if !["get", "create", "update", "patch", "delete"].contains(&verb) {
        return Err("can only get, create, update, patch, or delete a node lease".into());
    }
    if on.namespace != NODE_LEASE_NAMESPACE {
        let reason =
            format!("can only access leases in the {NODE_LEASE_NAMESPACE:?} system namespace");
        return Err(reason.into());
    }
    if verb != "create" && on.name != node {
        let reason = "can only access node lease with the same name as the requesting node";
        return Err(reason.into());
    }
    Ok(())
}

fn csi_node(node: &str, verb: &str, on: &ActedOn<'_>) -> Result<(), DenialReason> {
    match on.subresource {
        "" if !["get", "create", "update", "patch", "delete"].contains(&verb) => {
            Err("can only get, create, update, patch, or delete a CSINode".into())
        }
        "" if verb != "create" && on.name != node => {
            Err("can only access CSINode with the same name as the requesting node".into())
        }
        "" => Ok(()),
        "status" => Err("CSINode status access requires CSIVolumeHealth feature".into()),
        _ => Err("cannot authorize CSINode subresources".into()),
    }
}

fn authorize_node(node: &str, verb: &str, on: &ActedOn<'_>) -> Result<(), DenialReason> {
    match (on.subresource, verb) {
        ("", "create" | "update" | "patch") | ("status", "update" | "patch") => Ok(()),
        ("", "get" | "list" | "watch") => match on.name {
            name if name == node => Ok(()),
            "" => {
                Err(format!("node '{node}' cannot read all nodes, only its own Node object").into())
            }
            other => {
                Err(format!("node '{node}' cannot read '{other}', only its own Node object").into())
            }
        },
        _ => Err(DenialReason::default()),
    }
}

/// Returns the JSON of the parts of an object that its edges depend on, or `None` if it has none.
fn copy_referring_parts(object: &Object) -> Option<Vec<u8>> {
    if object.field("spec.nodeName") == Some("") {
        return None;
    }
    let json = object.json();
    let top = members(&json, 0)?;
    let find = |name: &str| top.iter().find(|it| it.name == name.as_bytes());
    let mut parts = [b"{", &json[find("spec")?.whole.clone()]].concat();
    for (section, names) in references::FIELDS_OUTSIDE_SPEC {
        let inner = find(section).and_then(|it| members(&json, it.value.start)).unwrap_or_default();
        let kept =
            inner.into_iter().filter(|it| names.iter().any(|name| name.as_bytes() == it.name));
        parts.extend(format!(",\"{section}\":{{").bytes());
        parts.extend(Vec::from_iter(kept.map(|it| &json[it.whole])).join(&b','));
        parts.push(b'}');
    }
    parts.push(b'}');
    Some(parts)
}

/// Returns the edges that an object adds to the graph from objects to nodes.
fn edges_of(
    resource: &'static str,
    object: &Object,
    parts: &[u8],
) -> Vec<(RelatedObject, RelationEnd)> {
    registry::parse_counter("node_authorizer", resource).inc();
    // Parsing cannot fail, because a cache holds only valid JSON.
    let value: Value = serde_json::from_slice(parts).unwrap_or_default();
    let own = RelatedObject::new(resource, object.namespace().unwrap_or_default(), object.name());
    if resource == "persistentvolumes" {
        let Some((claim, secrets)) = references::of_persistent_volume(&value) else {
            return Vec::new();
        };
        let secrets = secrets.into_iter().map(|secret| (secret, RelationEnd::Object(own.clone())));
        return secrets.chain([(own.clone(), RelationEnd::Object(claim))]).collect();
    }
    let Some(node) = value["spec"]["nodeName"].as_str().filter(|node| !node.is_empty()) else {
        return Vec::new();
    };
    let mut needed = vec![own];
    if resource == "pods" {
        needed.extend(references::of_pod(&value));
    }
    let node = RelationEnd::Node(node.into());
    needed.into_iter().map(|object| (object, node.clone())).collect()
}

#[async_trait]
#[outline::bodies]
impl Authorizer for NodeAuthorizer {
    fn name(&self) -> &'static str {
        "node"
    }

    fn allows(&self, action: &Action<'_>) -> bool {
        node_of(action.user)
            .is_some_and(|node| !node.is_empty() && self.decide(node, action).is_ok())
    }

    fn reason(&self, action: &Action<'_>) -> String {
        match node_of(action.user) {
            None => String::new(),
            Some("") => {
                format!("unknown node for user {}", api_base::status::quoted(&action.user.name))
            }
            Some(node) => self.decide(node, action).err().unwrap_or_default().into_owned(),
        }
    }

    fn rules(&self, user: &User, _: &str) -> KnownRules {
        if node_of(user).is_none() {
            return KnownRules::default();
        }
        let reason = "node authorizer does not support user rule resolution";
        KnownRules { errors: vec![reason.to_owned()], is_incomplete: true, ..KnownRules::default() }
    }

    async fn wait_until_synced(&self) {
        let mut filled = self.filled.subscribe();
        // The sender lives as long as `self`.
        let _ = filled.wait_for(|count| *count >= FOLLOWED.len()).await;
    }
}
