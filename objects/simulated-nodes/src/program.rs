//! Derives a container's simulated behavior from its spec: whether its image exists, how long it
//! runs, how it exits, and how long it takes to stop.

use std::time::Duration;

use controller_runtime::informer::pod_details::SCRIPT_ANNOTATION;
use controller_runtime::times::saturating_add;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Container, EnvVar, Pod};
use kube::ResourceExt as _;
use values::shell::{self, ScriptEnd, ScriptRun};

/// The limit on the script's length times the number of containers, because each container
/// interprets the script separately.
const SCRIPT_BYTES_MAX: usize = 64 * 1024;
/// The length at which environment values are truncated, because many variables may refer to one
/// large annotation. The simulated shell never substitutes a value this long.
const VALUE_BYTES_MAX: usize = 512;
/// An image whose name contains any of these words is treated as nonexistent.
const MISSING_WORDS: [&str; 4] = ["missing", "nonexistent", "does-not-exist", "doesnotexist"];

/// Simulates a command line in the container's environment.
pub(super) fn follow<'a>(
    pod: &Pod,
    container: &Container,
    args: impl IntoIterator<Item = &'a String>,
) -> ScriptRun {
    let args: Vec<&str> = args.into_iter().map(String::as_str).collect();
    shell::simulate(&args, &environment(pod, container))
}

/// Simulates the container's own command.
pub(super) fn simulate_command(pod: &Pod, container: &Container) -> ScriptRun {
    let mut run = follow(pod, container, container.command.iter().chain(&container.args).flatten());
    let image = container.image.as_deref().unwrap_or_default();
    if run.end == ScriptEnd::Unknown && repository(image) == "pause" {
        run.end = ScriptEnd::Never;
    }
    run
}

/// Simulates the script from the pod's annotation, which replaces an unknown command.
pub(super) fn simulate_annotation_script(pod: &Pod, container: &Container) -> Option<ScriptRun> {
    let script = pod.annotations().get(SCRIPT_ANNOTATION)?;
    if script.len().saturating_mul(pod.spec.as_ref()?.containers.len()) > SCRIPT_BYTES_MAX {
        return None;
    }
    Some(shell::simulate(&["sh", "-c", script], &environment(pod, container)))
}

/// Returns how many seconds the container's `preStop` hook takes.
pub(super) fn stop_seconds(pod: &Pod, container: &Container) -> i64 {
    let Some(hook) = container.lifecycle.as_ref().and_then(|it| it.pre_stop.as_ref()) else {
        return 0;
    };
    let run = follow(pod, container, hook.exec.iter().flat_map(|it| &it.command).flatten());
    match &hook.sleep {
        Some(sleep) => sleep.seconds,
        None if run.end == ScriptEnd::Never => i64::MAX,
        None => whole_seconds(run.takes),
    }
}

/// Returns whether the image is treated as nonexistent.
pub(super) fn is_missing(image: &str) -> bool {
    MISSING_WORDS.iter().any(|word| image.contains(word))
}

/// Returns the last path segment of an image name, without tag and digest.
fn repository(image: &str) -> &str {
    image.rsplit('/').next().and_then(|last| last.split([':', '@']).next()).unwrap_or_default()
}

/// Rounds a duration up to whole seconds, the resolution of the times in a status.
pub(super) fn whole_seconds(time: Duration) -> i64 {
    i64::try_from(time.as_millis().div_ceil(1000)).unwrap_or(i64::MAX)
}

/// Adds seconds to a time, saturating on overflow.
pub(super) fn after(time: Timestamp, seconds: i64) -> Timestamp {
    saturating_add(time, SignedDuration::from_secs(seconds))
}

fn environment<'a>(pod: &'a Pod, container: &'a Container) -> Vec<(&'a str, &'a str)> {
    let hostname = pod.spec.as_ref().and_then(|spec| spec.hostname.as_deref());
    let hostname = hostname.or(pod.metadata.name.as_deref()).unwrap_or_default();
    let own = container.env.iter().flatten();
    let cut = |value: &'a str| &value[..value.floor_char_boundary(VALUE_BYTES_MAX)];
    let own = own.filter_map(|it| Some((it.name.as_str(), cut(value_of(pod, it)?))));
    [("HOSTNAME", hostname)].into_iter().chain(own).collect()
}

fn value_of<'a>(pod: &'a Pod, variable: &'a EnvVar) -> Option<&'a str> {
    let Some(source) = &variable.value_from else {
        return Some(variable.value.as_deref().unwrap_or_default());
    };
    let path = source.field_ref.as_ref()?.field_path.trim_end_matches("']");
    match path.split_once("['").unwrap_or((path, "")) {
        ("metadata.labels", key) => pod.labels().get(key).map(String::as_str),
        ("metadata.annotations", key) => pod.annotations().get(key).map(String::as_str),
        ("metadata.name", _) => pod.metadata.name.as_deref(),
        ("metadata.namespace", _) => pod.metadata.namespace.as_deref(),
        ("spec.nodeName", _) => pod.spec.as_ref()?.node_name.as_deref(),
        _ => None,
    }
}
