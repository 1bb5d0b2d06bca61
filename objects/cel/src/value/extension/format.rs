//! The value of `format.dns1123Label()` and of the other named formats.

use values::formats::Faults;

/// A named string format, such as `dns1123Label`.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct NamedFormat(pub(crate) &'static FormatEntry);

pub(crate) type FormatEntry = (&'static str, fn(&str) -> Faults, u64);

impl NamedFormat {
    pub(crate) fn name(self) -> &'static str {
        self.0.0
    }

    pub(crate) fn regex_size(self) -> Option<u64> {
        Some(self.0.2)
    }
}
