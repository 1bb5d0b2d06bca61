//! The rules of `--allow-privileged=false`, for pods and for every kind with a pod template.

use api_base::status::FieldErrors;
use api_base::validation::at::At;

use super::CONTAINER_LISTS;

/// Rejects the privileged containers and the Windows HostProcess containers in an object.
pub fn reject(group: &str, kind: &str, object: &At, errors: &mut FieldErrors) {
    let spec = match (group, kind) {
        ("", "Pod") => object.at("spec"),
        ("", "PodTemplate") => object.at("template.spec"),
        ("batch", "CronJob") => object.at("spec.jobTemplate.spec.template.spec"),
        ("", "ReplicationController")
        | ("apps", "DaemonSet" | "Deployment" | "ReplicaSet" | "StatefulSet")
        | ("batch", "Job") => object.at("spec.template.spec"),
        _ => return,
    };
    let host_process =
        |at: &At| at.at("securityContext.windowsOptions.hostProcess").value.as_bool();
    let mut has_host_process = false;
    for list in CONTAINER_LISTS {
        for container in spec.at(list).items() {
            let privileged = container.at("securityContext.privileged");
            if privileged.flag() {
                privileged.forbidden(errors, "disallowed by cluster policy");
            }
            has_host_process |= host_process(&container).or(host_process(&spec)) == Some(true);
        }
    }
    if has_host_process {
        spec.forbidden(errors, "hostProcess containers are disallowed by cluster policy");
    }
}
