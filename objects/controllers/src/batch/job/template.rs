//! Builds the pods of a Job from its template.

use controller_runtime::objects::ownership::controller_reference;
use controller_runtime::objects::pods;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Container, EnvVar, EnvVarSource, ObjectFieldSelector, Pod};
use kube::ResourceExt;

use super::failure_policy::{PodFailure, classify_failure};
use super::plan::NewPod;
use super::view::{FAILURES, FINALIZER, IGNORED_FAILURES, INDEX, count_of, has_finalizer};

/// The environment variable that holds a container's completion index.
const VARIABLE: &str = "JOB_COMPLETION_INDEX";
/// The length to which the server truncates the prefix of a generated name.
const PREFIX_MAX: usize = 58;

/// Builds a new pod for the Job.
pub(super) fn build_pod(job: &Job, new: &NewPod) -> Pod {
    let spec = job.spec.clone().unwrap_or_default();
    let mut pod = pods::from_template(job, controller_reference(job), &spec.template);
    if !has_finalizer(&pod) {
        pod.finalizers_mut().push(FINALIZER.into());
    }
    if let Some(index) = new.index {
        add_index(&mut pod, &job.name_any(), index);
        if spec.backoff_limit_per_index.is_some() {
            let policy = spec.pod_failure_policy.as_ref();
            let ignored = new
                .replaces
                .as_ref()
                .map(|last| classify_failure(policy, last) == PodFailure::Ignored);
            let before = |name| new.replaces.as_ref().map_or(0, |last| count_of(last, name));
            let failures = before(FAILURES).saturating_add((ignored == Some(false)).into());
            let ignored_failures =
                before(IGNORED_FAILURES).saturating_add((ignored == Some(true)).into());
            pod.annotations_mut().insert(FAILURES.into(), failures.to_string());
            if ignored_failures > 0 {
                pod.annotations_mut().insert(IGNORED_FAILURES.into(), ignored_failures.to_string());
            }
        }
    }
    pod
}

/// Adds the completion index to the pod's annotations, labels, name, hostname and environment.
fn add_index(pod: &mut Pod, job: &str, index: i32) {
    let end = format!("-{index}-");
    let kept = job.get(..PREFIX_MAX - end.len()).unwrap_or(job);
    pod.metadata.generate_name = Some(format!("{kept}{end}"));
    pod.annotations_mut().insert(INDEX.into(), index.to_string());
    pod.labels_mut().insert(INDEX.into(), index.to_string());
    let Some(spec) = &mut pod.spec else { return };
    spec.hostname = Some(format!("{job}-{index}"));
    spec.init_containers.iter_mut().flatten().chain(&mut spec.containers).for_each(add_variable);
}

/// Adds the completion index variable to the container, unless the user has defined a variable with
/// that name.
fn add_variable(container: &mut Container) {
    let variables = container.env.get_or_insert_default();
    if variables.iter().any(|variable| variable.name == VARIABLE) {
        return;
    }
    let field_path = format!("metadata.labels['{INDEX}']");
    let field_ref = Some(ObjectFieldSelector { field_path, ..ObjectFieldSelector::default() });
    variables.push(EnvVar {
        name: VARIABLE.into(),
        value_from: Some(EnvVarSource { field_ref, ..EnvVarSource::default() }),
        ..EnvVar::default()
    });
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;

    fn job(name: &str, own: Value) -> Job {
        let containers = json!([{"name": "main", "image": "x"},
            {"name": "own", "image": "x", "env": [{"name": VARIABLE, "value": "7"}]}]);
        let pod = json!({"initContainers": [{"name": "first", "image": "x"}],
            "containers": containers});
        let mut spec = json!({"completionMode": "Indexed", "template": {"spec": pod}});
        spec.as_object_mut().expect("a map").extend(own.as_object().expect("a map").clone());
        let job = json!({"metadata": {"name": name, "uid": "u"}, "spec": spec});
        serde_json::from_value(job).expect("a Job")
    }

    #[test]
    fn index_variable_is_added_to_every_container_that_does_not_define_it() {
        let new = NewPod { index: Some(3), replaces: None };
        let pod = build_pod(&job("work", json!({})), &new);
        assert_eq!(pod.finalizers(), [FINALIZER]);
        assert_eq!((&pod.labels()[INDEX], &pod.annotations()[INDEX]), (&"3".into(), &"3".into()));
        assert_eq!(pod.metadata.generate_name.as_deref(), Some("work-3-"));
        let spec = pod.spec.expect("from the template");
        assert_eq!(spec.hostname.as_deref(), Some("work-3"));
        let variables = |container: &Container| container.env.clone().unwrap_or_default();
        let of_label = |container| {
            let variables = variables(container);
            let field = variables[0].value_from.clone().and_then(|from| from.field_ref);
            let path = field.expect("it comes from a field").field_path;
            (variables.len(), path) == (1, format!("metadata.labels['{INDEX}']"))
        };
        let first = spec.init_containers.expect("the template's");
        assert!(of_label(&first[0]) && of_label(&spec.containers[0]));
        let own = variables(&spec.containers[1]);
        assert_eq!((own.len(), own[0].value.as_deref()), (1, Some("7")));
    }

    #[test]
    fn long_job_name_is_truncated_to_keep_the_index_in_the_pod_name() {
        let new = NewPod { index: Some(12), replaces: None };
        let pod = build_pod(&job(&"n".repeat(62), json!({})), &new);
        assert_eq!(pod.metadata.generate_name, Some(format!("{}-12-", "n".repeat(54))));
    }

    #[test]
    fn replacement_pod_inherits_the_failure_count_of_its_index() {
        let policy = json!({"rules": [{"action": "Ignore", "onPodConditions":
            [{"type": "DisruptionTarget", "status": "True"}]}]});
        let job = job("work", json!({"backoffLimitPerIndex": 5, "podFailurePolicy": policy}));
        let failures = |last: Option<Value>| {
            let last = last.map(|pod| Arc::new(serde_json::from_value(pod).expect("a pod")));
            let pod = build_pod(&job, &NewPod { index: Some(0), replaces: last });
            (count_of(&pod, FAILURES), pod.annotations().get(IGNORED_FAILURES).cloned())
        };
        assert_eq!(failures(None), (0, None));
        let last = json!({"metadata": {"annotations": {FAILURES: "2"}}});
        assert_eq!(failures(Some(last.clone())), (3, None));
        let mut disrupted = last;
        disrupted["status"] =
            json!({"conditions": [{"type": "DisruptionTarget", "status": "True"}]});
        assert_eq!(failures(Some(disrupted)), (2, Some("1".into())));
    }
}
