//! Label and field selectors: parsing from query parameters, formatting and matching.
//!
//! Invariant: a parsed selector has one canonical text, which parses back to an equal selector.
//! Error messages match kube-apiserver's, because clients show them unchanged. Must not know:
//! requests, storage, or which fields are selectable for a kind (its resource declares them).

mod fields;

pub use fields::{FieldLabels, FieldSelector, FieldTerm, UnknownFieldMessage};
pub use values::selector::{LabelSelector, Lookup, Operator, Requirement, SelectorError};

/// The filter of a list or watch: it selects objects whose labels and selectable fields both match.
///
/// The default selects everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selector {
    /// The selector for the object's labels.
    pub labels: LabelSelector,
    /// The selector for the object's selectable fields.
    pub fields: FieldSelector,
}

impl Selector {
    /// Parses the label and field selector parameters. An absent parameter is passed as an empty
    /// string.
    ///
    /// *Errors*: the parse error of the first invalid selector, for a 400 response; labels are
    /// parsed first.
    pub fn parse(labels: &str, fields: &str, by: &FieldLabels<'_>) -> Result<Self, SelectorError> {
        Ok(Self {
            labels: LabelSelector::parse(labels)?,
            fields: FieldSelector::parse(fields, by)?,
        })
    }

    /// Returns whether the selector matches every object, so that no object needs to be inspected.
    pub fn is_everything(&self) -> bool {
        self.labels.is_everything() && self.fields.is_everything()
    }

    /// Returns whether an object with these labels and selectable fields matches.
    pub fn matches<L, F>(&self, labels: &L, fields: &F) -> bool
    where
        L: Lookup + ?Sized,
        F: Lookup + ?Sized,
    {
        self.labels.matches(labels) && self.fields.matches(fields)
    }
}
