//! Writes the EndpointSlices of a Service, for both the EndpointSlice controller and the mirroring
//! controller.
//!
//! Invariant: slices are planned only once the informer shows all earlier writes for the Service,
//! so that no slice is created twice. If a write is stored late, the spare slice is deleted.

mod packing;

use std::sync::Arc;

use controller_runtime::api::Api;
use controller_runtime::api::requests::{create, delete, update};
use controller_runtime::context::Context;
use controller_runtime::controller::on_change;
use controller_runtime::error::{
    Error, is_conflict, is_namespace_terminating, is_not_found, message_of,
};
use controller_runtime::informer::Informer;
use controller_runtime::informer::lookup::{Lookup, both_states};
use controller_runtime::key::ObjectKey;
use controller_runtime::objects::ownership::is_being_deleted;
use controller_runtime::objects::selector::Labels;
use controller_runtime::queue::Queue;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::ListParams;
use kube::{Client, ResourceExt};

use crate::own_writes::OwnWrites;
use packing::SlicePlan;

pub(super) use packing::EndpointGroup;

const SERVICE_NAME: &str = "kubernetes.io/service-name";
const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// The annotation with the time of the change that caused a write. kube-proxy uses it to measure
/// its latency.
pub(super) const TRIGGER_TIME: &str = "endpoints.kubernetes.io/last-change-trigger-time";

/// The metadata that all slices of a Service share.
#[derive(Debug, Default)]
pub(super) struct SliceTemplate {
    pub(super) owner: OwnerReference,
    /// Whether new slices may be created. This is false while the owner is being deleted, because
    /// the garbage collector would delete them.
    pub(super) may_create: bool,
    pub(super) labels: Labels,
    /// The annotations for the slices. `None` leaves existing annotations unchanged.
    pub(super) annotations: Option<Labels>,
    pub(super) trigger_time: Option<String>,
}

pub(super) struct SliceWriter {
    client: Client,
    /// The value of the `managed-by` label that identifies this controller's slices.
    manager: &'static str,
    size_max: usize,
    slices: Informer<EndpointSlice>,
    by_service: Lookup<EndpointSlice>,
    written: OwnWrites,
}

impl SliceWriter {
    /// Creates a writer that adds a Service to `queue` whenever one of its slices changes.
    pub(super) fn new(
        context: &Context,
        manager: &'static str,
        size_max: usize,
        queue: &Queue<ObjectKey>,
    ) -> Arc<Self> {
        let slices = context.informer();
        let by_service = Lookup::new(&slices, |slice| {
            Vec::from_iter(service_of(slice).map(|key| key.to_string()))
        });
        let client = context.client.clone();
        let writer = Arc::new(Self {
            client,
            manager,
            size_max,
            slices: slices.clone(),
            by_service,
            written: OwnWrites::default(),
        });
        let queue = queue.clone();
        on_change(&slices, &writer, move |it, change| {
            for service in
                both_states(change).filter(|slice| it.manages(slice)).filter_map(service_of)
            {
                // Mark the write as observed now, in case the slice is deleted before the next
                // reconciliation.
                it.unseen_write(&service, std::slice::from_ref(change.object()));
                queue.add(service);
            }
        });
        writer
    }

    fn manages(&self, slice: &EndpointSlice) -> bool {
        slice.labels().get(MANAGED_BY).is_some_and(|by| by == self.manager)
    }

    fn unseen_write(&self, service: &ObjectKey, seen: &[Arc<EndpointSlice>]) -> Option<ObjectKey> {
        self.written
            .unseen(service, |key| seen.iter().find(|it| it.name_any() == key.name).cloned())
    }

    async fn check_unknown_outcomes(&self, service: &ObjectKey) -> Result<(), Error> {
        let live = async {
            let api = Api::<EndpointSlice>::namespaced(self.client.clone(), &service.namespace);
            let labels = format!("{SERVICE_NAME}={},{MANAGED_BY}={}", service.name, self.manager);
            api.list_metadata(&ListParams::default().labels(&labels)).await
        };
        self.written.check_unknown_outcomes(service, live, |key| self.slices.get(key)).await
    }

    /// Drops the state of a deleted Service.
    pub(super) fn forget(&self, service: &ObjectKey) {
        self.written.forget(service);
    }

