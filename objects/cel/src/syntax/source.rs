//! The source text of an expression, and its errors formatted as in cel-go: the position, the
//! source line and a caret under the column.

use std::fmt::Write as _;

/// The maximum length of a source line that is printed under an error message.
const PRINTED_LINE_BYTES_MAX: usize = 16_384;

/// The maximum number of errors printed. Further errors are only counted.
const PRINTED_PROBLEMS_MAX: usize = 100;

/// The text of one expression.
#[derive(Clone, Debug)]
pub(crate) struct SourceText {
    text: String,
}

/// One error in an expression, at a line (from 1) and a column (code points, from 0).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The line, from 1.
    pub line: u32,
    /// The column in code points, from 0.
    pub column: u32,
    /// The error message, which matches cel-go's.
    pub message: String,
}

/// The reason why an expression does not compile: all its errors, formatted with their source
/// lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompileError {
    /// The errors, sorted by position; empty if the failure is a constant that cannot be computed.
    pub problems: Vec<Problem>,
    formatted: String,
}

impl CompileError {
    /// Creates the error for a constant that cannot be computed, such as `int("a")`. It has no
    /// position.
    pub(crate) fn from_constant(message: String) -> CompileError {
        CompileError { problems: Vec::new(), formatted: message }
    }
}

impl std::fmt::Display for CompileError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.formatted)
    }
}

impl std::error::Error for CompileError {}

impl SourceText {
    pub(crate) fn new(text: &str) -> SourceText {
        SourceText { text: text.to_owned() }
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Creates an error at an offset in code points.
    pub(crate) fn problem(&self, offset: u32, message: impl Into<String>) -> Problem {
        let (mut line, mut column) = (1, 0);
        for character in self.text.chars().take(offset as usize) {
            if character == '\n' {
                line += 1;
                column = 0;
            } else {
                column += 1;
            }
        }
        Problem { line, column, message: message.into() }
    }

    /// Creates an error about the whole expression. It has no position, which cel-go shows as -1:0.
    pub(crate) fn problem_without_place(message: impl Into<String>) -> Problem {
        Problem { line: 0, column: 0, message: message.into() }
    }

    /// Combines the errors into one compile error, sorted by position.
    pub(crate) fn error(&self, mut problems: Vec<Problem>) -> CompileError {
        problems.sort_by_key(|problem| (problem.line, problem.column));
        let hidden = problems.len().saturating_sub(PRINTED_PROBLEMS_MAX);
        let mut formatted: Vec<String> =
            problems.iter().take(PRINTED_PROBLEMS_MAX).map(|problem| self.show(problem)).collect();
        if hidden > 0 {
            formatted.push(format!("{hidden} more errors were truncated"));
        }
        CompileError { formatted: formatted.join("\n"), problems }
    }

    fn show(&self, problem: &Problem) -> String {
        let Problem { line, column, message } = problem;
        if *line == 0 {
            return format!("ERROR: <input>:-1:0: {message}");
        }
        if self.text.is_empty() {
            return format!("ERROR: <input>:1:0: {message}");
        }
        let mut formatted = format!("ERROR: <input>:{line}:{}: {message}", column + 1);
        let text = self.text.split('\n').nth(*line as usize - 1).unwrap_or_default();
        if text.len() <= PRINTED_LINE_BYTES_MAX {
            let text = text.replace('\t', " ");
            let _ = write!(formatted, "\n | {text}\n | ");
            let mut characters = text.chars();
            // Wide characters get wide dots, so that the caret stands below its column.
            for character in characters.by_ref().take(*column as usize) {
                formatted.push(if character.is_ascii() { '.' } else { '\u{ff0e}' });
            }
            formatted.push(if characters.next().is_none_or(|c| c.is_ascii()) {
                '^'
            } else {
                '\u{ff3e}'
            });
        }
        formatted
    }
}
