//! Drops the parts of a pod that only a kubelet reads. They take half of a parsed pod's memory.
//!
//! Invariant: every reference to a Secret is kept, because a token that a pod uses is not cleaned
//! up.

use k8s_openapi::api::core::v1::{Container, EnvVar, Pod, Volume};

use crate::objects::ownership::controller_of;

/// The annotation with a script that a simulated node runs instead of a container's command.
pub const SCRIPT_ANNOTATION: &str = "engram.dev/script";

pub(super) fn drop_details(pod: &mut Pod) {
    let annotations = pod.metadata.annotations.as_ref();
    let has_script = annotations.is_some_and(|all| all.contains_key(SCRIPT_ANNOTATION));
    let Some(spec) = &mut pod.spec else { return };
    for container in spec.init_containers.iter_mut().flatten().chain(&mut spec.containers) {
        if !has_script && !may_read_variables(container) {
            container.env.iter_mut().for_each(|variables| variables.retain(is_from_secret));
        }
    }
    // A StatefulSet writes the volumes of its pods back, also those of the pods that it adopts.
    if controller_of(&pod.metadata).is_some_and(|owner| owner.kind != "StatefulSet") {
        spec.volumes.iter_mut().for_each(|volumes| volumes.retain(|it| !is_plain_projection(it)));
    }
}

/// Returns whether a variable can affect a command that a simulated node runs for the container.
fn may_read_variables(container: &Container) -> bool {
    let probes = [&container.startup_probe, &container.readiness_probe, &container.liveness_probe];
    let hooks = container.lifecycle.iter().flat_map(|it| [&it.post_start, &it.pre_stop]);
    let actions = probes.into_iter().flatten().map(|probe| &probe.exec);
    let actions = actions.chain(hooks.flatten().map(|hook| &hook.exec));
    let commands = actions.flatten().map(|action| &action.command);
    let mut words = commands.chain([&container.command, &container.args]).flatten().flatten();
    words.any(|word| word.contains('$') || word.contains("printenv"))
}

fn is_from_secret(variable: &EnvVar) -> bool {
    variable.value_from.as_ref().is_some_and(|source| source.secret_key_ref.is_some())
}

/// Returns whether the kubelet fills the volume from the API, without reading a Secret.
fn is_plain_projection(volume: &Volume) -> bool {
    let sources = volume.projected.as_ref().map(|it| it.sources.as_deref().unwrap_or_default());
    sources.is_some_and(|sources| sources.iter().all(|source| source.secret.is_none()))
        || volume.config_map.is_some()
        || volume.downward_api.is_some()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn cached(spec: &Value) -> Value {
        let owners = json!([{"kind": "ReplicaSet", "controller": true}]);
        let pod = json!({"metadata": {"ownerReferences": owners}, "spec": spec});
        let mut pod: Pod = serde_json::from_str(&pod.to_string()).unwrap();
        drop_details(&mut pod);
        json!(pod.spec)
    }

    #[test]
    fn cached_pod_keeps_only_the_variables_and_volumes_that_controllers_read() {
        let secret = json!({"name": "S", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}});
        let projected = json!({"name": "p", "projected": {"sources": [{"secret": {"name": "s"}}]}});
        let claim = json!({"name": "c", "persistentVolumeClaim": {"claimName": "c"}});
        let spec = cached(&json!({
            "containers": [{"name": "c", "env": [{"name": "A", "value": "a"}, secret]}],
            "volumes": [{"name": "token", "projected": {"sources": []}}, projected, claim],
        }));
        assert_eq!(spec["containers"][0]["env"], json!([secret]));
        assert_eq!(spec["volumes"], json!([projected, claim]));
    }

    #[test]
    fn cached_pod_keeps_the_variables_that_a_simulated_command_may_read() {
        let variables = json!([{"name": "CODE", "value": "3"}]);
        let container = json!({"name": "c", "args": ["sh", "-c", "exit $CODE"], "env": variables});
        assert_eq!(cached(&json!({"containers": [container]}))["containers"][0], container);
    }
}
