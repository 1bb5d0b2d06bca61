//! Reads scenarios from text. `scenarios/README.md` describes the format.

use anyhow::{Context, Result, bail, ensure};

use super::outage::Outage;
use super::path::{FieldPath, FieldTest};

/// A parsed scenario, with its definitions and its namespace substituted.
#[derive(Debug, Clone, Default)]
pub(super) struct Script {
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) is_sample: bool,
    pub(super) is_alone: bool,
    pub(super) is_undisturbed: bool,
    pub(super) has_outages: bool,
    pub(super) counts_pods: bool,
    pub(super) stays: bool,
    /// The differences to ignore: a kind and a field path, or `event` or `message` and an event
    /// reason.
    pub(super) ignored: Vec<(String, String)>,
    /// The steps, each with its first source line.
    pub(super) steps: Vec<(String, ScriptStep)>,
}

/// One step of a scenario.
#[derive(Debug, Clone)]
pub(super) enum ScriptStep {
    Write {
        kind: String,
        which: String,
        write: ObjectWrite,
        expects_rejection: bool,
    },
    Node {
        name: String,
        body: String,
    },
    Wait(Expectation),
    Event {
        reason: String,
        text: String,
    },
    /// Makes the API server reject these operations on these resources, and accept all others.
    Reject(Vec<(String, String)>),
    /// Replaces the outage that the controllers suffer.
    Outage(Outage),
    Compare,
}

/// The write that a step performs on an object.
#[derive(Debug, Clone)]
pub(super) enum ObjectWrite {
    Create(String),
    Patch(String),
    /// Deletes the object with these DeleteOptions.
    Delete(&'static str),
    Evict,
    /// Binds the pod to this node.
    Bind(String),
}

/// The condition that a `wait` step waits for.
#[derive(Debug, Clone)]
pub(super) struct Expectation {
    pub(super) count: Option<usize>,
    pub(super) kind: String,
    pub(super) which: String,
    pub(super) tests: Vec<FieldTest>,
}

/// The DeleteOptions for deletion without a grace period.
pub(super) const DELETE_IMMEDIATELY: &str =
    r#"{"gracePeriodSeconds":0,"propagationPolicy":"Background"}"#;

/// Parses the scenarios in a text and appends them to `scripts`.
pub(super) fn read(area: &str, text: &str, scripts: &mut Vec<Script>) -> Result<()> {
    let mut definitions: Vec<(String, String)> = Vec::new();
    let mut of_file = Script::default();
    let first = scripts.len();
    for (line, mut statement) in statements(text) {
        if let Some(name) = statement.strip_prefix("== ") {
            let namespace = format!("ns{:04}", scripts.len());
            scripts.push(Script { name: format!("{area}: {name}"), namespace, ..of_file.clone() });
            continue;
        }
        for (name, text) in &definitions {
            statement = substitute(&statement, name, text);
        }
        if let Some(definition) = statement.strip_prefix("define ") {
            let (name, text) = split_first_word(definition);
            definitions.insert(0, (format!("${name}"), text.to_owned()));
            continue;
        }
        let script = scripts[first..].last_mut().unwrap_or(&mut of_file);
        let statement = substitute(&statement, "$NS", &script.namespace);
        script.add(&statement).with_context(|| format!("{area}, line {line}"))?;
    }
    ensure!(of_file.steps.is_empty(), "{area} has a step before its first scenario");
    for script in &mut scripts[first..] {
        if !matches!(script.steps.last(), Some((_, ScriptStep::Compare))) {
            script.steps.push(("the end".to_owned(), ScriptStep::Compare));
        }
    }
    Ok(())
}

/// Splits a text into statements, each a line with its indented continuation lines, and returns
/// them with their line numbers.
fn statements(text: &str) -> Vec<(usize, String)> {
    let mut statements: Vec<(usize, String)> = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        match statements.last_mut() {
            _ if line.trim().is_empty() || line.trim_start().starts_with('#') => {}
            Some((_, last)) if line.starts_with(' ') => last.extend(["\n", line]),
            _ => statements.push((number, line.to_owned())),
        }
    }
    statements
}

/// Replaces `$NAME` where it is not the start of a longer name.
fn substitute(text: &str, name: &str, value: &str) -> String {
    let mut pieces = text.split(name);
    let mut result = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let continues = piece.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_');
        result.extend([if continues { name } else { value }, piece]);
    }
    result
}

/// Splits off the first word. The rest keeps its indentation if it starts on a new line.
fn split_first_word(text: &str) -> (&str, &str) {
    let text = text.trim_start();
    let (first, rest) = text.split_at(text.find(char::is_whitespace).unwrap_or(text.len()));
    (first, rest.trim_start_matches(' '))
}

