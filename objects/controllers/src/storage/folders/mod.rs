//! The provisioner `engram.dev/folders`: a volume is a folder on the node of its first pod.
//!
//! The controller creates the volumes, and each node ([`serve_node`]) creates and removes its own
//! folders. They communicate through annotations on the Node, so a node needs only a kubelet's
//! permissions: `folders.engram.dev/VOLUME` is `create` or `delete`, and the node appends `: done`
//! or the error.
//!
//! Invariant: a node never takes a path from the API, only a name below its own root.

mod claims;
mod on_node;
mod volumes;

use std::sync::Arc;

use controller_runtime::context::Context;
use controller_runtime::controller::{all_synced, on_change, queue_changes, reconcile_keys};
use controller_runtime::informer::{Change, Informer};
use controller_runtime::key::ObjectKey;
use controller_runtime::queue::Queue;
use controller_runtime::recorder::Recorder;
use futures::FutureExt;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::{Client, ResourceExt};

pub use on_node::serve_node;

/// The provisioner name to use in a StorageClass.
pub const PROVISIONER: &str = "engram.dev/folders";
/// The node annotation with the folder that holds the node's volumes.
const ROOT: &str = "engram.dev/folders-root";
/// The prefix of the node annotations that carry tasks. The volume's name follows the prefix.
const TASK_PREFIX: &str = "folders.engram.dev/";
const CREATE: &str = "create";
const DELETE: &str = "delete";
const DONE: &str = "done";
/// The volume annotation with the node that holds the volume's folder.
const NODE: &str = "engram.dev/folder-node";
/// The annotation that a volume has until its folder exists.
const PENDING: &str = "engram.dev/folder-pending";
/// The finalizer that keeps a volume until its folder is reclaimed.
const FINALIZER: &str = "engram.dev/folder";

/// Runs the folder provisioner until shutdown.
pub async fn run(context: Context) {
    let it = Arc::new(FolderProvisioner {
        client: context.client.clone(),
        node_client: context.client_of("node-controller"),
        recorder: context.recorder(PROVISIONER),
        claims: context.informer(),
        classes: context.informer(),
        nodes: context.informer(),
        volumes: context.informer(),
        queue: Queue::new(),
    });
    if !all_synced!(context, it.claims, it.classes, it.nodes, it.volumes) {
        return;
    }
    queue_changes(&it.claims, &it.queue, |change| claims::needs_folder(change.object()));
    queue_changes(&it.volumes, &it.queue, |it| it.object().annotations().contains_key(NODE));
    on_change(&it.nodes, &it, FolderProvisioner::node_changed);
    reconcile_keys(&context, "folder-provisioner", 1, &it.queue, &it, |it, key| {
        match key.namespace.is_empty() {
            true => it.reconcile_volume(key).boxed(),
            false => it.reconcile_claim(key).boxed(),
        }
    })
    .await;
}

struct FolderProvisioner {
    client: Client,
    node_client: Client,
    recorder: Recorder,
    claims: Informer<PersistentVolumeClaim>,
    classes: Informer<StorageClass>,
    nodes: Informer<Node>,
    volumes: Informer<PersistentVolume>,
    /// The keys of the claims and volumes to reconcile. A volume's key has no namespace.
    queue: Queue<ObjectKey>,
}

impl FolderProvisioner {
    fn node_changed(&self, change: &Change<Node>) {
        tasks(change.object()).for_each(|(volume, _)| self.queue.add(ObjectKey::new("", volume)));
    }
}

/// Returns the volume names in a node's task annotations, each with its task or the task's result.
fn tasks(node: &Node) -> impl Iterator<Item = (&str, &str)> {
    let annotations = node.annotations().iter();
    annotations.filter_map(|(key, task)| Some((key.strip_prefix(TASK_PREFIX)?, task.as_str())))
}
