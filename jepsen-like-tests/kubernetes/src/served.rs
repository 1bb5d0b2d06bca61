//! Generates the table of served resources and the suites that exercise each, from the schema and
//! the suites' own requests.
//!
//! Invariant: a suite exercises a resource if one of its requests or command lines names that
//! resource.
//!
//! Must not know: how a suite is run.

use anyhow::Result;
use schema::types::{Name, ResourceFacts, Schema};

use crate::diff::steps::{Act, Scenario};
use crate::diff::webhooks::{self, WebhookAct};
use crate::diff::{bad_input, kinds, topics};
use crate::kubectl;

const COVERAGE: &str = "
## Coverage of resources

These suites compare both servers:

- *discovery* compares the lists of resources.
- *life and random* takes one object from creation to deletion, and sends random requests for
  most kinds.
- *topics* has a script for each of several parts of the API.
- *bad input*, *webhooks* and *kubectl* compare invalid requests, admission, and kubectl's output.

`jepsen-like-tests/machines/cluster/streams.sh` tests connections to a node or a pod
(attach, exec, log, portforward, proxy) with real kubelets.

| resource | suites |
|---|---|
";

/// Returns the section on served resources, with one row per resource in the order of discovery.
#[must_use]
pub fn section() -> String {
    let mut text = String::from(include_str!("served.md"));
    text += "| resource | verbs | status | scale | other subresources |\n|---|---|---|---|---|\n";
    text.extend(Schema::builtin().resources().iter().map(|facts| row(facts)));
    text
}

/// Returns the section that lists the suites which cover each resource.
///
/// *Errors*: a file of this crate does not parse.
pub fn coverage() -> Result<String> {
    let suites = Suites::read()?;
    let mut text = String::from(COVERAGE);
    for facts in Schema::builtin().resources() {
        let names = suites.of(facts).join(", ");
        text += &format!("| `{}` {} | {names} |\n", facts.api_version(), facts.plural);
    }
    Ok(text)
}

fn row(facts: &ResourceFacts) -> String {
    let sub = |name: &str| {
        facts.subresource(name).map_or_else(|| "–".to_owned(), |sub| format_verbs(&sub.verbs))
    };
    let others = facts.subresources.iter().filter(|sub| !["status", "scale"].contains(&&*sub.name));
    let others: Vec<String> =
        others.map(|sub| format!("{} ({})", sub.name, format_verbs(&sub.verbs))).collect();
    let others = if others.is_empty() { "–".to_owned() } else { others.join("; ") };
    format!(
        "| `{}` {} | {} | {} | {} | {others} |\n",
        facts.api_version(),
        facts.plural,
        format_verbs(&facts.verbs),
        sub("status"),
        sub("scale"),
    )
}

/// All eight verbs of a stored resource.
const ALL: [&str; 8] =
    ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];

fn format_verbs(verbs: &[Name]) -> String {
    if verbs == ALL { "all".to_owned() } else { verbs.join(", ") }
}

