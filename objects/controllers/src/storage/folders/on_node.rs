//! The node's side of the folder provisioner: creates and removes folders as requested by the
//! annotations on its Node.

use std::fs::{self, DirBuilder, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use controller_runtime::api::Api;
use controller_runtime::api::paths::field_equals;
use controller_runtime::api::requests::patch;
use controller_runtime::informer::reflector::{Update, follow};
use k8s_openapi::api::core::v1::Node;
use kube::api::WatchParams;
use kube::{Client, ResourceExt};
use serde_json::{Map, Value, json};
use tokio_util::sync::CancellationToken;

use super::volumes::RETRY_PERIOD;
use super::{CREATE, DELETE, DONE, ROOT, TASK_PREFIX, tasks};

/// Manages the volume folders of one node in `root`, an absolute path, until `shutdown`. The client
/// needs the permissions of that node's kubelet.
pub async fn serve_node(
    client: Client,
    node_name: String,
    root: PathBuf,
    shutdown: CancellationToken,
) {
    let (sender, mut latest) = tokio::sync::watch::channel(None::<Node>);
    let selector = WatchParams::default().fields(&field_equals("metadata.name", &node_name));
    let watch = follow(Api::all(client.clone()), selector, shutdown, move |update| {
        sender.send_replace(match update {
            Update::Restarted(mut nodes) => nodes.pop(),
            Update::Applied(node) => Some(node),
            Update::Deleted(_) => None,
        });
    });
    let work = async {
        // The timeout retries failed tasks and failed writes of their results.
        while !matches!(tokio::time::timeout(RETRY_PERIOD, latest.changed()).await, Ok(Err(_))) {
            let Some(node) = latest.borrow_and_update().clone() else { continue };
            let changes = do_tasks(&node, &root).await;
            if changes.is_empty() {
                continue;
            }
            // The resource version prevents a result from overwriting a newer task.
            let metadata =
                json!({"resourceVersion": node.resource_version(), "annotations": changes});
            if let Err(error) = patch(&client, &node, json!({"metadata": metadata})).await {
                tracing::info!(%error, "failed to report folder results; will retry");
            }
        }
    };
    tokio::select! {
        () = watch => {}
        () = work => {}
    }
}

/// Performs the node's pending tasks, and returns the annotations that must change.
async fn do_tasks(node: &Node, root: &Path) -> Map<String, Value> {
    let mut changes = Map::new();
    changes.insert(ROOT.to_owned(), root.to_string_lossy().into());
    let tasks: Vec<_> = tasks(node).collect();
    for (volume, text) in tasks {
        let (task, outcome) = text.split_once(": ").unwrap_or((text, ""));
        if outcome == DONE {
            continue;
        }
        let (root, name, verb) = (root.to_owned(), volume.to_owned(), task.to_owned());
        let result = tokio::task::spawn_blocking(move || do_task(&root, &name, &verb)).await;
        let outcome = match result.unwrap_or_else(|error| Err(error.into())) {
            Ok(()) => format!("{task}: {DONE}"),
            Err(error) => format!("{task}: {error}"),
        };
        changes.insert(format!("{TASK_PREFIX}{volume}"), outcome.into());
    }
    changes.retain(|key, value| node.annotations().get(key).map(String::as_str) != value.as_str());
    changes
}

fn do_task(root: &Path, volume: &str, task: &str) -> io::Result<()> {
    let is_uid = |uid: &str| uid.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    if !volume.strip_prefix("pvc-").is_some_and(is_uid) {
        return Err(io::Error::other("the volume's name is not pvc-UID"));
    }
    let folder = root.join(volume);
    match task {
        CREATE if folder.is_symlink() => Err(io::Error::other("the path is a symbolic link")),
        CREATE => {
            // The folder is world-writable, because a pod may run as any user. The permissions of
            // the root folder keep the machine's other users out.
            DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
            fs::set_permissions(&folder, Permissions::from_mode(0o777))?;
            fs::File::open(root)?.sync_all()
        }
        // `remove_dir_all` removes symbolic links without following them.
        DELETE => match fs::remove_dir_all(&folder) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result,
        },
        _ => Err(io::Error::other("unknown task")),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn volume_names_and_symlinks_cannot_escape_the_root_folder() {
        let machine = tempfile::tempdir().unwrap();
        let (root, outside) = (machine.path().join("volumes"), machine.path().join("outside"));
        fs::create_dir_all(outside.join("kept")).unwrap();
        do_task(&root, "pvc-1", CREATE).unwrap();
        for name in ["", "..", "pvc-1/../../outside", outside.to_str().unwrap()] {
            assert!(do_task(&root, name, DELETE).is_err(), "{name}");
        }
        symlink(&outside, root.join("pvc-1/link")).unwrap();
        symlink(&outside, root.join("pvc-2")).unwrap();
        assert!(do_task(&root, "pvc-2", CREATE).is_err());
        for name in ["pvc-1", "pvc-2", "pvc-3"] {
            do_task(&root, name, DELETE).unwrap();
        }
        assert_eq!(fs::read_dir(&root).unwrap().count(), 0);
        assert!(outside.join("kept").exists());
    }
}