impl Script {
    fn add(&mut self, statement: &str) -> Result<()> {
        match split_first_word(statement) {
            ("sample", "") => self.is_sample = true,
            ("alone", "") => self.is_alone = true,
            ("stays", "") => self.stays = true,
            ("undisturbed", "") => self.is_undisturbed = true,
            ("count", "pods") => self.counts_pods = true,
            ("ignore", rest) => {
                let (kind, path) = split_first_word(rest);
                self.ignored.push((kind.to_owned(), path.trim().to_owned()));
            }
            ("repeat", rest) => {
                let (count, step) = split_first_word(rest);
                for number in 1..=count.parse::<u16>()? {
                    self.add(&substitute(step, "$I", &number.to_string()))?;
                }
            }
            _ => {
                let step = parse_step(statement, false)?;
                self.has_outages |= matches!(step, ScriptStep::Outage(_));
                self.is_alone |= self.has_outages || matches!(step, ScriptStep::Node { .. });
                let line = statement.chars().take_while(|c| *c != '\n').take(160).collect();
                self.steps.push((line, step));
            }
        }
        Ok(())
    }
}

fn parse_step(statement: &str, expects_rejection: bool) -> Result<ScriptStep> {
    let (verb, arguments) = split_first_word(statement);
    let (first, after_first) = split_first_word(arguments);
    let (second, rest) = split_first_word(after_first);
    let write = |kind: &str, which: &str, write| {
        ensure!(!which.is_empty(), "{verb} needs a name");
        Ok(ScriptStep::Write {
            kind: kind.to_owned(),
            which: which.to_owned(),
            write,
            expects_rejection,
        })
    };
    match verb {
        "create" => write(first, second, ObjectWrite::Create(rest.to_owned())),
        "patch" => write(first, second, ObjectWrite::Patch(rest.to_owned())),
        "delete" => write(first, second, ObjectWrite::Delete(delete_options(rest)?)),
        "evict" => write("pod/eviction", first, ObjectWrite::Evict),
        "bind" => write("pod/binding", first, ObjectWrite::Bind(second.to_owned())),
        _ if expects_rejection => bail!("`refused` does not apply to {verb}"),
        "refused" => parse_step(arguments, true),
        "stop" | "start" => {
            let state = if verb == "stop" { "stopped" } else { "null" };
            let patch = format!("metadata: {{annotations: {{engram.dev/kubelet: {state}}}}}");
            write("node", first, ObjectWrite::Patch(patch))
        }
        "node" => Ok(ScriptStep::Node { name: first.to_owned(), body: after_first.to_owned() }),
        "wait" => Expectation::parse(arguments).map(ScriptStep::Wait),
        "event" => {
            let quoted = after_first.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
            let text = quoted.unwrap_or(after_first).trim().to_owned();
            Ok(ScriptStep::Event { reason: first.to_owned(), text })
        }
        "reject" => {
            let writes = arguments.split_whitespace().map(|word| {
                let (operation, resource) = word.split_once(':').context("a colon is missing")?;
                Ok((operation.to_uppercase(), resource.to_owned()))
            });
            writes.collect::<Result<_>>().map(ScriptStep::Reject)
        }
        "accept" => Ok(ScriptStep::Reject(Vec::new())),
        "halt" | "fail" | "recover" => Outage::parse(verb, arguments).map(ScriptStep::Outage),
        "compare" => Ok(ScriptStep::Compare),
        _ => bail!("unknown step {verb:?}"),
    }
}

fn delete_options(word: &str) -> Result<&'static str> {
    Ok(match word.trim() {
        "" => r#"{"propagationPolicy":"Background"}"#,
        "orphan" => r#"{"propagationPolicy":"Orphan"}"#,
        "foreground" => r#"{"propagationPolicy":"Foreground"}"#,
        "now" => DELETE_IMMEDIATELY,
        other => bail!("unknown way to delete: {other:?}"),
    })
}

impl Expectation {
    /// Parses the arguments of a `wait` step.
    pub(super) fn parse(text: &str) -> Result<Self> {
        let mut is_quoted = false;
        let words = text.split(|c: char| {
            is_quoted ^= c == '"';
            c.is_whitespace() && !is_quoted
        });
        let words: Vec<_> =
            words.filter(|it| !it.is_empty()).map(|it| it.replace('"', "")).collect();
        let count = words.first().and_then(|it| it.parse().ok());
        let [kind, which, tests @ ..] = &words[usize::from(count.is_some())..] else {
            bail!("wait needs a kind and a name");
        };
        let tests = tests.iter().map(|it| FieldTest::parse(it)).collect::<Result<_>>()?;
        Ok(Self { count, kind: kind.clone(), which: which.clone(), tests })
    }
}

/// Finds the first `${KIND NAME PATH}` in a body, and returns its whole text and its three parts.
pub(super) fn reference(body: &str) -> Option<(&str, &str, &str, FieldPath)> {
    body.match_indices("${").find_map(|(at, _)| {
        let whole = &body[at..=at + body[at..].find('}')?];
        let words: Vec<_> = whole[2..whole.len() - 1].split_whitespace().collect();
        let [kind, name, path] = words[..] else { return None };
        Some((whole, kind, name, FieldPath::parse(path)))
    })
}
