//! Creates, repairs and deletes the pods of a StatefulSet, with an event for each.

use std::sync::Arc;

use controller_runtime::api::{Api, requests};
use controller_runtime::error::{Error, is_already_exists, is_namespace_terminating};
use controller_runtime::key::ObjectKey;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{DeleteParams, Preconditions};

use super::{StatefulSets, identity};
use crate::pod_control::{CALLS_MAX, slow_start};

impl StatefulSets {
    pub(super) async fn create_pod(&self, set: &StatefulSet, pod: Pod) -> Result<(), Error> {
        if self.has_expiring_claim(set, &pod).await? {
            // The StatefulSet is queued again when the old claim has been deleted.
            return Ok(());
        }
        if let Err(error) = self.create_claims(set, &pod).await {
            return self.report(set, "Create", &pod, Err(error));
        }
        self.set_claim_owners(set, &pod).await?;
        let key = ObjectKey::of(set);
        self.own.expectations.expect_creations(&key, set.uid(), 1);
        let result = requests::create(&self.own.client, &pod).await.map(drop);
        if result.as_ref().is_err_and(|error| !self.own.keep_expecting(&key, error)) {
            self.own.expectations.creation_seen(&key);
        }
        match result {
            Err(error) if is_already_exists(&error) => Err(error.into()),
            Err(error) if is_namespace_terminating(&error) => Ok(()),
            result => self.report(set, "Create", &pod, result.map_err(Error::from)),
        }
    }

    pub(super) async fn repair_pod(&self, set: &StatefulSet, pod: &Pod) -> Result<(), Error> {
        let result = match (self.set_claim_owners(set, pod).await, identity::repair_patch(set, pod))
        {
            (Ok(false), None) => return Ok(()),
            (Ok(_), Some(patch)) => {
                if patch.get("spec").is_some()
                    && let Err(error) = self.create_claims(set, pod).await
                {
                    return self.report(set, "Update", pod, Err(error));
                }
                requests::patch(&self.own.client, pod, patch).await.map_err(Error::from)
            }
            (result, _) => result.map(drop),
        };
        self.report(set, "Update", pod, result)
    }

    pub(super) async fn delete_pods(
        &self,
        set: &StatefulSet,
        pods: &[Arc<Pod>],
    ) -> Result<(), Error> {
        slow_start(0..pods.len(), CALLS_MAX, |at| self.delete_pod(set, pods[at].clone())).await.1
    }

    async fn delete_pod(&self, set: &StatefulSet, pod: Arc<Pod>) -> Result<(), Error> {
        let key = ObjectKey::of(set);
        self.own.expectations.expect_deletions(&key, set.uid(), pod.uid());
        let same_pod = Preconditions { uid: pod.uid(), resource_version: None };
        let api = Api::<Pod>::namespaced(self.own.client.clone(), &key.namespace);
        let result =
            api.delete(&pod.name_any(), &DeleteParams::default().preconditions(same_pod)).await;
        // If another client deleted the pod first, the expected watch event has already passed.
        let cached = self.pods.get(&ObjectKey::of(&*pod));
        let is_rejected = result.as_ref().is_err_and(|error| !self.own.keep_expecting(&key, error));
        if is_rejected || cached.is_none_or(|pod| pod.metadata.deletion_timestamp.is_some()) {
            self.own.expectations.deletion_seen(&key, &pod.uid().unwrap_or_default());
        }
        match api.ignore_if_gone(&pod.metadata, result).await {
            Ok(None) => Ok(()),
            result => self.report(set, "Delete", &pod, result.map(drop).map_err(Error::from)),
        }
    }

    /// Records the result as an event and returns it.
    fn report(
        &self,
        set: &StatefulSet,
        verb: &str,
        pod: &Pod,
        result: Result<(), Error>,
    ) -> Result<(), Error> {
        let action = format!("{verb} Pod {} in StatefulSet {}", pod.name_any(), set.name_any());
        let recorder = &self.own.recorder;
        match &result {
            Ok(()) => recorder.normal(set, &format!("Successful{verb}"), action + " successful"),
            Err(error) if error.is_conflict() => {}
            Err(error) => {
                let message = format!("{action} failed error: {}", error.message());
                recorder.warning(set, &format!("Failed{verb}"), message);
            }
        }
        result
    }
}