    /// Creates, updates and deletes the Service's slices so that they hold exactly `groups`.
    pub(super) async fn write(
        &self,
        service: &ObjectKey,
        mut template: SliceTemplate,
        groups: Vec<EndpointGroup>,
    ) -> Result<(), Error> {
        self.check_unknown_outcomes(service).await?;
        // Order: read the slices after the check for unobserved writes. Otherwise they could be
        // older than the slices that were checked.
        if let Some(slice) = self.unseen_write(service, &self.by_service.get(&service.to_string()))
        {
            return Err(Error::Behind(slice.to_string()));
        }
        let slices = self.by_service.get(&service.to_string()).into_iter();
        let (mut spare, orphans): (Vec<_>, Vec<_>) = slices
            .filter(|slice| self.manages(slice) && !is_being_deleted(&slice.metadata))
            .partition(|slice| {
                slice.owner_references().iter().any(|it| it.uid == template.owner.uid)
            });
        template.labels.insert(SERVICE_NAME.into(), service.name.clone());
        template.labels.insert(MANAGED_BY.into(), self.manager.into());
        for plan in packing::pack(groups, &mut spare, self.size_max) {
            let Some(slice) = template.slice(service, plan) else { continue };
            let result = match slice.metadata.name {
                Some(_) => update(&self.client, &slice).await,
                None => create(&self.client, &slice).await,
            };
            match result {
                Ok(written) => self.written.wrote(service, &written),
                Err(error) if is_namespace_terminating(&error) => return Ok(()),
                Err(error) if is_not_found(&error) => return Err(Error::Behind(slice.name_any())),
                Err(error) => {
                    self.written.failed(service, &error);
                    let action =
                        slice.metadata.name.map_or("create".into(), |it| format!("update {it}"));
                    return Err(describe_failure(&action, service, error));
                }
            }
        }
        // A stale slice still routes traffic, so one failed deletion must not stop the others.
        let mut outcome = Ok(());
        for slice in spare.into_iter().chain(orphans) {
            let action = format!("delete {}", slice.name_any());
            let deleted = delete(&self.client, &*slice).await;
            outcome = outcome.and(deleted.map_err(|it| describe_failure(&action, service, it)));
        }
        outcome
    }
}

impl SliceTemplate {
    /// Builds the slice to write for a plan. Returns `None` if the slice is up to date or may not
    /// be created.
    fn slice(&self, service: &ObjectKey, plan: SlicePlan) -> Option<EndpointSlice> {
        let is_current = |old: &EndpointSlice| {
            *old.labels() == self.labels
                && self.annotations.as_ref().is_none_or(|it| it == old.annotations())
        };
        let mut metadata = match &plan.old {
            Some(old) if plan.is_unchanged() && is_current(old) => return None,
            Some(old) => old.metadata.clone(),
            None if !self.may_create => return None,
            None => ObjectMeta {
                generate_name: Some(format!("{}-", service.name)),
                namespace: Some(service.namespace.clone()),
                owner_references: Some(vec![self.owner.clone()]),
                ..ObjectMeta::default()
            },
        };
        metadata.labels = Some(self.labels.clone());
        metadata.annotations = self.annotations.clone().or(metadata.annotations);
        annotate(&mut metadata, TRIGGER_TIME, self.trigger_time.clone());
        let EndpointGroup { family, ports, endpoints } = plan.content;
        Some(EndpointSlice {
            metadata,
            address_type: family,
            ports: Some(ports).filter(|list| !list.is_empty()),
            endpoints: Some(endpoints).filter(|list| !list.is_empty()),
        })
    }
}

/// Adds the failed action to an error, unless the error is a conflict, which is only retried.
fn describe_failure(action: &str, service: &ObjectKey, error: kube::Error) -> Error {
    if is_conflict(&error) {
        return error.into();
    }
    let cause = message_of(&error);
    Error::Object(format!("failed to {action} EndpointSlice for Service {service}: {cause}"))
}

/// Sets an annotation, or removes it if `value` is `None`.
pub(super) fn annotate(metadata: &mut ObjectMeta, key: &str, value: Option<String>) {
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.remove(key);
    annotations.extend(value.map(|value| (key.to_owned(), value)));
}

fn service_of(slice: &EndpointSlice) -> Option<ObjectKey> {
    Some(ObjectKey::new(slice.namespace()?, slice.labels().get(SERVICE_NAME)?))
}
