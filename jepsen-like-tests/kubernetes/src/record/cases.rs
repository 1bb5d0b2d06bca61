//! Sends the cases of one file to an API server, and compares its responses with the recorded ones.
//! `cases/README.md` describes the format.
//!
//! Invariants: a case is sent with `dryRun=All` and changes nothing; values that differ between
//! runs (UIDs, times, long texts) are normalized; messages about a whole version, rather than an
//! object, are omitted.
//!
//! Must not know: which server it talks to.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use http::HeaderMap;
use serde_json::Value;

use super::changes::changed;
use crate::client::{ApiHttpResponse, Client};
use crate::pause;

/// The placeholder that replaces every UID.
const UID: &str = "uid-0";
/// The placeholder that replaces the current time in a response.
const NOW: &str = "2020-01-01T00:00:00Z";
/// The length in bytes from which a quoted string is truncated.
const LONG_BYTES: usize = 200;
/// The number of bytes kept from a truncated string.
const CUT_BYTES: usize = 19;
/// The metadata fields that the server sets, which differ between runs.
const GIVEN: [&str; 5] =
    ["uid", "resourceVersion", "generation", "creationTimestamp", "managedFields"];

/// How long a kind may take to appear in discovery after its definition was created.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// How often an update is repeated because a controller of the server changed the object.
const CONFLICTS_MAX: usize = 5;

/// The result of sending the cases of a file.
#[derive(Debug, Default)]
pub(super) struct RecordedFile {
    /// The file's text, with the server's responses.
    pub(super) text: String,
    pub(super) cases: Vec<SentCase>,
}

/// One case, and how the server's response compares with the recorded one.
#[derive(Debug)]
pub(super) struct SentCase {
    pub(super) name: String,
    /// Whether a `# differs:` comment precedes the case.
    pub(super) is_known_difference: bool,
    /// The lines that only the recording (`-`) or only the response (`+`) has.
    pub(super) differences: Vec<String>,
}

/// Sends the cases of a file and replaces their recorded responses.
///
/// *Errors*: the file is malformed, or a request cannot be sent.
pub(super) async fn send_cases(client: &Client, text: &str) -> Result<RecordedFile> {
    let mut recorded = RecordedFile::default();
    let mut is_known_difference = false;
    let mut paths = HashMap::new();
    let mut base: Option<Base> = None;
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        writeln!(recorded.text, "{line}")?;
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        match word {
            "" => {}
            "#" => is_known_difference = rest.starts_with("differs:"),
            "keep" => {
                let mut base = base.take().context("no base before `keep`")?;
                base.stored(client).await?;
            }
            "base" => {
                let object = lines.next().context("a file ends with a base")?;
                writeln!(recorded.text, "{object}")?;
                if let Some(before) = base.take() {
                    before.remove(client).await?;
                }
                base = Some(Base::read(client, &mut paths, rest, object).await?);
            }
            "given" => {
                let base = base.as_mut().with_context(|| format!("no base before {line:?}"))?;
                base.give(client, rest).await?;
            }
            verb => {
                let base = base.as_mut().with_context(|| format!("no base before {line:?}"))?;
                let response =
                    base.run_case(client, verb, rest).await.with_context(|| line.to_owned())?;
                let mut had = Vec::new();
                while let Some(line) = lines.next_if(|line| line.starts_with("  ")) {
                    had.push(line.trim_start().to_owned());
                }
                let differences = compare(&had, &response);
                let lines = if differences.is_empty() { had } else { response };
                recorded.cases.push(SentCase {
                    name: format!("{} {}: {line}", base.kind, base.name),
                    is_known_difference: std::mem::take(&mut is_known_difference),
                    differences,
                });
                for line in lines {
                    writeln!(recorded.text, "  {line}")?;
                }
            }
        }
    }
    if let Some(last) = base {
        last.remove(client).await?;
    }
    Ok(recorded)
}

