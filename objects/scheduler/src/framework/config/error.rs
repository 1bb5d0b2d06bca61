//! The errors for invalid values in the configuration file, and the checks that return them.

use std::ops::RangeInclusive;

use values::duration::DurationError;

/// An invalid value in the configuration file. The message starts with the path of its field.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {problem}")]
pub struct ConfigFieldError {
    path: String,
    problem: FieldProblem,
}

/// The reason why the value of a field is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FieldProblem {
    #[error("Required value")]
    Required,
    #[error("Forbidden")]
    Forbidden,
    #[error("Duplicate value: {0:?}")]
    Duplicate(String),
    #[error("Unsupported value: {0:?}")]
    Unsupported(String),
    #[error("Invalid value: {value}: not in valid range [{low}, {high}]")]
    OutOfRange { value: u32, low: u32, high: u32 },
    /// The value is not the one that this text names or describes.
    #[error("must be {0}")]
    MustBe(&'static str),
    /// The value violates the rule that this text states.
    #[error("{0}")]
    Rule(&'static str),
    #[error(transparent)]
    Duration(#[from] DurationError),
    #[error("{0} must not be negative")]
    Negative(String),
    #[error("unknown field `{0}`")]
    UnknownField(String),
    #[error("plugin {0:?} does not exist")]
    UnknownPlugin(String),
    #[error("plugin {0:?} does not extend this point")]
    WrongExtensionPoint(String),
    #[error("plugin {0:?} is already registered")]
    DuplicatePlugin(String),
    /// The arguments of a plugin have an unknown field, or a field of the wrong type.
    #[error(transparent)]
    ArgsSchema(#[from] serde_path_to_error::Error<serde_json::Error>),
    /// The arguments of a plugin have an invalid value.
    #[error(transparent)]
    ArgsValue(Box<ConfigFieldError>),
}

impl ConfigFieldError {
    /// Prepends the path of the enclosing field.
    pub(super) fn within(self, parent: &str) -> Self {
        Self { path: format!("{parent}.{}", self.path), ..self }
    }
}

impl FieldProblem {
    pub(super) fn at(self, path: &str) -> ConfigFieldError {
        ConfigFieldError { path: path.to_owned(), problem: self }
    }
}

pub(crate) fn require(
    holds: bool,
    path: &str,
    problem: FieldProblem,
) -> Result<(), ConfigFieldError> {
    if holds { Ok(()) } else { Err(problem.at(path)) }
}

pub(super) fn require_in_range(
    path: &str,
    value: u32,
    range: RangeInclusive<u32>,
) -> Result<(), ConfigFieldError> {
    let (low, high) = (*range.start(), *range.end());
    require(range.contains(&value), path, FieldProblem::OutOfRange { value, low, high })
}
