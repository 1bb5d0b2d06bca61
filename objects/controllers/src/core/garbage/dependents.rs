//! Finds the dependents of an owner that is being deleted, including those that no watch can show.

use std::sync::Arc;
use std::time::Duration;

use controller_runtime::api::discovery::{ResourceType, definitions_api};
use controller_runtime::error::{Error, is_not_found};
use futures::future::join_all;
use kube::api::ListParams;
use tokio::time::timeout;

use super::Collector;
use super::graph::ObservedObject;
use super::monitors::Monitor;

/// The time for which an unresponsive extension server or webhook can hold up a worker.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// The dependents of one owner.
pub(super) struct OwnerDependents {
    /// The dependents from the graph, except those of the resources that were listed.
    pub(super) watched: Vec<Arc<ObservedObject>>,
    /// The dependents from live lists. No event will report their changes.
    pub(super) listed: Vec<Arc<ObservedObject>>,
    /// The error of a resource that could be neither watched nor listed.
    pub(super) list_error: Option<Error>,
}

impl Collector {
    /// Returns the dependents of an owner, listing each resource whose watch does not work.
    pub(super) async fn find_dependents(&self, owner: &ObservedObject) -> OwnerDependents {
        // Order: check the watches before reading the graph, because one may recover in between.
        let mut unwatched: Vec<_> =
            self.monitors.lock().values().filter_map(Monitor::unwatched_resource).collect();
        unwatched.retain(|it| it.namespaced || owner.namespace.is_empty());
        let lists: Vec<_> = unwatched
            .iter()
            .map(|it| timeout(LIST_TIMEOUT, self.list_dependents(it, owner)))
            .collect();
        let lists = join_all(lists).await;
        let watched = self.graph.lock().dependents_of(owner);
        let mut found = OwnerDependents { watched, listed: Vec::new(), list_error: None };
        for (resource, list) in unwatched.iter().zip(lists) {
            let name = resource.dotted();
            let cause = match list {
                Ok(Ok(listed)) => {
                    found.watched.retain(|it| it.resource.dotted() != name);
                    found.listed.extend(listed);
                    continue;
                }
                Ok(Err(error)) => error.message(),
                Err(elapsed) => elapsed.to_string(),
            };
            found.list_error = Some(Error::Object(format!("cannot list {name}: {cause}")));
        }
        found
    }

    async fn list_dependents(
        &self,
        resource: &Arc<ResourceType>,
        owner: &ObservedObject,
    ) -> Result<Vec<Arc<ObservedObject>>, Error> {
        let api = resource.objects(&self.client, &owner.namespace);
        let list = api.list_metadata(&ListParams::default()).await;
        if list.as_ref().is_err_and(is_not_found)
            && resource.is_custom
            && definitions_api(&self.client).find_metadata(&resource.dotted()).await?.is_none()
        {
            return Ok(Vec::new());
        }
        let all = list?.into_iter().filter_map(|it| ObservedObject::new(resource, &it));
        Ok(all.filter(|it| it.owners.iter().any(|o| o.uid == owner.uid)).map(Arc::new).collect())
    }
}