/// Returns the lines that only one side has. Their order does not count, because kube-apiserver
/// returns some lines in the order of a Go map, which varies between runs.
fn compare(recorded: &[String], response: &[String]) -> Vec<String> {
    let parse = |line: &str| serde_json::from_str(line).unwrap_or_else(|_| Value::from(line));
    let mut surplus: Vec<&String> = response.iter().collect();
    let mut differences = Vec::new();
    for line in recorded {
        match surplus.iter().position(|other| parse(other) == parse(line)) {
            Some(index) => _ = surplus.remove(index),
            None => differences.push(format!("- {line}")),
        }
    }
    differences.extend(surplus.iter().map(|line| format!("+ {line}")));
    differences
}

/// The base object that cases modify, and its API path.
#[derive(Debug)]
struct Base {
    version: String,
    kind: String,
    folder: String,
    name: String,
    object: Value,
    /// The stored object. It is created only when a case first updates it, so that earlier create
    /// cases can use its name.
    stored: Option<Value>,
}

impl Base {
    async fn read(
        client: &Client,
        paths: &mut HashMap<String, String>,
        line: &str,
        object: &str,
    ) -> Result<Self> {
        let [version, kind, scope] = line.split(' ').collect::<Vec<_>>()[..] else {
            bail!("{line:?} is not a version, kind and scope");
        };
        let object: Value = serde_json::from_str(object).context("the object of a base")?;
        if !paths.contains_key(line) {
            let find = async || path(client, version, kind, scope).await.map_err(|e| e.to_string());
            paths.insert(line.to_owned(), pause::until(line, DISCOVERY_TIMEOUT, find).await?);
        }
        let folder = paths[line].clone();
        let name = object["metadata"]["name"].as_str().context("a base has a name")?.to_owned();
        let (version, kind) = (version.to_owned(), kind.to_owned());
        Ok(Self { version, kind, folder, name, object, stored: None })
    }

    async fn stored(&mut self, client: &Client) -> Result<&Value> {
        if self.stored.is_none() {
            let made = send_json(client, "POST", &self.folder, Some(&self.object)).await?;
            let reply = String::from_utf8_lossy(&made.body);
            ensure!(made.status.is_success(), "{} was not created: {reply}", self.kind);
            self.stored = Some(match self.kind.as_str() {
                "CustomResourceDefinition" => self.wait_until_established(client).await?,
                _ => body(&made)?,
            });
        }
        self.stored.as_ref().context("it was just created")
    }

    /// Returns a stored definition once the server has established it, or has declined to.
    async fn wait_until_established(&self, client: &Client) -> Result<Value> {
        let path = format!("{}/{}", self.folder, self.name);
        let poll = async || {
            let response = send_json(client, "GET", &path, None).await;
            let object = response.and_then(|it| body(&it)).map_err(|error| error.to_string())?;
            let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
            let is_decided =
                conditions.any(|it| it["type"] == "Established" && it["reason"] != "Installing");
            if is_decided { Ok(object) } else { Err(object["status"].to_string()) }
        };
        pause::until(&path, DISCOVERY_TIMEOUT, poll).await
    }

    /// Applies changes to the stored object, including its status.
    async fn give(&mut self, client: &Client, changes: &str) -> Result<()> {
        for part in ["", "/status"] {
            let response = self.update(client, part, changes).await?;
            if response.status == 404 && !part.is_empty() {
                break;
            }
            let reply = String::from_utf8_lossy(&response.body);
            ensure!(response.status.is_success(), "given {changes}: {reply}");
            self.stored = Some(body(&response)?);
        }
        Ok(())
    }

    /// Replaces the stored object with a changed copy. `suffix` is a subresource, a query or both.
    async fn update(
        &mut self,
        client: &Client,
        suffix: &str,
        changes: &str,
    ) -> Result<ApiHttpResponse> {
        let own = format!("{}/{}", self.folder, self.name);
        let mut conflicts = 0;
        loop {
            let object = changed(self.stored(client).await?, changes)?;
            let response = send_json(client, "PUT", &(own.clone() + suffix), Some(&object)).await?;
            if response.status != 409 || conflicts == CONFLICTS_MAX {
                return Ok(response);
            }
            conflicts += 1;
            self.stored = Some(body(&send_json(client, "GET", &own, None).await?)?);
        }
    }

