//! Parses the scenarios that are written as text: those that each cover one part of the API, and
//! the bad-input cases.
//!
//! Must not know: how they are run.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail};

use super::steps::{APPLY, Act, JSON, JSON_PATCH, MERGE, PARTIAL, STRATEGIC, Scenario, TABLE};

/// Returns the scenarios that each cover one part of the API.
///
/// *Errors*: the file does not parse.
pub fn all() -> Result<Vec<Scenario>> {
    let mut all = parse(include_str!("topics.txt")).context("topics.txt")?;
    all.extend(parse(include_str!("owners.txt")).context("owners.txt")?);
    all.extend(parse(include_str!("handlers.txt")).context("handlers.txt")?);
    all.extend(parse(include_str!("custom.txt")).context("custom.txt")?);
    Ok(all)
}

/// Returns the bad-input cases that can be written as text.
///
/// *Errors*: the file does not parse.
pub fn bad_input() -> Result<Vec<Scenario>> {
    parse(include_str!("bad_input.txt")).context("bad_input.txt")
}

/// Parses a script. The first lines of `topics.txt` describe the format.
///
/// *Errors*: a line is malformed.
pub fn parse(text: &str) -> Result<Vec<Scenario>> {
    let mut scenarios: Vec<Scenario> = Vec::new();
    // The steps borrow from their lines until the process exits.
    for line in expand(text).join("\n").leak().lines() {
        if let Some(name) = line.strip_prefix("== ") {
            scenarios.push(Scenario::new(name));
            continue;
        }
        let Some(scenario) = scenarios.last_mut() else { bail!("before any scenario: {line}") };
        act(scenario, line).with_context(|| line.to_owned())?;
    }
    Ok(scenarios)
}

/// Returns the lines of a script without comments, variables and alternatives.
fn expand(text: &str) -> Vec<String> {
    let mut variables = BTreeMap::<String, String>::new();
    let mut lines = Vec::new();
    for line in text.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        let line =
            variables.iter().fold(line.to_owned(), |line, (name, value)| line.replace(name, value));
        match line.strip_prefix("let ").and_then(|rest| rest.split_once(' ')) {
            Some((name, value)) => _ = variables.insert(format!("${{{name}}}"), value.to_owned()),
            None => lines.extend(expand_alternatives(&line)),
        }
    }
    lines
}

/// Returns a copy of the line for each combination of its `<<A | B>>` parts.
fn expand_alternatives(line: &str) -> Vec<String> {
    let parts = line.split_once("<<").and_then(|(before, it)| Some((before, it.split_once(">>")?)));
    let Some((before, (choices, after))) = parts else { return vec![line.to_owned()] };
    choices
        .split(" | ")
        .flat_map(|it| expand_alternatives(&format!("{before}{it}{after}")))
        .collect()
}

/// Parses one line and adds its step to the scenario.
pub(super) fn act(scenario: &mut Scenario, line: &'static str) -> Result<()> {
    if let Some(webhook) = super::webhooks::act(line)? {
        scenario.acts.push(Act::Webhook(webhook));
        return Ok(());
    }
    if let Some(strategy) = line.strip_prefix("define widgets ") {
        super::widgets::define(scenario, strategy);
        return Ok(());
    }
    if line == "undefine widgets" {
        super::widgets::undefine(scenario);
        return Ok(());
    }
    if line == "close" {
        scenario.close();
        return Ok(());
    }
    if let Some(rest) = line.strip_prefix("wait ") {
        let (status, rest) = rest.split_once(' ').context("no path")?;
        let (target, text) = rest.split_once(' ').unwrap_or((rest, ""));
        scenario.wait(status.parse()?, text, target);
        return Ok(());
    }
    if let Some(rest) = line.strip_prefix("open \"") {
        let (name, rest) = rest.split_once("\" ").context("the name does not end")?;
        let (target, accept) = rest.split_once(" as ").unwrap_or((rest, "json"));
        scenario.open(name, target, media_type(accept));
        return Ok(());
    }
    let (method, rest) = line.split_once(' ').context("no path")?;
    let (rest, content_type, body) = body(rest)?;
    let (target, accept) = rest.split_once(" as ").unwrap_or((rest, "json"));
    scenario.raw(method, target, media_type(accept), content_type, body);
    Ok(())
}

/// Splits a line into the text before the body, the body's content type, and the body.
fn body(rest: &'static str) -> Result<(&'static str, &'static str, String)> {
    let typed = |after: &'static str| after.split_once(' ').context("a type without a body");
    if let Some((before, after)) = rest.split_once(" text ") {
        let (content_type, text) = typed(after)?;
        return Ok((before, media_type(content_type), serde_json::from_str(text)?));
    }
    match rest.split_once(" with ") {
        Some((before, after)) => {
            let (content_type, text) = typed(after)?;
            Ok((before, media_type(content_type), text.to_owned()))
        }
        None => Ok((rest, "", String::new())),
    }
}

fn media_type(word: &'static str) -> &'static str {
    match word {
        "json" => JSON,
        "table" => TABLE,
        "partial" => PARTIAL,
        "merge" => MERGE,
        "operations" => JSON_PATCH,
        "strategic" => STRATEGIC,
        "apply" => APPLY,
        "none" => "",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::super::steps::Act;

    #[test]
    fn all_scenario_files_parse() {
        assert!(super::all().expect("part of this crate").len() >= 10);
        assert!(super::bad_input().expect("part of this crate").len() >= 100);
    }

    #[test]
    fn a_request_line_is_parsed_into_method_path_accept_and_body() {
        let text = "== x\nPUT /a?b=c as table with merge {\"a\": 1}\nopen \"n\" /w\nclose\n";
        let scenarios = super::parse(text).expect("well formed");
        let [Act::SendRequest(put), Act::Open { name, .. }, Act::Close] = &scenarios[0].acts[..]
        else {
            panic!("{scenarios:?}");
        };
        assert_eq!((put.method, put.target.as_str(), name.as_str()), ("PUT", "/a?b=c", "n"));
        assert_eq!((put.accept, put.content_type), (super::TABLE, super::MERGE));
        assert_eq!(put.body, "{\"a\": 1}");
    }

    #[test]
    fn a_line_outside_a_scenario_or_without_a_path_is_rejected() {
        assert!(super::parse("GET /a").is_err());
        assert!(super::parse("== x\nGET").is_err());
    }
}
