//! Sends the cases of one file to an API server, and compares its responses with the recorded ones.
//! `cases/README.md` describes the format.
//!
//! Invariants: a request that has changed an object is never repeated; messages about the whole
//! version of a base, rather than the object, are omitted.
//!
//! Must not know: which server it talks to.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::RecordingMode;
use super::base::{Base, send_json};
use super::changes::{changed, value_at};
use super::fixtures::CaseFixtures;
use super::responses::{ComparedPart, body, compare, format_response};
use super::server::CaseServer;
use super::user::{CaseUser, JSON};
use super::watches::{await_events, await_status};
use crate::client::{ApiHttpResponse, WatchStream};
use crate::pause::pause;
use crate::webhook_server::Reply;

/// How long a recording pauses at `settle`. kube-apiserver reloads its policies once a second.
const SETTLE_PAUSE: Duration = Duration::from_millis(2500);
/// How long after `settle` a comparison repeats the cases that differ.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
const REPEAT_INTERVAL: Duration = Duration::from_millis(50);
const ACCESS_REVIEWS: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
const SELF_REVIEWS: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
const TOKEN_REVIEWS: &str = "/apis/authentication.k8s.io/v1/tokenreviews";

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
pub(super) async fn send_cases(
    server: &mut CaseServer<'_>,
    fixtures: CaseFixtures,
    text: &str,
    mode: RecordingMode,
) -> Result<RecordedFile> {
    let mut sender = CaseSender::new(server, fixtures, mode);
    let mut recorded = RecordedFile::default();
    let mut is_known_difference = false;
    let mut settled_at = Instant::now();
    let mut lines = text.lines().zip(1_usize..).peekable();
    while let Some((line, number)) = lines.next() {
        writeln!(recorded.text, "{line}")?;
        let name = || format!("line {number}: {line}");
        let expanded = sender.fixtures.expand(line);
        match split_word(&expanded) {
            ("" | "flags" | "file" | "issuer", _) => {}
            ("restart", flags) => sender.server.restart(flags).await.with_context(name)?,
            ("#", comment) => is_known_difference = comment.starts_with("differs:"),
            ("settle", _) if mode == RecordingMode::Record => pause(SETTLE_PAUSE).await,
            ("settle", _) => settled_at = Instant::now() + SETTLE_TIMEOUT,
            ("base", kind) => {
                let (object, _) = lines.next().context("a file ends with a base")?;
                writeln!(recorded.text, "{object}")?;
                sender.set_base(kind, object).await.with_context(name)?;
            }
            (word, rest) => {
                if sender.run_setup(word, rest).await.with_context(name)? {
                    continue;
                }
                let mut had = Vec::new();
                while let Some((line, _)) = lines.next_if(|(line, _)| line.starts_with("  ")) {
                    had.push(line[2..].to_owned());
                }
                let is_known_difference =
                    std::mem::take(&mut is_known_difference) && mode == RecordingMode::Replay;
                let (response, differences) = loop {
                    let (response, has_written) =
                        sender.send_case(&expanded).await.with_context(name)?;
                    let differences = compare(&had, &response);
                    let is_expected = differences.is_empty() != is_known_difference;
                    if is_expected || has_written || Instant::now() >= settled_at {
                        break (response, differences);
                    }
                    pause(REPEAT_INTERVAL).await;
                };
                for line in if differences.is_empty() { had } else { response } {
                    writeln!(recorded.text, "  {line}")?;
                }
                recorded.cases.push(SentCase { name: name(), is_known_difference, differences });
            }
        }
    }
    sender.remove_base().await?;
    Ok(recorded)
}

/// The settings that the lines of a file have made so far.
struct CaseSender<'a, 'p> {
    server: &'a mut CaseServer<'p>,
    fixtures: CaseFixtures,
    mode: RecordingMode,
    user: CaseUser,
    namespace: String,
    base: Option<Base>,
    /// A file's name and a document: a key and claims, or a configuration file and its content.
    template: (String, Value),
    collection_paths: HashMap<String, String>,
    watches: HashMap<String, WatchStream>,
}

impl<'a, 'p> CaseSender<'a, 'p> {
    fn new(server: &'a mut CaseServer<'p>, fixtures: CaseFixtures, mode: RecordingMode) -> Self {
        Self {
            server,
            fixtures,
            mode,
            user: CaseUser::default(),
            namespace: "default".to_owned(),
            base: None,
            template: Default::default(),
            collection_paths: HashMap::new(),
            watches: HashMap::new(),
        }
    }

    fn absolute_path(&self, path: &str) -> String {
        if path.starts_with('/') {
            path.to_owned()
        } else {
            format!("/api/v1/namespaces/{}/{path}", self.namespace)
        }
    }

