//! Responds in place of the kubelet for simulated nodes, which have none.
//!
//! Invariants: no program is run and no connection is opened. A container's output is derived from
//! its pod by the same simulated shell that decides how it exits, so every API server returns the
//! same output.

mod exec;
mod log;

use schema::Value;
use values::shell::{self, ScriptRun};

pub(super) use self::exec::exec;
pub(super) use self::log::log;
use api_base::status::{Reason, Status, quoted};
use api_base::tables::read::{items, text, text_or};
use resources::core::simulated::is_stopped;

/// The message printed in place of the output of an unknown command.
const NOT_RUN: &str = "engram: this node is simulated: it runs no programs, and follows only \
                       simple commands such as echo, env, hostname, sleep and exit\n";

/// Returns a 501 error for an operation that cannot be simulated.
pub(super) fn not_simulated_error(operation: &str) -> Status {
    let message =
        format!("{operation} needs a real node; simulated nodes support only logs and simple exec");
    Status::plain(501, Reason::Unknown, message)
}

/// Checks that a simulated node is running. *Errors*: a user has stopped the node.
pub(super) fn check_alive(node: &Value) -> Result<(), Status> {
    if is_stopped(node) {
        let name = quoted(text(node, "metadata.name"));
        return Err(Status::unavailable(format!("the simulated node {name} is stopped")));
    }
    Ok(())
}

/// Returns the status of a container, or null if it has no status yet.
fn status_of<'a>(pod: &'a Value, container: &str) -> &'a Value {
    let lists = ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"];
    let mut all = lists.into_iter().flat_map(|list| items(&pod["status"], list));
    all.find(|it| it["name"] == container).unwrap_or_default()
}

/// Simulates a command line in a container's environment.
fn simulate_command(pod: &Value, container: &Value, command: &[&str]) -> ScriptRun {
    let mut environment =
        vec![("HOSTNAME", text_or(pod, "spec.hostname", text(pod, "metadata.name")))];
    // The pod's author chooses these paths, so they may name any field.
    let field = |path: &str| path.split('.').fold(pod, |value, name| &value[name]);
    for variable in items(container, "env") {
        let path = text(variable, "valueFrom.fieldRef.fieldPath");
        let value = match path.trim_end_matches("']").split_once("['") {
            _ if variable["valueFrom"].is_null() => Some(text(variable, "value")),
            Some((map, key)) => field(map)[key].as_str(),
            None => field(path).as_str(),
        };
        environment.extend(value.map(|value| (text(variable, "name"), value)));
    }
    shell::simulate(command, &environment)
}
