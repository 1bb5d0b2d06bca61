//! Error messages for invalid YAML. They match go-yaml's messages where both parsers detect the
//! same error.
//!
//! Compat: go-yaml counts lines from zero, adds one for scanner errors but not for parser errors,
//! and omits the line number if it is zero.

use granit_parser::{ErrorKind, ScanError};

/// Returns the message for an error, without the `yaml: ` prefix.
pub(super) fn error_message(error: &ScanError, text: &str) -> String {
    let line = error.marker().line();
    let last_line = text.matches('\n').count() + 1;
    let problem = match error.kind() {
        ErrorKind::UnclosedQuotedScalar | ErrorKind::InvalidQuotedScalarIndent => {
            return scanner(last_line, "found unexpected end of stream");
        }
        ErrorKind::SimpleKeyExpected | ErrorKind::InvalidSimpleKey => {
            return scanner(line + 1, "could not find expected ':'");
        }
        ErrorKind::UnexpectedEofFlowSequence
        | ErrorKind::UnexpectedEofFlowMapping
        | ErrorKind::UnexpectedEofImplicitFlowMapping
        | ErrorKind::UnclosedFlowCollection { .. } => {
            let open = innermost_open(text);
            return format!("line {}: {}", text.lines().count(), in_flow(text, open));
        }
        kind => kind,
    };
    let before = before(error, text);
    match parser_message(problem, before) {
        Some(message) => parser(line, message),
        None => scanner(line, &scanner_message(problem)),
    }
}

/// Returns the input before the position of an error.
fn before<'a>(error: &ScanError, text: &'a str) -> &'a str {
    error.marker().byte_offset().and_then(|at| text.get(..at)).unwrap_or(text)
}

/// Returns the message for an error that go-yaml's parser detects.
fn parser_message(kind: &ErrorKind, before: &str) -> Option<&'static str> {
    Some(match kind {
        ErrorKind::ExpectedNodeContent
        | ErrorKind::UnexpectedEofBlockMapping
        | ErrorKind::BlockEntryInFlowCollection => "did not find expected node content",
        ErrorKind::ExpectedBlockMappingKey
        | ErrorKind::InvalidTrailingSingleQuotedScalar
        | ErrorKind::InvalidTrailingDoubleQuotedScalar => "did not find expected key",
        ErrorKind::ExpectedBlockSequenceEntry => "did not find expected '-' indicator",
        ErrorKind::ExpectedFlowMappingSeparator => "did not find expected ',' or '}'",
        ErrorKind::ExpectedFlowSequenceSeparator => "did not find expected ',' or ']'",
        ErrorKind::MisplacedFlowCollectionEnd if needs_value(before) => {
            "did not find expected node content"
        }
        ErrorKind::MisplacedFlowCollectionEnd => "did not find expected key",
        ErrorKind::MismatchedFlowCollectionEnd { open, .. } => in_flow(before, *open),
        ErrorKind::ExpectedDocumentStart => "did not find expected <document start>",
        ErrorKind::UndeclaredTagHandle => "found undefined tag handle",
        _ => return None,
    })
}

/// Returns the message for an error that go-yaml's scanner detects. Other errors keep the message
/// of Engram's YAML parser.
fn scanner_message(kind: &ErrorKind) -> String {
    let message = match kind {
        ErrorKind::MappingValueNotAllowed
        | ErrorKind::InvalidColonPlacement
        | ErrorKind::InvalidMappingValueWhitespace => {
            "mapping values are not allowed in this context"
        }
        ErrorKind::MappingKeyNotAllowed => "mapping keys are not allowed in this context",
        ErrorKind::BlockSequenceEntryNotAllowed => {
            "block sequence entries are not allowed in this context"
        }
        ErrorKind::UnexpectedCharacter { .. }
        | ErrorKind::TabNotAllowed
        | ErrorKind::TabInBlockIndentation
        | ErrorKind::TabInIndentation => "found character that cannot start any token",
        ErrorKind::UnknownQuotedScalarEscape => "found unknown escape character",
        ErrorKind::MissingAnchorOrAliasName => {
            "did not find expected alphabetic or numeric character"
        }
        ErrorKind::MissingTagUri => "did not find expected tag URI",
        ErrorKind::UnsupportedYamlMajorVersion => "found incompatible YAML document",
        ErrorKind::RecursionLimitExceeded => "exceeded max depth",
        other => return other.to_string(),
    };
    message.to_owned()
}

/// Returns the message for a document that is nested too deeply.
pub(super) fn too_deep(line: usize, depth_max: usize) -> String {
    scanner(line, &format!("exceeded max depth of {depth_max}"))
}

fn scanner(line: usize, problem: &str) -> String {
    if line > 1 { format!("line {line}: {problem}") } else { problem.to_owned() }
}

fn parser(line: usize, problem: &str) -> String {
    scanner(line.saturating_sub(1), problem)
}

/// Returns the message for an unfinished flow collection: a missing value if a value was expected,
/// or else a missing separator.
fn in_flow(before: &str, open: char) -> &'static str {
    match (needs_value(before), open) {
        (true, _) => "did not find expected node content",
        (false, '{') => "did not find expected ',' or '}'",
        (false, _) => "did not find expected ',' or ']'",
    }
}

fn needs_value(before: &str) -> bool {
    before.trim_end().is_empty() || before.trim_end().ends_with(['[', '{', ',', ':'])
}

/// Returns the last bracket that is not closed. Quoting is ignored, so a bracket inside a string
/// can lead to the message for the wrong kind of bracket.
fn innermost_open(text: &str) -> char {
    let mut closed = 0;
    for c in text.chars().rev() {
        match c {
            ']' | '}' => closed += 1,
            '[' | '{' if closed == 0 => return c,
            '[' | '{' => closed -= 1,
            _ => {}
        }
    }
    '['
}