    async fn set_base(&mut self, kind: &str, object: &str) -> Result<()> {
        self.remove_base().await?;
        let object = self.fixtures.expand(object);
        let base =
            Base::read(&self.server.side.client, &mut self.collection_paths, kind, &object).await?;
        self.base.insert(base).set_namespace(&self.namespace);
        Ok(())
    }

    async fn remove_base(&mut self) -> Result<()> {
        match self.base.take() {
            Some(base) => base.remove(&self.server.side.client).await,
            None => Ok(()),
        }
    }

    /// Runs a line that has no recorded response. Returns false if the line is a case.
    async fn run_setup(&mut self, word: &str, rest: &str) -> Result<bool> {
        let client = &self.server.side.client;
        match word {
            "keep" => _ = self.base.take().context("no base")?.stored(client).await?,
            "given" => self.base.as_mut().context("no base")?.give(client, rest).await?,
            "add" => self.base.as_ref().context("no base")?.add(client, rest).await?,
            "add-many" => {
                let (base, (count, changes)) =
                    (self.base.as_ref().context("no base")?, split_word(rest));
                for index in 0..count.parse::<usize>()? {
                    base.add(client, &changes.replace('#', &index.to_string())).await?;
                }
            }
            "as" => self.user = CaseUser::parse(rest)?,
            "with" => self.user = self.read_credentials(rest)?,
            "template" => {
                let (file, document) = split_word(rest);
                self.template = (file.to_owned(), serde_json::from_str(document)?);
            }
            "sign" => _ = self.sign(rest)?,
            "serve" => {
                let (path, rest) = split_word(rest);
                let (code, body) = split_word(rest);
                self.fixtures.serve(path, code.parse()?, body.to_owned());
            }
            "namespace" => {
                let object = json!({"metadata": {"name": rest}});
                let status =
                    send_json(client, "POST", "/api/v1/namespaces", Some(&object)).await?.status;
                ensure!(status.is_success() || status == 409, "the response was {status}");
                rest.clone_into(&mut self.namespace);
                if let Some(base) = &mut self.base {
                    base.set_namespace(rest);
                }
            }
            "let" => self.set_variable(rest).await?,
            "write" => {
                let (name, content) = split_word(rest);
                // The server must never read half of the file.
                let draft = self.server.path("draft");
                std::fs::write(&draft, content)?;
                std::fs::rename(draft, self.server.path(name))?;
            }
            "reply" => {
                let (path, response) = split_word(rest);
                self.fixtures
                    .webhook
                    .set_reply(path, Reply::Response(serde_json::from_str(response)?));
            }
            _ => return self.run_cache_setup(word, rest).await,
        }
        Ok(true)
    }

    /// Runs a line that opens a watch or acts on the store. Returns false for any other line.
    async fn run_cache_setup(&mut self, word: &str, rest: &str) -> Result<bool> {
        let (store, (name, rest)) = (&self.server.store, split_word(rest));
        match word {
            "open" => _ = self.watches.insert(name.to_owned(), self.open_watch(rest).await?),
            "store" => _ = store.write(name, rest).await?,
            "compact" => store.compact().await?,
            "disconnect" => store.disconnect(),
            "reconnect" => store.reconnect(),
            _ => return Ok(false),
        }
        Ok(true)
    }

    async fn open_watch(&self, path: &str) -> Result<WatchStream> {
        self.server.side.client.watch(&self.absolute_path(path), &[]).await
    }

    /// Runs a case that waits for a status code, or for the events of a new or an open watch.
    async fn run_wait(
        &self,
        word: &str,
        rest: &str,
        part: ComparedPart<'_>,
    ) -> Result<Vec<String>> {
        let (number, target) = split_word(rest);
        let fields = if let ComparedPart::Fields(fields) = part { fields } else { "metadata.name" };
        match word {
            "watch" => await_events(&self.open_watch(target).await?, number.parse()?, fields).await,
            "events" => {
                let stream = self.watches.get(target).context("no such watch is open")?;
                await_events(stream, number.parse()?, fields).await
            }
            _ => {
                let (client, path) = (&self.server.side.client, self.absolute_path(target));
                Ok(vec![await_status(client, number.parse()?, &path).await?.to_string()])
            }
        }
    }

