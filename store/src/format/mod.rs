//! The formats of the data in the engine. `docs/STORAGE_FORMAT.md` describes them.

pub(crate) mod codec;
pub(crate) mod key_value;
pub(crate) mod layout;
pub(crate) mod meta_rows;
pub(crate) mod records;
pub(crate) mod summary;