    /// Sends a case and returns the lines of its response.
    async fn run_case(
        &mut self,
        client: &Client,
        verb: &str,
        changes: &str,
    ) -> Result<Vec<String>> {
        let response = match verb.trim_start_matches("show-") {
            "create" | "show" => {
                let path = format!("{}?dryRun=All", self.folder);
                send_json(client, "POST", &path, Some(&changed(&self.object, changes)?)).await?
            }
            "update" => self.update(client, "?dryRun=All", changes).await?,
            part @ ("status" | "resize" | "ephemeralcontainers" | "approval" | "finalize") => {
                self.update(client, &format!("/{part}?dryRun=All"), changes).await?
            }
            other => bail!("{other:?} is not a verb"),
        };
        let reply = body(&response)?;
        if !response.status.is_success() {
            let message = reply["message"].as_str().unwrap_or_default();
            return Ok(match reply["details"]["causes"].as_array() {
                Some(causes) if !causes.is_empty() => causes.iter().map(format_cause).collect(),
                _ => vec![first_line(&format!("{} {message}", response.status.as_u16()))],
            });
        }
        let result = if verb.starts_with("show") { format_object(reply) } else { "ok".to_owned() };
        let of_version = format!("{} {} is deprecated", self.version, self.kind);
        let warnings = warnings(&response.headers).filter(|text| !text.starts_with(&of_version));
        Ok([result].into_iter().chain(warnings.map(|text| format!("warning {text}"))).collect())
    }

    async fn remove(self, client: &Client) -> Result<()> {
        let path = format!("{}/{}?gracePeriodSeconds=0", self.folder, self.name);
        // A namespace or an object with a finalizer stays: no controller runs to finish deletion.
        send_json(client, "DELETE", &path, None).await.map(drop)
    }
}

/// Returns the collection path of a kind, using discovery.
async fn path(client: &Client, version: &str, kind: &str, scope: &str) -> Result<String> {
    let root = if version.contains('/') { "/apis" } else { "/api" };
    let list = body(&send_json(client, "GET", &format!("{root}/{version}"), None).await?)?;
    let resources = list["resources"].as_array().into_iter().flatten();
    let plural = resources
        .filter(|resource| resource["kind"] == kind)
        .filter_map(|resource| resource["name"].as_str())
        .find(|name| !name.contains('/'))
        .with_context(|| format!("the server has no {kind} in {version}"))?;
    let namespace = if scope == "namespaced" { "/namespaces/default" } else { "" };
    Ok(format!("{root}/{version}{namespace}/{plural}"))
}

async fn send_json(
    client: &Client,
    method: &str,
    path: &str,
    object: Option<&Value>,
) -> Result<ApiHttpResponse> {
    let text = object.map(Value::to_string).unwrap_or_default();
    let json = [("Content-Type", "application/json"), ("Accept", "application/json")];
    client.send(method, path, &json, Bytes::from(text)).await
}

fn body(response: &ApiHttpResponse) -> Result<Value> {
    serde_json::from_slice(&response.body)
        .with_context(|| String::from_utf8_lossy(&response.body).into_owned())
}

/// Formats a status cause as one line.
fn format_cause(cause: &Value) -> String {
    let text = |name: &str| cause[name].as_str().unwrap_or_default();
    first_line(&format!("{} {}: {}", text("reason"), text("field"), text("message")))
}

fn first_line(message: &str) -> String {
    shortened(&with_one_uid(message.lines().next().unwrap_or_default()))
}

/// Truncates long quoted strings.
fn shortened(line: &str) -> String {
    let quoted = line.split('"').enumerate().map(|(index, part)| match index % 2 {
        1 if part.len() >= LONG_BYTES => {
            format!("{}...", &part[..part.floor_char_boundary(CUT_BYTES)])
        }
        _ => part.to_owned(),
    });
    quoted.collect::<Vec<_>>().join("\"")
}

/// Replaces every UID with the same placeholder.
fn with_one_uid(text: &str) -> String {
    let mut rest = text;
    let mut written = String::new();
    while let Some(next) = rest.chars().next() {
        let found = rest.get(..36).filter(|word| is_uid(word));
        let step = if found.is_some() { 36 } else { next.len_utf8() };
        written.push_str(if found.is_some() { UID } else { &rest[..step] });
        rest = &rest[step..];
    }
    written
}

