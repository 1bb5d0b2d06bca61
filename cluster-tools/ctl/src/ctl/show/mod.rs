//! The output formats: documents (`json`, `yaml`), human-readable tables, and etcdctl's `simple`
//! lines.
//!
//! Invariants: `json` and `simple` match etcdctl's output, so that existing scripts keep working;
//! control bytes in the data never reach a terminal.
//!
//! Must not know: where the values come from.

pub(crate) mod doc;
pub(crate) mod fields;
mod formats;
pub(crate) mod json;
pub(crate) mod table;
pub(crate) mod text;
pub(crate) mod units;

use std::io::{IsTerminal as _, Write as _};

use clap::ValueEnum;

pub(crate) use doc::{Doc, MapBuilder};
use fields::Fields;
pub(crate) use formats::PrintableResponse;
pub(crate) use table::Table;

use crate::ToolError;
use crate::catalogue::Id;

const NO_MESSAGE: &str = "protobuf is not supported as output format here: the output is not a single etcd message; \
 use -o json";

/// The format in which a response is written to standard output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// A human-readable table.
    Table,
    /// One JSON document per line, as etcdctl prints it.
    Json,
    /// The JSON document, written as YAML.
    Yaml,
    /// Plain lines, as etcdctl prints by default.
    Simple,
    /// One line per field, as etcdctl prints it.
    Fields,
    /// The protobuf encoding of the response, as etcdctl prints it.
    Protobuf,
}

impl Format {
    /// Returns whether the format is machine-readable and contains the complete response.
    pub(crate) fn is_machine_readable(self) -> bool {
        !matches!(self, Self::Table | Self::Simple)
    }
}

/// The output settings: the format and `--hex`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Output {
    pub(crate) format: Format,
    pub(crate) hex: bool,
}

impl Output {
    /// Prints a response in the selected format. Only the closure for that format is called.
    pub(crate) fn show(
        &self,
        response: impl PrintableResponse,
        simple: impl FnOnce() -> Vec<u8>,
        table: impl FnOnce() -> String,
    ) -> Result<(), ToolError> {
        match self.format {
            Format::Table => write(table().as_bytes()),
            Format::Simple => write(&simple()),
            _ => self.show_machine_readable(response),
        }
    }

    /// Prints a response whose `table` and `simple` output is the same single line.
    pub(crate) fn show_line(
        &self,
        response: impl PrintableResponse,
        line: impl FnOnce() -> String,
    ) -> Result<(), ToolError> {
        match self.format {
            Format::Table | Format::Simple => write(format!("{}\n", line()).as_bytes()),
            // Compat: a result that is not an etcd message is printed as its plain line.
            Format::Protobuf => match response.protobuf() {
                Some(bytes) => write(&bytes),
                None => write(format!("{}\n", line()).as_bytes()),
            },
            _ => self.show_machine_readable(response),
        }
    }

    /// Prints a complete response in a machine-readable format.
    ///
    /// *Errors*: `NotOffered` if the format is protobuf and the response is not an etcd message.
    pub(crate) fn show_machine_readable(
        &self,
        response: impl PrintableResponse,
    ) -> Result<(), ToolError> {
        match self.format {
            Format::Fields => {
                let mut fields = Fields::new(self.hex);
                response.fields(&mut fields, self.hex);
                write(fields.text().as_bytes())
            }
            Format::Protobuf => match response.protobuf() {
                Some(bytes) => write(&bytes),
                None => Err(ToolError::new(Id::NotOffered, NO_MESSAGE)),
            },
            _ => self.document(&response.document(self.hex)),
        }
    }

    /// Writes a document as JSON or YAML; other formats fall back to JSON.
    pub(crate) fn document(&self, document: &Doc) -> Result<(), ToolError> {
        let text = match self.format {
            Format::Yaml => serde_saphyr::to_string(document)
                .map(|text| format!("---\n{}\n", text.trim_end()))
                .map_err(|error| ToolError::Io(std::io::Error::other(error.to_string())))?,
            _ => {
                let text = serde_json::to_string(document)
                    .map_err(|error| ToolError::Io(std::io::Error::other(error)))?;
                // Compat: Go's JSON encoder escapes `&`, `<` and `>` to make the output safe in
                // HTML.
                let text = text.replace('&', "\\u0026");
                text.replace('<', "\\u003c").replace('>', "\\u003e") + "\n"
            }
        };
        write(text.as_bytes())
    }

    /// Returns whether the output format is the human-readable table.
    pub(crate) fn is_table(&self) -> bool {
        self.format == Format::Table
    }

    /// Appends a key or value as a line of `simple` output: raw bytes, escaped text on a terminal,
    /// or `\xNN` with `--hex`.
    pub(crate) fn push_simple_line(&self, bytes: &[u8], into: &mut Vec<u8>) {
        if self.hex {
            into.extend_from_slice(text::hex_escaped(bytes).as_bytes());
        } else if std::io::stdout().is_terminal() {
            into.extend_from_slice(text::safe_lines(bytes).as_bytes());
        } else {
            into.extend_from_slice(bytes);
        }
        into.push(b'\n');
    }

    /// Formats a key or value for a table cell: on one line, with control bytes escaped.
    pub(crate) fn cell(&self, bytes: &[u8]) -> String {
        if self.hex { text::hex_escaped(bytes) } else { text::printable(bytes) }
    }
}

/// Writes to standard output and flushes it. A closed pipe is returned as an ordinary I/O error.
pub(crate) fn write(bytes: &[u8]) -> Result<(), ToolError> {
    let mut out = std::io::stdout().lock();
    out.write_all(bytes)?;
    out.flush()?;
    Ok(())
}

/// Writes one line to standard output.
pub(crate) fn line(text: impl AsRef<str>) -> Result<(), ToolError> {
    write(format!("{}\n", text.as_ref()).as_bytes())
}

/// Writes one line to standard error, so that the user sees it but a pipe does not.
pub(crate) fn notice(text: impl AsRef<str>) {
    // If standard error is closed, the error cannot be reported.
    drop(writeln!(std::io::stderr().lock(), "{}", text.as_ref()));
}
