//! Normalizes kubectl's output by masking the values that differ between servers.
//!
//! Must not know: how kubectl was run.

use crate::diff::mask::{is_age, mask_text};

/// Returns the normalized lines of the output.
#[must_use]
pub(super) fn comparable(output: &str, own_port: u16, explains: bool) -> Vec<String> {
    let own = format!("127.0.0.1:{own_port}");
    let lines = output.lines().filter(|line| !explains || is_structure(line));
    // Drop the progress lines of a rollout, because they depend on timing.
    let lines = lines.filter(|line| !line.starts_with("Waiting for deployment "));
    lines.map(|text| line(&text.replace(&own, "<server>"))).collect()
}

/// Rewrites the JSON that `get --raw` prints with one member on each line, sorted by name.
pub(super) fn indent_raw_json(command: &str, output: &str) -> String {
    match serde_json::from_str::<serde_json::Value>(output) {
        Ok(mut value) if command.starts_with("get --raw ") => {
            value.sort_all_objects();
            format!("{value:#}")
        }
        _ => output.to_owned(),
    }
}

/// Returns whether a line of `kubectl explain` names a kind, a field, its type or its values,
/// rather than being descriptive text.
fn is_structure(line: &str) -> bool {
    let heading = ["GROUP:", "KIND:", "VERSION:", "FIELD:", "FIELDS:", "error:"];
    let values = line.trim_start().starts_with("enum:");
    let field = line.contains("\t<") && line.contains('>');
    values || field || heading.iter().any(|heading| line.starts_with(heading))
}

fn line(text: &str) -> String {
    let text = without_time(&without_log_prefix(text));
    let indent = text.len() - text.trim_start().len();
    let words: Vec<String> = text.split_whitespace().map(word).collect();
    // Collapse whitespace, because a column's width may depend on a masked value.
    let line = " ".repeat(indent) + &words.join(" ");
    after_key(&line, "resourceVersion: ", "resourceVersion: <rv>")
        .or_else(|| after_key(&line, "\"resourceVersion\": ", "\"resourceVersion\": <rv>"))
        .unwrap_or(line)
}

fn after_key(line: &str, key: &str, masked: &str) -> Option<String> {
    let at = line.find(key)?;
    Some(format!("{}{masked}", &line[..at]))
}

/// Masks a word that is an age, a generated name, a temporary directory or a similar variable
/// value.
fn word(word: &str) -> String {
    let bare = word.trim_matches(['(', ')', ',', '"', '\'', ':']);
    if is_age(bare) && !bare.ends_with('y') {
        return word.replace(bare, "<age>");
    }
    let masked = mask_text(word);
    let folders = ["/LIVE-", "/MERGED-", "/kubectl-edit-"].iter().find_map(|folder| {
        let (before, after) = masked.split_once(folder)?;
        let after = after.trim_start_matches(|next: char| next.is_ascii_digit());
        let before = before.rfind(['"', '\'']).map_or("", |at| &before[..=at]);
        Some(format!("{before}{folder}<n>{after}"))
    });
    let masked = folders.unwrap_or(masked);
    masked.split('/').map(without_suffix).collect::<Vec<_>>().join("/")
}

/// Masks the random five-character suffix of a name such as `web-7c5d9f8b9-x2b4f`.
fn without_suffix(name: &str) -> String {
    let end = name.trim_end_matches([':', ',', '"', '\'', ')']).len();
    let (bare, rest) = name.split_at(end);
    match bare.rsplit_once('-') {
        Some((base, suffix))
            if suffix.len() == 5
                && suffix.bytes().all(|byte| b"bcdfghjklmnpqrstvwxz2456789".contains(&byte)) =>
        {
            format!("{base}-<5>{rest}")
        }
        _ => name.to_owned(),
    }
}

/// Masks the time and process ID in a log prefix such as `E1121 12:26:32.263860 32543
/// memcache.go:265]`.
fn without_log_prefix(text: &str) -> String {
    let severity = text.starts_with(['E', 'W', 'I', 'F']);
    let numbered = text.get(1..5).is_some_and(|day| day.bytes().all(|byte| byte.is_ascii_digit()));
    match text.split_once("] ") {
        Some((_, message)) if severity && numbered => format!("<log> {message}"),
        _ => text.to_owned(),
    }
}

/// Masks times such as `Sat, 21 Nov 2026 12:26:32 +0000` and `2026-11-21 12:26:32.1 +0000`.
fn without_time(text: &str) -> String {
    let text = without_precise_time(text);
    let Some(zone) = text.find(" +0000") else { return text };
    match zone.checked_sub("Sat, 21 Nov 2026 12:26:32".len()) {
        Some(at) if text.get(at + 3..at + 5) == Some(", ") && text.is_char_boundary(at) => {
            format!("{}<time>{}", &text[..at], &text[zone + " +0000".len()..])
        }
        _ => text,
    }
}

/// Masks the time that `diff` prints after a file name, such as `2026-11-21 12:26:32.1 +0000`.
fn without_precise_time(text: &str) -> String {
    let names_file = text.starts_with("--- ") || text.starts_with("+++ ");
    match text.split_once('\t') {
        Some((before, _)) if names_file => format!("{before} <time>"),
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::line;

    #[test]
    fn server_specific_values_are_masked_and_other_text_is_kept() {
        for (text, masked) in [
            (
                "web-7c5d9f8b9-x2b4f   1/1     Running   0          5s",
                "web-7c5d9f8b9-<5> 1/1 Running 0 <age>",
            ),
            ("  resourceVersion: \"123\"", "  resourceVersion: <rv>"),
            ("CreationTimestamp:  Sat, 21 Nov 2026 12:26:32 +0000", "CreationTimestamp: <time>"),
            ("E1121 12:26:32.263860   32543 memcache.go:265] \"Unhandled\"", "<log> \"Unhandled\""),
            ("Start Time: Tue, 01 Jan 2030 00:00:00 +0000", "Start Time: <time>"),
            ("+++ a\t2030-01-01 00:00:00.1 +0000", "+++ a <time>"),
            ("cpu: 250m", "cpu: 250m"),
            ("pod \"one\" deleted", "pod \"one\" deleted"),
        ] {
            assert_eq!(line(text), masked);
        }
    }
}
