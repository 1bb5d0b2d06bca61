//! Parses the options of log and streaming requests from the client's query, and builds the query
//! for the kubelet.

use api_base::status::{FieldErrors, FieldPath, Status, quoted};
use api_base::tables::read::{items, texts};
use jiff::Timestamp;
use registry::options::integer;
use schema::Value;
use serde_json::json;
use url::form_urlencoded::Serializer;
use values::time::Time;

use super::StreamRequest;
use crate::rest::query::Query;

/// The boolean options of `exec` and `attach`, as (client's name, kubelet's name).
const SWITCHES: [(&str, &str); 4] =
    [("stdin", "input"), ("stdout", "output"), ("stderr", "error"), ("tty", "tty")];

/// The options that select which part of a log to return.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogOptions {
    pub(super) follow: bool,
    pub(super) previous: bool,
    pub(super) timestamps: bool,
    pub(super) tail_lines: Option<i64>,
    pub(super) limit_bytes: Option<i64>,
    since_seconds: Option<i64>,
    since_time: Option<Time>,
}

impl LogOptions {
    /// Parses the log options from a query. *Errors*: 400 for a malformed number or time, 422 for
    /// an invalid value.
    pub(super) fn read(query: &Query, pod: &str) -> Result<Self, Status> {
        let mut errors = FieldErrors::new();
        let mut number = |name: &str, least: i64, rule: &str| {
            let value = integer(query.pairs(), name)?;
            if let Some(value) = value.filter(|value| *value < least) {
                errors.invalid(&FieldPath::new(name), value, format!("must be {rule} 0"));
            }
            Ok::<_, Status>(value)
        };
        let since_time = query.first("sinceTime").filter(|text| !text.is_empty());
        let options = Self {
            follow: query.flag("follow") == Some(true),
            previous: query.flag("previous") == Some(true),
            timestamps: query.flag("timestamps") == Some(true),
            tail_lines: number("tailLines", 0, "greater than or equal to")?,
            limit_bytes: number("limitBytes", 1, "greater than")?,
            since_seconds: number("sinceSeconds", 1, "greater than")?,
            since_time: since_time
                .map(Time::parse)
                .transpose()
                .map_err(|error| Status::bad_request(error.to_string()))?,
        };
        if options.since_seconds.is_some() && options.since_time.is_some() {
            let reason = "at most one of `sinceTime` or `sinceSeconds` may be specified";
            errors.forbidden(&FieldPath::new("[]"), reason);
        }
        if query.first("stream").is_some() {
            errors.forbidden(&FieldPath::new("stream"), "may not be specified");
        }
        if !errors.is_empty() {
            return Err(Status::invalid("", "PodLogOptions", pod, errors));
        }
        Ok(options)
    }

    /// Returns the earliest time, in Unix seconds, of the log lines to return.
    pub(super) fn since(&self, now: Timestamp) -> i64 {
        let ago = self.since_seconds.map(|seconds| now.as_second().saturating_sub(seconds));
        ago.or(self.since_time.map(|time| time.seconds)).unwrap_or(i64::MIN)
    }

    pub(super) fn kubelet_query(&self) -> String {
        let switch = |is_on: bool| is_on.then(|| "true".to_owned());
        let number = |value: Option<i64>| value.map(|value| value.to_string());
        let all = [
            ("follow", switch(self.follow)),
            ("limitBytes", number(self.limit_bytes)),
            ("previous", switch(self.previous)),
            ("sinceSeconds", number(self.since_seconds)),
            ("sinceTime", self.since_time.map(Time::to_seconds_text)),
            ("tailLines", number(self.tail_lines)),
            ("timestamps", switch(self.timestamps)),
        ];
        let given = all.into_iter().filter_map(|(name, value)| Some((name, value?)));
        Serializer::new(String::new()).extend_pairs(given).finish()
    }
}

/// Builds the options object that admission sees, such as a `PodExecOptions`. *Errors*: 400 for an
/// invalid port.
pub(super) fn connection_options(request: &StreamRequest<'_>, kind: &str) -> Result<Value, Status> {
    let query = &request.info.query;
    let mut options = json!({"apiVersion": "v1", "kind": kind});
    let mut set = |name: &str, value: Value| {
        if value != "" && value != false && value != json!([]) {
            options[name] = value;
        }
    };
    match request.subresource {
        "proxy" => {
            let path = request.path.subresource.as_deref().and_then(|it| it.strip_prefix("proxy"));
            let slash = if request.info.uri.path().ends_with('/') { "/" } else { "" };
            set("path", format!("{}{slash}", path.unwrap_or_default()).into());
        }
        "portforward" => {
            let ports = query.all("ports").flat_map(|list| list.split(','));
            set("ports", ports.map(port).collect::<Result<Value, Status>>()?);
        }
        subresource => {
            set("container", query.first("container").unwrap_or_default().into());
            set("command", query.all("command").filter(|_| subresource == "exec").collect());
            for (name, _) in SWITCHES {
                set(name, query.flag(name).unwrap_or(false).into());
            }
        }
    }
    Ok(options)
}

/// Parses a port number. *Errors*: 400.
pub(super) fn port(text: &str) -> Result<u16, Status> {
    text.parse().map_err(|_| Status::bad_request(format!("invalid port {}", quoted(text))))
}

/// Builds the query for the kubelet, using only the options that passed admission.
pub(super) fn kubelet_query(options: &Value) -> String {
    let mut query = Serializer::new(String::new());
    for word in texts(options, "command") {
        query.append_pair("command", word);
    }
    for (_, name) in SWITCHES.iter().filter(|(name, _)| options[name] == true) {
        query.append_pair(name, "1");
    }
    let ports: Vec<String> = items(options, "ports").iter().map(Value::to_string).collect();
    if !ports.is_empty() {
        query.append_pair("port", &ports.join(","));
    }
    query.finish()
}
