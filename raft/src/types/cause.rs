//! The form in which openraft passes on an error of the log, the state or the network.
//!
//! Invariant: only an error's type marks it as damage. Its message can contain a path or a key,
//! and a member that reports damage gives up its data for a repair.

use std::error::Error;
use std::io;

use openraft::errors::{ErrorSource, Fatal};
use serde::{Deserialize, Serialize};
use store::StorageError;

use super::TypeConfig;

/// The cause of an error in the Raft core.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct CoreErrorCause {
    message: Box<str>,
    pub(crate) is_damage: bool,
}

impl CoreErrorCause {
    /// Returns the storage error that has stopped the core, if one has.
    pub(crate) fn of(fatal: &Fatal<TypeConfig>) -> Option<&Self> {
        let Fatal::StorageError(error) = fatal else { return None };
        error.source()?.downcast_ref()
    }
}

impl ErrorSource for CoreErrorCause {
    fn from_error<E: Error + 'static>(error: &E) -> Self {
        let is_damage = (error as &dyn Error).downcast_ref().is_some_and(is_damage);
        Self { message: error.to_string().into(), is_damage }
    }

    fn from_string(message: impl ToString) -> Self {
        Self { message: message.to_string().into(), is_damage: false }
    }
}

/// Returns whether a record of the log or a file of the state is damaged.
fn is_damage(error: &io::Error) -> bool {
    let of_state = error.get_ref().and_then(|inner| inner.downcast_ref());
    error.kind() == io::ErrorKind::InvalidData || matches!(of_state, Some(StorageError::Damaged(_)))
}

#[cfg(test)]
mod tests {
    use openraft::{ErrorSubject, ErrorVerb};

    use super::*;

    #[test]
    fn only_the_type_of_an_error_marks_it_as_damage() {
        let full = || io::Error::from(io::ErrorKind::StorageFull);
        for (error, is_damage) in [
            (io::Error::other(StorageError::Damaged("a bad block".to_owned())), true),
            (io::Error::new(io::ErrorKind::InvalidData, "a bad record"), true),
            (io::Error::other(StorageError::file("write", "/damaged storage", full())), false),
            (io::Error::other("/the old disk is corrupt/1.log: too many open files"), false),
        ] {
            let message = error.to_string().into();
            let fatal = Fatal::StorageError(openraft::StorageError::from_io_error(
                ErrorSubject::Store,
                ErrorVerb::Write,
                error,
            ));
            assert_eq!(CoreErrorCause::of(&fatal), Some(&CoreErrorCause { message, is_damage }));
        }
    }
}
