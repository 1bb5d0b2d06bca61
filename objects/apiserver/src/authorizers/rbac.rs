//! The RBAC authorizer, which watches the caches of roles and bindings.
//!
//! Invariant: the previous rules stay in force during a quick reload of a cache. A cache that
//! cannot be reloaded grants nothing.

use std::sync::Arc;

use api_base::access::action::Action;
use api_base::access::authz::{Authorizer, KnownRules};
use api_base::access::user::User;
use api_storage::cache::{Cache, FollowEvent};
use async_trait::async_trait;
use parking_lot::RwLock;
use registry::Registry;
use resources::rbac::grants::{Grants, RbacPart};
use resources::rbac::{GROUP, VERSION};
use tokio::sync::watch;

/// Authorizes requests using RBAC roles and bindings.
#[derive(Debug)]
pub(crate) struct Rbac {
    grants: RwLock<Grants>,
    /// The RBAC kinds that are loaded.
    filled: watch::Sender<Vec<RbacPart>>,
}

impl Rbac {
    /// Creates an authorizer that does not know any roles yet.
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Rbac { grants: RwLock::default(), filled: watch::Sender::default() })
    }

    /// Watches the registry's roles and bindings forever and keeps the grants up to date.
    pub(crate) async fn follow(self: Arc<Self>, registry: Arc<Registry>) {
        let resources =
            RbacPart::ALL.map(|part| (part, registry.resource(GROUP, VERSION, part.plural())));
        let follow = resources.iter().filter_map(|(part, resource)| {
            Some(self.follow_part(*part, registry.cache(resource.as_ref()?)))
        });
        futures::future::join_all(follow).await;
    }

    async fn follow_part(&self, part: RbacPart, cache: &Cache) {
        let take = |followed| {
            match followed {
                FollowEvent::All(objects) => {
                    let mut grants = self.grants.write();
                    grants.clear(part);
                    objects.iter().for_each(|object| grants.put_cached(part, object));
                    drop(grants);
                    self.filled.send_modify(|filled| {
                        if !filled.contains(&part) {
                            filled.push(part);
                        }
                    });
                }
                FollowEvent::Put(object) => self.grants.write().put_cached(part, &object),
                FollowEvent::Gone(object) => {
                    self.grants.write().remove(part, object.relative_key())
                }
                FollowEvent::Stale => {
                    // Order: a request that misses its grant must wait, and not be forbidden.
                    self.filled.send_modify(|filled| filled.retain(|it| *it != part));
                    self.grants.write().clear(part);
                }
            }
        };
        cache.follow(take).await;
    }
}

#[async_trait]
#[outline::bodies]
impl Authorizer for Rbac {
    fn name(&self) -> &'static str {
        "rbac"
    }

    fn allows(&self, action: &Action<'_>) -> bool {
        self.grants.read().allow(action)
    }

    fn reason(&self, action: &Action<'_>) -> String {
        self.grants.read().reason(action)
    }

    fn rules(&self, user: &User, namespace: &str) -> KnownRules {
        self.grants.read().rules(user, namespace)
    }

    async fn wait_until_synced(&self) {
        let mut filled = self.filled.subscribe();
        // The sender lives as long as `self`.
        let _ = filled.wait_for(|filled| filled.len() == RbacPart::ALL.len()).await;
    }
}
