//! Keeps the aggregator's table of extension servers in sync with the APIServices that reference a
//! Service.
//!
//! Invariant: each extension server is checked by its own task, so a hung server does not delay the
//! checks of other servers.

use std::collections::HashMap;
use std::sync::Arc;

use api_base::calls::{Relay, ServicePort};
use api_base::tables::read::{integer, is_condition_true, text};
use api_storage::cache::{FollowEvent, Object};
use parking_lot::Mutex;
use registry::Registry;
use registry::system_objects::SystemObjects;
use schema::Value;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;

use super::availability::{self, SERVICE_LABEL};
use crate::aggregation::priorities::{Priorities, REGISTRATION_GROUP};
use crate::aggregation::{Aggregator, Extension, ExtensionFindings, ExtensionServer};

/// The task that checks one extension server. Dropping this value aborts the task.
struct CheckTask {
    uid: String,
    spec: Value,
    wake: Arc<Notify>,
    task: JoinHandle<()>,
}

impl Drop for CheckTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct CheckTasks {
    registry: Arc<Registry>,
    aggregator: Arc<Aggregator>,
    by_name: Mutex<HashMap<String, CheckTask>>,
}

/// Keeps the aggregator's table in sync forever. Signals `ready` once the table contains the
/// APIServices that existed at startup.
pub(crate) async fn run_controller(
    registry: Arc<Registry>,
    aggregator: Arc<Aggregator>,
    ready: oneshot::Sender<()>,
) {
    let [Some(registered), Some(services), Some(slices)] = [
        (REGISTRATION_GROUP, "apiservices"),
        ("", "services"),
        ("discovery.k8s.io", "endpointslices"),
    ]
    .map(|(group, plural)| SystemObjects::for_resource(&registry, group, plural)) else {
        return;
    };
    let tasks =
        CheckTasks { registry: Arc::clone(&registry), aggregator, by_name: Mutex::default() };
    let mut ready = Some(ready);
    tokio::join!(
        registered.cache().follow(|change| {
            tasks.handle_event(change);
            ready.take().map(|ready| ready.send(()));
        }),
        services.cache().follow(|change| tasks.wake(&change, Object::name)),
        slices.cache().follow(|change| tasks.wake(&change, service_of_slice)),
    );
}

fn service_of_slice(slice: &Object) -> &str {
    slice.labels().get(SERVICE_LABEL).unwrap_or_default()
}

impl CheckTasks {
    fn handle_event(&self, change: FollowEvent) {
        match change {
            FollowEvent::Put(object) => self.put(&object),
            FollowEvent::Gone(object) => self.remove(object.name()),
            // The known extension servers stay reachable.
            FollowEvent::Stale => {}
            FollowEvent::All(objects) => {
                let mut gone: Vec<String> = self.by_name.lock().keys().cloned().collect();
                gone.retain(|name| objects.iter().all(|object| object.name() != name));
                gone.iter().for_each(|name| self.remove(name));
                objects.iter().for_each(|object| self.put(object));
            }
        }
    }

    fn put(&self, object: &Object) {
        let value: Value = serde_json::from_slice(&object.json()).unwrap_or_default();
        let (name, uid, spec) = (object.name(), object.uid(), &value["spec"]);
        // The core group and `apiregistration.k8s.io` always stay local. Otherwise an operator
        // could not remove a misconfigured APIService.
        if spec["service"].is_null() || matches!(text(spec, "group"), "" | REGISTRATION_GROUP) {
            return self.remove(name);
        }
        let mut tasks = self.by_name.lock();
        if tasks.get(name).is_some_and(|task| task.uid == uid && task.spec == *spec) {
            return;
        }
        let extension = self.build_extension(name, &value);
        self.aggregator.set(name, Some(&extension));
        let (registry, aggregator) = (Arc::clone(&self.registry), Arc::clone(&self.aggregator));
        let wake = Arc::new(Notify::new());
        let checks = availability::run_checks(registry, aggregator, extension, Arc::clone(&wake));
        let task = tokio::spawn(checks);
        tasks.insert(name.into(), CheckTask { uid: uid.into(), spec: spec.clone(), wake, task });
    }

    fn remove(&self, name: &str) {
        if self.by_name.lock().remove(name).is_some() {
            self.aggregator.set(name, None);
        }
    }

    /// Builds the aggregator's entry for an APIService. Until its first check, the entry keeps its
    /// previous findings, or else takes its availability from the stored condition.
    fn build_extension(&self, name: &str, object: &Value) -> Extension {
        let spec = &object["spec"];
        let service = ServicePort {
            namespace: text(spec, "service.namespace").to_owned(),
            name: text(spec, "service.name").to_owned(),
            port: u16::try_from(integer(spec, "service.port")).unwrap_or(443),
        };
        let bundle = values::base64::decode(text(spec, "caBundle")).unwrap_or_default();
        let bundle = (spec["insecureSkipTLSVerify"] != true).then_some(&bundle[..]);
        let relay = Relay::new(service, bundle, self.aggregator.identity.clone());
        let server = ExtensionServer::new(text(spec, "group"), text(spec, "version"), relay);
        let before = self.aggregator.extensions().get(name).map(|it| Arc::clone(&it.findings));
        let is_available = is_condition_true(object, "Available");
        let from_condition = || Arc::new(ExtensionFindings { is_available, ..Default::default() });
        let priorities = Priorities {
            group: integer(spec, "groupPriorityMinimum"),
            version: integer(spec, "versionPriority"),
        };
        Extension {
            server: Arc::new(server),
            priorities,
            findings: before.unwrap_or_else(from_condition),
        }
    }

    /// Triggers an immediate check of the extension servers whose Service or endpoints changed.
    fn wake(&self, change: &FollowEvent, service_of: fn(&Object) -> &str) {
        let is_affected = |task: &&CheckTask| match change {
            FollowEvent::All(_) => true,
            FollowEvent::Stale => false,
            FollowEvent::Put(object) | FollowEvent::Gone(object) => {
                object.namespace() == Some(text(&task.spec, "service.namespace"))
                    && service_of(object) == text(&task.spec, "service.name")
            }
        };
        self.by_name.lock().values().filter(is_affected).for_each(|task| task.wake.notify_one());
    }
}
