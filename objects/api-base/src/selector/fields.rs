//! Field selectors: conditions on the fields that a resource declares as selectable.
//!
//! Invariant: every field in a parsed selector is supported by the resource, and has its stored
//! name.

use std::fmt;

use values::quote::quoted;

use super::{Lookup, SelectorError};

/// A field selector: a list of terms that must all match. The default selects everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldSelector {
    terms: Vec<FieldTerm>,
}

/// A condition on a single field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldTerm {
    /// The field's path, such as `spec.nodeName`.
    pub field: String,
    /// Whether the field must equal the value, or must differ from it.
    pub equal: bool,
    /// The value to compare with. An absent field has the empty string as its value.
    pub value: String,
}

/// The fields by which a resource's objects can be selected.
#[derive(Clone, Copy, Debug)]
pub struct FieldLabels<'a> {
    /// The supported fields.
    pub supported: &'a [&'a str],
    /// Aliases of supported fields, as (requested name, stored name).
    pub renamed: &'a [(&'a str, &'a str)],
    /// The style of the error message for an unsupported field.
    pub message_style: UnknownFieldMessage,
}

/// The wording of the error for an unsupported field, which differs between kinds.
#[derive(Clone, Copy, Debug)]
pub enum UnknownFieldMessage {
    /// The wording for kinds that have no selectable fields besides name and namespace.
    OnlyMetadata,
    /// The wording for most kinds that have their own selectable fields.
    NotSupported,
    /// The wording for Job and a few other kinds, which includes the kind's name.
    NotSupportedForKind(&'static str),
    /// The wording for ResourceSlice, which includes the group, version and kind.
    NotSupportedFor(&'static str),
}

impl<'a> FieldLabels<'a> {
    /// The fields of kinds that can be selected only by name and namespace.
    pub const METADATA: Self = Self {
        supported: &["metadata.name", "metadata.namespace"],
        renamed: &[],
        message_style: UnknownFieldMessage::OnlyMetadata,
    };

    /// Declares these fields as selectable, with the most common error wording.
    pub const fn of(supported: &'a [&'a str]) -> Self {
        Self { supported, renamed: &[], message_style: UnknownFieldMessage::NotSupported }
    }

    fn resolve<'text>(&'text self, field: &'text str) -> Result<&'text str, SelectorError> {
        if let Some((_, stored_name)) = self.renamed.iter().find(|(alias, _)| *alias == field) {
            return Ok(stored_name);
        }
        if self.supported.contains(&field) {
            return Ok(field);
        }
        Err(SelectorError(match self.message_style {
            UnknownFieldMessage::OnlyMetadata => format!(
                "{} is not a known field selector: only \"metadata.name\", \"metadata.namespace\"",
                quoted(field)
            ),
            UnknownFieldMessage::NotSupported => format!("field label not supported: {field}"),
            UnknownFieldMessage::NotSupportedForKind(kind) => {
                format!("field label {} not supported for {kind}", quoted(field))
            }
            UnknownFieldMessage::NotSupportedFor(kind) => {
                format!("field label not supported for {kind}: {field}")
            }
        }))
    }
}

impl FieldSelector {
    /// Parses a selector such as `spec.nodeName=a,status.phase!=b`. An empty string selects
    /// everything.
    ///
    /// *Shape*: in a value, `\`, `,` and `=` are escaped with a backslash.
    pub fn parse(text: &str, by: &FieldLabels<'_>) -> Result<Self, SelectorError> {
        let mut terms = Self::terms_of(text)?;
        for term in &mut terms {
            let stored_name = by.resolve(&term.field)?;
            if stored_name != term.field {
                term.field = stored_name.to_owned();
            }
        }
        Ok(Self { terms })
    }

    /// Parses the terms of a selector without checking whether their fields are supported.
    pub fn terms_of(text: &str) -> Result<Vec<FieldTerm>, SelectorError> {
        let mut parts = split_terms(text);
        parts.sort_unstable();
        // Order: all terms are parsed before any field is looked up, so that a syntax error is
        // reported as such, whatever the fields are.
        let mut terms = Vec::new();
        for part in parts.into_iter().filter(|part| !part.is_empty()) {
            let Some((field, equal, value)) = split_term(part) else {
                return Err(SelectorError(format!(
                    "invalid selector: '{text}'; can't understand '{part}'"
                )));
            };
            let value = unescape(value)?;
            // Compat: a term with neither name nor value restricts nothing.
            if !(field.is_empty() && value.is_empty()) {
                terms.push(FieldTerm { field: field.to_owned(), equal, value });
            }
        }
        Ok(terms)
    }

    /// Creates a selector that requires a field to equal a value.
    pub fn equal(field: impl Into<String>, value: impl Into<String>) -> Self {
        Self { terms: vec![FieldTerm { field: field.into(), equal: true, value: value.into() }] }
    }

    /// Returns whether the selector matches every object.
    pub fn is_everything(&self) -> bool {
        self.terms.is_empty()
    }

    /// Returns the selector's terms.
    pub fn terms(&self) -> &[FieldTerm] {
        &self.terms
    }

    /// Returns the exact value that the selector requires for a field, as in `metadata.name=x`, so
    /// that an index can be used.
    pub fn required(&self, field: &str) -> Option<&str> {
        let term = self.terms.iter().find(|term| term.equal && term.field == field)?;
        Some(&term.value)
    }

    /// Returns whether an object with these fields matches the selector.
    pub fn matches<F: Lookup + ?Sized>(&self, fields: &F) -> bool {
        self.terms.iter().all(|term| {
            let value = fields.lookup(&term.field).unwrap_or_default();
            (value == term.value) == term.equal
        })
    }
}

/// Formats the selector in its canonical form, which `parse` accepts.
impl fmt::Display for FieldSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, term) in self.terms.iter().enumerate() {
            let comma = if i > 0 { "," } else { "" };
            let operator = if term.equal { "=" } else { "!=" };
            write!(f, "{comma}{}{operator}", term.field)?;
            for c in term.value.chars() {
                if matches!(c, '\\' | ',' | '=') {
                    f.write_str("\\")?;
                }
                write!(f, "{c}")?;
            }
        }
        Ok(())
    }
}

/// Splits a selector at its unescaped commas.
fn split_terms(text: &str) -> Vec<&str> {
    let mut escaped = false;
    text.split(|c| {
        let comma = c == ',' && !escaped;
        escaped = c == '\\' && !escaped;
        comma
    })
    .collect()
}

/// Splits a term into its field, whether it tests for equality, and its still-escaped value.
fn split_term(term: &str) -> Option<(&str, bool, &str)> {
    for (at, _) in term.char_indices() {
        let (field, rest) = term.split_at(at);
        for (operator, equal) in [("!=", false), ("==", true), ("=", true)] {
            if let Some(value) = rest.strip_prefix(operator) {
                return Some((field, equal, value));
            }
        }
    }
    None
}

fn unescape(text: &str) -> Result<String, SelectorError> {
    let mut value = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some(c @ ('\\' | ',' | '=')) => value.push(c),
                other => {
                    let sequence: String = other.into_iter().collect();
                    return Err(SelectorError(format!(
                        "invalid field selector: invalid escape sequence: \\{sequence}"
                    )));
                }
            },
            ',' | '=' => {
                return Err(SelectorError(format!(
                    "invalid field selector: unescaped character in value: {}",
                    u32::from(c)
                )));
            }
            c => value.push(c),
        }
    }
    Ok(value)
}