fn is_uid(word: &str) -> bool {
    word.bytes().enumerate().all(|(place, byte)| match place {
        8 | 13 | 18 | 23 => byte == b'-',
        _ => matches!(byte, b'0'..=b'9' | b'a'..=b'f'),
    })
}

/// Formats an object as one line, without server-set metadata and with the current time normalized.
fn format_object(mut object: Value) -> String {
    let created = object["metadata"]["creationTimestamp"].as_str().unwrap_or_default().to_owned();
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.retain(|name, _| !GIVEN.contains(&name.as_str()));
    }
    let text = object.to_string();
    let Some((day, _)) = created.split_once('T') else { return with_one_uid(&text) };
    let quoted = text.split('"').map(|part| {
        let is_now = part.len() == NOW.len() && part.starts_with(day);
        if is_now { NOW } else { part }
    });
    with_one_uid(&quoted.collect::<Vec<_>>().join("\""))
}

/// Extracts the texts from `Warning` headers of the form `299 - "text"`.
fn warnings(headers: &HeaderMap) -> impl Iterator<Item = String> {
    let values = headers.get_all("warning").iter().flat_map(|it| str::from_utf8(it.as_bytes()));
    let quoted = values.filter_map(|value| value.split_once('"')?.1.strip_suffix('"'));
    quoted.map(|text| text.replace("\\\"", "\"").replace("\\\\", "\\"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn changes_reach_into_lists_and_quoted_names() {
        let object = json!({"a": {"b": [{"c": 1}, 2]}, "gone": 1});
        let changes = "a.b[0][\"x.y\"]=true ; gone- ; a.new[1]=\"z\" ; a.b[1]- ; \
                       long=repeat(\"ab\",2)";
        let wanted = json!({
            "a": {"b": [{"c": 1, "x.y": true}], "new": [null, "z"]}, "long": "abab",
        });
        assert_eq!(changed(&object, changes).expect("well formed"), wanted);
        let many = changed(&json!({}), r#"l=list("n#",2) ; m=map({"k#":1},2)"#).expect("valid");
        assert_eq!(many, json!({"l": ["n0", "n1"], "m": {"k0": 1, "k1": 1}}));
        for bad in ["a=x", "a[0=1", "a.b[x]=1", "gone.deeper=1", "long=repeat(1)"] {
            assert!(changed(&object, bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn values_that_vary_between_runs_are_normalized() {
        let uid = "0b5c1a2e-1234-4abc-9def-0123456789ab";
        let long = "é".repeat(100);
        let reported = json!({
            "reason": "FieldValueInvalid", "field": "spec",
            "message": format!("Invalid value: \"{uid}\", \"{}\" and 'é'\nmore", "a".repeat(200)),
        });
        let wanted = format!(
            "FieldValueInvalid spec: Invalid value: \"uid-0\", \"{}...\" and 'é'",
            "a".repeat(19)
        );
        assert_eq!(format_cause(&reported), wanted);
        assert_eq!(with_one_uid(&long), long);
        let object = json!({
            "metadata": {"name": "a", "uid": uid, "creationTimestamp": "2031-05-06T07:08:09Z"},
            "status": {"now": "2031-05-06T07:08:10Z", "then": "2031-05-07T00:00:00Z"},
        });
        let wanted = json!({
            "metadata": {"name": "a"}, "status": {"now": NOW, "then": "2031-05-07T00:00:00Z"},
        });
        assert_eq!(format_object(object), wanted.to_string());
    }

    #[test]
    fn reordered_lines_count_as_the_same_response() {
        let lines = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        assert!(compare(&lines("ok b a"), &lines("ok a b")).is_empty());
        assert_eq!(compare(&lines("ok a"), &lines("ok a b")), ["+ b"]);
        assert_eq!(compare(&lines("ok a a"), &lines("ok a b")), ["- a", "+ b"]);
    }

    #[test]
    fn warnings_are_read_from_their_headers() {
        let mut headers = HeaderMap::new();
        let value = http::HeaderValue::from_static("299 - \"a \\\"b\\\" c\"");
        headers.append("warning", value);
        assert_eq!(warnings(&headers).collect::<Vec<_>>(), ["a \"b\" c"]);
    }
}
