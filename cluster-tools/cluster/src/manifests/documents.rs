//! Splits a manifest file into documents, and parses them with the API server's own parsers.

use anyhow::{Context as _, Result, bail, ensure};
use controllers::manifests::Manifest;
use schema::decode::{self, DecodedDocument, Limits};
use serde::de::IgnoredAny;

/// Returns the objects of a file. *Errors*: any document is invalid.
pub(super) fn parse(bytes: &[u8]) -> Result<Vec<Manifest>> {
    let text = decode_text(bytes)?.replace("\r\n", "\n").replace('\r', "\n");
    // Files that were concatenated can have several byte order marks.
    let text = text.trim_start_matches('\u{feff}').replace("\n\u{feff}", "\n");
    ensure!(!text.trim().is_empty(), "the file is empty");
    let mut manifests = Vec::new();
    for (lines_before, section) in split_sections(&text) {
        let place = || format!("the document at line {}", lines_before + 1);
        let documents = parse_section(&section).or_else(|_| {
            // Parse it again behind blank lines, so that the message has the file's line numbers.
            parse_section(&("\n".repeat(lines_before) + &section)).with_context(place)
        })?;
        for document in documents {
            manifests.extend(Manifest::from_document(document.value).with_context(place)?);
        }
    }
    Ok(manifests)
}

fn decode_text(bytes: &[u8]) -> Result<String> {
    let read_unit = match bytes {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return String::from_utf8(bytes.to_vec()).context("save the file as UTF-8"),
    };
    let (pairs, rest) = bytes.as_chunks();
    ensure!(rest.is_empty(), "the file ends within a UTF-16 character");
    Ok(String::from_utf16(&pairs.iter().copied().map(read_unit).collect::<Vec<_>>())?)
}

/// Splits the text at YAML's document markers. Each part comes with the number of lines before it.
fn split_sections(text: &str) -> Vec<(usize, String)> {
    let (mut sections, mut current) = (Vec::new(), (0, String::new()));
    for (index, line) in text.split_inclusive('\n').enumerate() {
        let rest = line.strip_prefix("---").or_else(|| line.strip_prefix("..."));
        match rest.filter(|rest| rest.chars().next().is_none_or(char::is_whitespace)) {
            Some(rest) => sections.push(std::mem::replace(&mut current, (index, rest.to_owned()))),
            None if line.starts_with("%YAML ") => current.1.push('\n'),
            None => current.1.push_str(line),
        }
    }
    sections.push(current);
    sections
}

/// Parses one YAML document, or a sequence of JSON values, as `jq` prints them.
fn parse_section(text: &str) -> Result<Vec<DecodedDocument>> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    let (mut documents, mut start) = (Vec::new(), 0);
    while text[start..].trim_start().starts_with(['{', '[']) {
        match values.next() {
            Some(Ok(_)) => {
                let value = &text.as_bytes()[start..values.byte_offset()];
                documents.push(decode::json(value, Limits::default())?);
                start = values.byte_offset();
            }
            Some(Err(error)) if start > 0 || error.is_eof() => bail!("invalid JSON: {error}"),
            // YAML's flow style starts like JSON.
            _ => break,
        }
    }
    documents.push(decode::yaml(&text.as_bytes()[start..], Limits::default())?);
    // Without a marker between two documents, the second would silently replace the first. Other
    // duplicates are accepted, as by kubectl, because a merge key can cause them.
    if let Some(line) = documents.iter().find_map(|document| document.second_object_line) {
        bail!(
            "line {line}: key \"apiVersion\" already set in map; \
             separate objects by a line with ---"
        );
    }
    Ok(documents)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_missing_separator_is_reported_after_any_number_of_duplicate_keys() {
        let object = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata:\n";
        let text = [object, &"  key: value\n".repeat(200), object].concat();
        let error = super::parse(text.as_bytes()).map(drop).expect_err("two objects");
        assert!(format!("{error:#}").contains("line 205: key \"apiVersion\""), "{error:#}");
    }
}
