//! Typed access to flag values whose syntax was validated during parsing. Must not know: how a
//! value is used.

use std::path::PathBuf;
use std::time::Duration;

use go_text::duration;

use super::text::go_bool;
use super::{ConfigError, Endpoint, Flag, FlagValues};

/// The values of all flags, falling back to their defaults.
pub(super) struct Values<'a>(pub(super) &'a FlagValues);

impl Values<'_> {
    pub(super) fn text(&self, name: &str) -> &str {
        self.0.or_default(Flag::find(name).expect("the name is in the flag table"))
    }

    pub(super) fn number(&self, name: &str) -> u64 {
        self.text(name).parse().expect("the form was checked by parse")
    }

    pub(super) fn signed(&self, name: &str) -> i64 {
        self.text(name).parse().expect("the form was checked by parse")
    }

    pub(super) fn duration(&self, name: &str) -> Duration {
        duration::parse_unsigned(self.text(name)).expect("the form was checked by parse")
    }

    pub(super) fn switch(&self, name: &str) -> bool {
        go_bool(self.text(name)).expect("the form was checked by parse")
    }

    /// Returns a flag's value as a path. *Shape*: `None` if the value is empty.
    pub(super) fn path(&self, name: &str) -> Option<PathBuf> {
        Some(self.text(name)).filter(|text| !text.is_empty()).map(PathBuf::from)
    }

    /// Splits a flag's value at commas. *Shape*: empty if the value is empty.
    pub(super) fn list(&self, name: &str) -> Vec<String> {
        let parts = self.text(name).split(',').map(str::trim).filter(|part| !part.is_empty());
        parts.map(str::to_owned).collect()
    }

    pub(super) fn urls(&self, name: &str) -> Result<Vec<Endpoint>, ConfigError> {
        match self.text(name) {
            "" => Ok(Vec::new()),
            text => Endpoint::read_list(text),
        }
    }
}
