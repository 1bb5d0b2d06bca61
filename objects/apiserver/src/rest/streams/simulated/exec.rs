//! `exec` in a simulated container, over WebSocket. The first byte of a message is its channel.

use std::time::Duration;

use api_base::status::{Status, quoted};
use api_base::tables::read::{text, texts};
use futures::{StreamExt as _, stream};
use jiff::Timestamp;
use schema::Value;
use serde_json::json;
use tokio_tungstenite::tungstenite::Message;
use values::shell::ScriptEnd;

use super::{NOT_RUN, not_simulated_error, simulate_command, status_of};
use crate::rest::request_info::RequestInfo;
use crate::rest::response::HttpResponse;
use crate::rest::websocket;

const PROTOCOLS: [&str; 2] = ["v5.channel.k8s.io", "v4.channel.k8s.io"];
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const OUTCOME: u8 = 3;
/// The exit code with which a shell reports an unknown command.
const NOT_FOUND: i32 = 127;

/// Streams the simulated output of a command with its original timing, followed by its exit code.
///
/// *Errors*: the container is not running, or the client uses an unsupported protocol.
pub(crate) fn exec(
    info: &RequestInfo,
    pod: &Value,
    container: &Value,
    options: &Value,
) -> Result<HttpResponse, Status> {
    let name = text(container, "name");
    if status_of(pod, name)["state"]["running"].is_null() {
        return Err(Status::bad_request(format!("container not found ({})", quoted(name))));
    }
    let protocol = websocket::protocols(&info.headers).find(|it| PROTOCOLS.contains(it));
    let (Some(upgrade), Some(_)) = (websocket::upgrade_of(info), protocol) else {
        return Err(not_simulated_error("exec without WebSocket v4 or v5 (kubectl before 1.30)"));
    };
    let (run, now) =
        (simulate_command(pod, container, &texts(options, "command")), Timestamp::now());
    let mut timed: Vec<(Duration, u8, String)> = Vec::new();
    let mut print = |after: Duration, is_error: bool, text: String| {
        let (switch, channel, text) = match is_error {
            _ if options["tty"] == true => ("stdout", STDOUT, text.replace('\n', "\r\n")),
            true => ("stderr", STDERR, text),
            false => ("stdout", STDOUT, text),
        };
        if options[switch] == true {
            timed.push((after, channel, text));
        }
    };
    for output in &run.output {
        print(
            output.after,
            output.is_error,
            output.text(now.checked_add(output.after).unwrap_or(now)),
        );
    }
    let (ends, code) = match run.end {
        ScriptEnd::Exit(code) => (run.takes, code),
        ScriptEnd::Never => (Duration::MAX, 0),
        ScriptEnd::Unknown => {
            print(run.takes, true, NOT_RUN.to_owned());
            (run.takes, NOT_FOUND)
        }
    };
    timed.push((ends, OUTCOME, outcome(code).to_string()));
    let began = tokio::time::Instant::now();
    let messages = stream::iter(timed).then(move |(after, channel, text)| async move {
        tokio::time::sleep(after.saturating_sub(began.elapsed())).await;
        Ok(Message::binary([&[channel][..], text.as_bytes()].concat()))
    });
    Ok(websocket::accept(info, upgrade, protocol, messages.boxed()))
}

fn outcome(code: i32) -> Value {
    if code == 0 {
        return json!({"metadata": {}, "status": "Success"});
    }
    json!({
        "metadata": {}, "status": "Failure", "reason": "NonZeroExitCode",
        "message": format!("command terminated with non-zero exit code: {code}"),
        "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
    })
}
