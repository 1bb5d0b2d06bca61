//! Formats the responses of `past.engram.dev` for a terminal.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;
use system::help::{align_columns, escape_controls};

const VALUE_CHARS_MAX: usize = 200;
/// A longer preview repeats its warnings at the end.
const SCREEN_LINES: usize = 40;

/// A history or an undeletion. Each lacks some of the fields.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PastResponse {
    items: Vec<PastItem>,
    time: String,
    author: String,
    archive_start: Option<String>,
    pub(super) revision: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PastItem {
    resource: String,
    namespace: String,
    name: String,
    time: String,
    authors: Vec<String>,
    action: String,
    fields: Vec<FieldChange>,
    note: Option<String>,
}

#[derive(Deserialize)]
struct FieldChange {
    path: String,
    old: Value,
    new: Value,
}

impl PastResponse {
    pub(super) fn count(&self, action: &str) -> usize {
        self.items.iter().filter(|item| item.action == action).count()
    }
}

impl PastItem {
    fn object(&self, with_namespace: bool) -> String {
        let Self { resource, name, namespace, .. } = self;
        match with_namespace && !namespace.is_empty() {
            true => format!("{resource}/{name} in {namespace}"),
            false => format!("{resource}/{name}"),
        }
    }
}

pub(super) fn history(history: PastResponse, with_namespaces: bool, since_ms: i64) -> String {
    let start = history.archive_start.as_deref().map(escape_controls);
    if history.items.is_empty() {
        let since = start
            .map_or(archive::format_time(since_ms), |it| format!("{it}, when the archive begins"));
        return format!("No changes found since {since}.\n");
    }
    let rows = history.items.iter().map(|it| {
        [it.time.clone(), it.object(with_namespaces), it.action.clone(), it.authors.join(", ")]
    });
    let mut lines = align_columns(["TIME", "OBJECT", "CHANGE", "AUTHOR"], rows.collect());
    for (line, item) in lines[1..].iter_mut().zip(&history.items) {
        let details = item.fields.iter().flat_map(describe_field).chain(item.note.clone());
        line.extend(details.map(|text| format!("    {}\n", escape_controls(&text))));
    }
    lines.extend(start.map(|it| format!("The archive has no changes before {it}.\n")));
    lines.concat()
}

fn describe_field(FieldChange { path, old, new }: &FieldChange) -> Vec<String> {
    let shorten = |text: &str| match text.char_indices().nth(VALUE_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    };
    if let Some((old, new)) = old.as_str().zip(new.as_str()).filter(|it| it.0.trim().contains('\n'))
    {
        let list_only_in = |sign, one: &str, other: &str| {
            let common = BTreeSet::from_iter(other.lines());
            Vec::from_iter(
                one.lines()
                    .filter(|it| !common.contains(it))
                    .map(|it| format!("  {sign} {}", shorten(it))),
            )
        };
        let lines =
            [vec![format!("{path}:")], list_only_in('-', old, new), list_only_in('+', new, old)]
                .concat();
        if lines.len() > 1 {
            return lines;
        }
    }
    let [old, new] = [old, new]
        .map(|it| if it.is_null() { "(none)".to_owned() } else { shorten(&it.to_string()) });
    vec![format!("{path}: {old} -> {new}")]
}

pub(super) fn preview(plan: &PastResponse) -> String {
    let author =
        if plan.author.is_empty() { "an unknown user" } else { &escape_controls(&plan.author) };
    let mut items = Vec::from_iter(&plan.items);
    let mut text = format!("Deleted at {} by {author}.\n{}", plan.time, list_actions(&items));
    items.retain(|it| {
        let note = it.note.as_deref().unwrap_or_default();
        !note.is_empty()
            && !["pods", "endpoints", "endpointslices.discovery.k8s.io"].contains(&&*it.resource)
    });
    if plan.items.len() > SCREEN_LINES && (1..plan.items.len() / 2).contains(&items.len()) {
        text += &format!("Of these, note:\n{}", list_actions(&items));
    }
    text + &format!("{} to restore.\n", plan.count("restore"))
}

/// Lists the results that differ from the preview, and counts the restored objects.
pub(super) fn outcome(plan: &PastResponse, done: &PastResponse) -> String {
    let summary = |it: &PastItem| {
        (it.object(true), it.action.replace("restored", "restore"), it.note.clone())
    };
    let planned = BTreeSet::from_iter(plan.items.iter().map(summary));
    let others = Vec::from_iter(done.items.iter().filter(|it| !planned.contains(&summary(it))));
    let table = if others.is_empty() {
        String::new()
    } else {
        format!("Unlike in the preview:\n{}", list_actions(&others))
    };
    let [restored, kept, skipped, failed] =
        ["restored", "exists", "skip", "failed"].map(|it| done.count(it));
    format!("{table}Restored {restored}, kept {kept} live, skipped {skipped}, failed {failed}.\n")
}

fn list_actions(items: &[&PastItem]) -> String {
    let namespaces =
        BTreeSet::from_iter(items.iter().map(|it| &it.namespace).filter(|it| !it.is_empty()));
    let rows = items.iter().map(|it| {
        [it.action.clone(), it.object(namespaces.len() > 1), it.note.clone().unwrap_or_default()]
    });
    align_columns(["ACTION", "OBJECT", "NOTE"], rows.collect()).concat()
}
