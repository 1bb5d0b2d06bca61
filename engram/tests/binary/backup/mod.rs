//! Tests the backup archive, and the past of a Kubernetes cluster.

mod bucket;
mod cluster;
mod fork;
mod past;
mod past_access;
mod store;
mod undelete;
mod workloads;

use std::path::Path;

use crate::cluster::rig::wait_until;
use crate::kubernetes::Kubectl;
use crate::shell::{CREDENTIALS, Shell, assert_lines, identity};
use crate::support::{Process, command, free_ports};

impl Shell {
    /// Starts `engram dev --history`, and waits for its first snapshot.
    async fn dev(&self) -> (Process, Kubectl) {
        let (dev, _) = Process::dev(&self.path("dev"), free_ports(), &["--history"]).await;
        self.until("backup list dev/n1/archive", "TIMELINE").await;
        (dev, Kubectl::find(&self.path("dev/kubeconfig")))
    }
}

fn now() -> String {
    archive::format_time(archive::now_ms())
}

async fn apply(kubectl: &Kubectl, manifest: &str) {
    let (code, text) = kubectl.apply(manifest).await;
    assert_eq!(code, 0, "{text}");
}

/// Defines the kind Widget, and creates the Widget `w`.
async fn create_widget(kubectl: &Kubectl) {
    let definition = "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
        metadata: {name: widgets.example.com}, spec: {group: example.com, scope: Namespaced,
        names: {plural: widgets, kind: Widget}, versions: [{name: v1, served: true, storage: true,
        schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}";
    apply(kubectl, definition).await;
    kubectl.ok("wait --for=condition=Established crd/widgets.example.com").await;
    apply(kubectl, "{apiVersion: example.com/v1, kind: Widget, metadata: {name: w}, size: 7}")
        .await;
}