/// The requests and commands that the suites send.
struct Suites {
    /// The paths of all requests, by suite.
    conversations: [(&'static str, Vec<String>); 4],
    /// The resource names and kinds used in the kubectl script.
    mentions: Vec<String>,
}

impl Suites {
    fn read() -> Result<Self> {
        let mut bad = bad_input::cases()?;
        bad.push(bad_input::preparation());
        let lives: Vec<Scenario> =
            kinds::all()?.iter().map(crate::diff::lifecycle::scenario_for).collect();
        let sections = kubectl::script()?;
        let lines = sections.iter().flat_map(|section| section.lines());
        let mut mentions: Vec<String> = lines.flat_map(|line| named(&line.words)).collect();
        let files = sections.iter().flat_map(|section| &section.files);
        mentions.extend(files.flat_map(|(_, text)| kinds_in(text)));
        Ok(Self {
            conversations: [
                ("life and random", requested_paths(&lives)),
                ("topics", requested_paths(&topics::all()?)),
                ("bad input", requested_paths(&bad)),
                (
                    "webhooks",
                    requested_paths(
                        &[webhooks::all()?, crate::diff::policies::all(0, 0)?].concat(),
                    ),
                ),
            ],
            mentions,
        })
    }

    /// Returns the suites that use a resource. Discovery is compared for every resource.
    fn of(&self, facts: &ResourceFacts) -> Vec<&'static str> {
        let mut found = vec!["discovery"];
        for (suite, paths) in &self.conversations {
            if paths.iter().any(|path| is_at(path, facts)) {
                found.push(suite);
            }
        }
        let others = [&facts.plural, &facts.singular, &facts.kind];
        let mut names = facts.short_names.iter().chain(others);
        let preferred = Schema::builtin().resources().iter().find(|it| it.plural == facts.plural);
        let is_preferred = preferred.is_some_and(|first| first.group == facts.group);
        if is_preferred && names.any(|name| self.mentions.iter().any(|word| word == name)) {
            found.push("kubectl");
        }
        found
    }
}

/// Returns the paths that the scenarios request.
fn requested_paths(scenarios: &[Scenario]) -> Vec<String> {
    let path = |target: &str| target.split('?').next().unwrap_or_default().to_owned();
    let acts = scenarios.iter().flat_map(|scenario| &scenario.acts);
    acts.filter_map(|act| match act {
        Act::SendRequest(request) => Some(path(&request.target)),
        Act::Open { target, .. } => Some(path(target)),
        Act::Webhook(WebhookAct::Configure(resource, ..)) => Some(webhooks::path_of(resource)),
        Act::Wait { .. } | Act::Settle { .. } | Act::Close | Act::Webhook(_) => None,
    })
    .collect()
}

/// Returns whether a request path addresses the resource.
fn is_at(path: &str, facts: &ResourceFacts) -> bool {
    let root = if facts.group.is_empty() { "/api/" } else { "/apis/" };
    let Some(rest) = path.strip_prefix(root) else { return false };
    let Some(rest) = rest.strip_prefix(&format!("{}/", facts.api_version())) else { return false };
    let mut parts = rest.split('/');
    match (parts.next(), parts.next(), parts.next()) {
        (Some("namespaces"), _, None | Some("status" | "finalize")) => facts.plural == "namespaces",
        (Some("namespaces"), _, Some(plural)) => facts.namespaced && plural == facts.plural,
        (plural, ..) => plural == Some(&facts.plural),
    }
}

/// Returns the resource names in a command line such as `get cm,secret` or `set image
/// deployment/web`.
fn named(line: &[String]) -> Vec<String> {
    let mentions = line.iter().filter(|word| !word.starts_with('-')).enumerate();
    let mentions = mentions.filter(|(at, word)| *at == 1 || word.contains('/'));
    let mentions = mentions.flat_map(|(_, word)| word.split(','));
    mentions.map(|word| word.split(['/', '.']).next().unwrap_or_default().to_owned()).collect()
}

/// The kinds of the objects in a file.
fn kinds_in(text: &str) -> Vec<String> {
    let lines = text.lines().filter_map(|line| line.strip_prefix("kind: "));
    lines.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use schema::types::Schema;

    use super::{Suites, is_at, row};

    #[test]
    fn resource_is_identified_from_its_request_path() {
        let resources = Schema::builtin().resources();
        let of = |path: &str| {
            let found: Vec<_> = resources.iter().filter(|it| is_at(path, it)).collect();
            found.iter().map(|it| &*it.plural).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(of("/api/v1/namespaces/a/pods/b/status"), "pods");
        assert_eq!(of("/apis/apps/v1/namespaces/a/deployments"), "deployments");
        assert_eq!(of("/api/v1/namespaces/a"), "namespaces");
        assert_eq!(of("/api/v1/namespaces"), "namespaces");
        assert_eq!(of("/api/v1/nodes/a"), "nodes");
        assert_eq!(of("/apis/apps/v9/deployments"), "");
    }

    #[test]
    fn a_row_names_verbs_subresources_and_suites() {
        let suites = Suites::read().expect("files of this crate");
        let facts = Schema::builtin().resource("apps", "v1", "deployments").expect("served");
        let row = row(facts);
        let verbs = "| all | get, patch, update | get, patch, update | – |";
        assert!(row.contains(verbs), "{row}");
        let expected = "discovery, life and random, topics, bad input, webhooks, kubectl";
        assert_eq!(suites.of(facts).join(", "), expected);
    }
}