    async fn set_variable(&mut self, line: &str) -> Result<()> {
        let (name, rest) = split_word(line);
        let (field, rest) = split_word(rest);
        let (path, sent) = split_word(rest);
        let method = if sent.is_empty() { "GET" } else { "POST" };
        let path = self.absolute_path(path);
        let client = &self.server.side.client;
        let object =
            body(&CaseUser::default().send(client, method, &path, JSON, sent.to_owned()).await?)?;
        let value = value_at(&object, field)?;
        ensure!(!value.is_null(), "{object} has no {field}");
        self.fixtures.set(name, value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        Ok(())
    }

    fn read_credentials(&mut self, line: &str) -> Result<CaseUser> {
        CaseUser::with_credentials(line, self.server.side.port, &mut self.fixtures)
    }

    fn sign(&mut self, changes: &str) -> Result<String> {
        let (key_file, claims) = &self.template;
        self.fixtures.sign(&self.server.path(key_file), &changed(claims, changes)?)
    }

    async fn review_self(&mut self, credentials: &str) -> Result<ApiHttpResponse> {
        let user = self.read_credentials(credentials)?;
        user.send(&self.server.side.client, "POST", SELF_REVIEWS, JSON, "{}".to_owned()).await
    }

    /// Returns the last line of a log as if it were the body of a response.
    fn read_last_line(&self, name: &str) -> Result<ApiHttpResponse> {
        let log = std::fs::read_to_string(self.server.path(name)).unwrap_or_default();
        let body = log.lines().last().unwrap_or_default().to_owned().into();
        Ok(ApiHttpResponse { status: http::StatusCode::OK, headers: http::HeaderMap::new(), body })
    }

    async fn try_start(&self, line: &str) -> Result<String> {
        let (flags, changes) = line.split_once(" ; ").unwrap_or((line, ""));
        let (file, content) = &self.template;
        if !file.is_empty() {
            std::fs::write(self.server.path(file), changed(content, changes)?.to_string())?;
        }
        let (outcome, log) = self.server.try_flags(flags).await?;
        // The author must see that kube-apiserver rejects the start for the intended reason.
        if self.mode == RecordingMode::Record {
            println!("{line}\n  {outcome}: {}", log.lines().last().unwrap_or_default());
        }
        Ok(outcome.to_owned())
    }

    /// Sends a case. Returns the lines of its response, and whether it may have changed an object.
    async fn send_case(&mut self, line: &str) -> Result<(Vec<String>, bool)> {
        let (request, part) = match line.rsplit_once(" => ") {
            Some((request, fields)) => (request, ComparedPart::Fields(fields)),
            None if line.starts_with("show") => (line, ComparedPart::Object),
            None if matches!(split_word(line).0, "can" | "whoami" | "login" | "review") => {
                (line, ComparedPart::Fields("status"))
            }
            None => (line, ComparedPart::Nothing),
        };
        let mut has_written = false;
        let response = match split_word(request.trim_start_matches("show-")) {
            (method @ ("GET" | "POST" | "PUT" | "PATCH" | "DELETE"), rest) => {
                let response = self.send_request(method, rest).await?;
                has_written =
                    response.status.is_success() && method != "GET" && !rest.contains("dryRun");
                response
            }
            ("can", rest) => {
                let review = self.user.access_review(rest)?;
                send_json(&self.server.side.client, "POST", ACCESS_REVIEWS, Some(&review)).await?
            }
            ("whoami", credentials) => self.review_self(credentials).await?,
            ("login", changes) => {
                let token = self.sign(changes)?;
                self.review_self(&format!("Authorization: Bearer {token}")).await?
            }
            ("review", changes) => {
                let review = json!({"spec": {"token": self.sign(changes)?}});
                send_json(&self.server.side.client, "POST", TOKEN_REVIEWS, Some(&review)).await?
            }
            (word @ ("watch" | "events" | "await"), rest) => {
                return Ok((self.run_wait(word, rest, part).await?, false));
            }
            ("logged", name) => self.read_last_line(name)?,
            ("start", rest) => return Ok((vec![self.try_start(rest).await?], true)),
            ("received", path) => {
                let mut requests = self.fixtures.webhook.take_requests();
                requests.retain(|(target, _)| target.starts_with(path));
                return Ok((
                    requests.iter().map(|(_, review)| review["spec"].to_string()).collect(),
                    true,
                ));
            }
            (verb, changes) => {
                let base = self.base.as_mut().context("no base")?;
                base.send_case(&self.server.side.client, &self.user, verb, changes).await?
            }
        };
        let mut lines = format_response(&response, part)?;
        if let Some(base) = &self.base {
            let of_version = format!("warning {} {} is deprecated", base.version, base.kind);
            lines.retain(|line| !line.starts_with(&of_version));
        }
        Ok((lines.iter().map(|line| self.fixtures.normalize(line)).collect(), has_written))
    }

    async fn send_request(&self, method: &str, rest: &str) -> Result<ApiHttpResponse> {
        let (path, rest) = split_word(rest);
        let (content_type, body) = match split_word(rest) {
            (word, body) if word.starts_with(char::is_alphabetic) && word.contains('/') => {
                (word, body)
            }
            _ if method == "PATCH" => ("application/merge-patch+json", rest),
            _ => (JSON, rest),
        };
        let path = self.absolute_path(path);
        self.user.send(&self.server.side.client, method, &path, content_type, body.to_owned()).await
    }
}

/// Splits a line into its first word and the rest.
pub(super) fn split_word(line: &str) -> (&str, &str) {
    line.split_once(' ').unwrap_or((line, ""))
}
