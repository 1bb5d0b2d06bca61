//! Produces the log of a simulated container. Compat: the choice of container run and the errors
//! match the kubelet.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use api_base::status::{Status, quoted};
use api_base::tables::read::{at, items, text, texts};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use jiff::Timestamp;
use registry::Registry;
use schema::Value;
use values::shell::ScriptEnd;
use values::time::parse_saturating;

use super::{NOT_RUN, simulate_command, status_of};
use crate::rest::forward::ByteChunks;
use crate::rest::streams::options::LogOptions;

/// How often a followed log polls its pod.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Streams a container's output so far, and with `simulate_command` its further output until it
/// exits.
///
/// *Errors*: 400 if the container has not run.
pub(crate) fn log(
    registry: &Arc<Registry>,
    pod: &Value,
    container: &Value,
    options: LogOptions,
) -> Result<ByteChunks, Status> {
    let (name, now) = (text(container, "name"), Timestamp::now());
    let run = wanted_run(pod, name, options.previous)?;
    let finished = parse_saturating(text(run, "finishedAt"));
    let mut lines = lines(pod, container, parse_saturating(text(run, "startedAt")).unwrap_or(now));
    lines.retain(|(time, _)| time.as_second() >= options.since(now));
    let until = finished.unwrap_or(now);
    let past = lines.partition_point(|(time, _)| *time <= until);
    let count = |limit: Option<i64>| limit.and_then(|it| it.try_into().ok()).unwrap_or(usize::MAX);
    lines.drain(..past.saturating_sub(count(options.tail_lines)));
    let log = SimulatedLog {
        registry: Arc::clone(registry),
        names: [text(pod, "metadata.namespace"), text(pod, "metadata.name"), name]
            .map(str::to_owned),
        container_id: text(status_of(pod, name), "containerID").to_owned(),
        lines,
        until,
        follows: options.follow && finished.is_none(),
        timestamps: options.timestamps,
        bytes_left: count(options.limit_bytes),
    };
    Ok(stream::unfold(log, |mut log| async { Some((Ok(log.next().await?), log)) }).boxed())
}

/// Returns the `running` or `terminated` container state whose log is requested.
fn wanted_run<'a>(pod: &'a Value, container: &str, previous: bool) -> Result<&'a Value, Status> {
    let status = status_of(pod, container);
    let states = ["state.running", "state.terminated", "lastState.terminated"];
    let mut states = states.into_iter().skip(if previous { 2 } else { 0 }).map(|it| at(status, it));
    states.find(|state| !state.is_null() && status["containerID"].is_string()).ok_or_else(|| {
        let which = format!(
            "container {} in pod {}",
            quoted(container),
            quoted(text(pod, "metadata.name"))
        );
        Status::bad_request(match text(status, "state.waiting.reason") {
            _ if previous => format!("previous terminated {which} not found"),
            "" if !status.is_null() => format!("{which} is terminated"),
            "" => format!("{which} is waiting to start: ContainerCreating"),
            "ErrImagePull" => format!("{which} is waiting to start: image can't be pulled"),
            "ImagePullBackOff" => {
                format!("{which} is waiting to start: trying and failing to pull image")
            }
            reason => format!("{which} is waiting to start: {reason}"),
        })
    })
}

/// Returns all lines that a container prints if it is not stopped, each with its time.
fn lines(pod: &Value, container: &Value, started: Timestamp) -> VecDeque<(Timestamp, String)> {
    let command = [texts(container, "command"), texts(container, "args")].concat();
    let mut run = simulate_command(pod, container, &command);
    if let Some(script) = pod["metadata"]["annotations"]["engram.dev/script"].as_str()
        && run.end == ScriptEnd::Unknown
        && items(pod, "spec.containers").contains(container)
    {
        run = simulate_command(pod, container, &["sh", "-c", script]);
    }
    let time = |after: Duration| started.checked_add(after).unwrap_or(Timestamp::MAX);
    let mut lines: VecDeque<(Timestamp, String)> = VecDeque::new();
    for output in &run.output {
        for line in output.text(time(output.after)).split_inclusive('\n') {
            match lines.back_mut() {
                Some((_, open)) if !open.ends_with('\n') => open.push_str(line),
                _ => lines.push_back((time(output.after), line.to_owned())),
            }
        }
    }
    if run.end == ScriptEnd::Unknown {
        lines.push_back((time(run.takes), NOT_RUN.to_owned()));
    }
    lines
}

struct SimulatedLog {
    registry: Arc<Registry>,
    /// The names of the namespace, the pod and the container.
    names: [String; 3],
    container_id: String,
    lines: VecDeque<(Timestamp, String)>,
    /// The time up to which the container has printed its lines.
    until: Timestamp,
    follows: bool,
    timestamps: bool,
    bytes_left: usize,
}

impl SimulatedLog {
    async fn next(&mut self) -> Option<Bytes> {
        while self.bytes_left > 0 {
            if let Some((time, line)) = self.lines.pop_front_if(|(time, _)| *time <= self.until) {
                let line = if self.timestamps { format!("{time:.9} {line}") } else { line };
                let count = line.len().min(self.bytes_left);
                self.bytes_left -= count;
                return Some(Bytes::from(line).slice(..count));
            }
            if !self.follows {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            let [namespace, pod, container] = &self.names;
            let pod =
                self.registry.get_referenced(("", "v1", "pods"), namespace, pod).await.ok()??;
            let status = status_of(&pod, container);
            self.follows = status["containerID"] == self.container_id
                && status["state"]["running"].is_object();
            self.until = Timestamp::now();
        }
        None
    }
}
