//! The reasons why an operation of a JSON patch does not apply.
//!
//! Compat: clients see these messages when a webhook's patch does not apply, so the common ones are
//! those of kube-apiserver's library.

use values::quote::quoted;

// The library's phrases for a path whose parent is missing.
pub(super) const NO_PATH: &str = "doc is missing path";
pub(super) const NO_SOURCE: &str = "doc is missing from path";
pub(super) const NO_TARGET: &str = "doc is missing destination path";

#[derive(Debug, thiserror::Error)]
pub(super) enum OperationError {
    #[error("operation without a {field}")]
    MissingField { field: &'static str },
    #[error("Unexpected kind: {0}")]
    UnknownOperation(String),
    /// The parent of a path cannot be resolved. `problem` is the library's phrase for the path.
    #[error("{op} operation does not apply: {problem}: {path}: missing value")]
    MissingPath { op: String, problem: &'static str, path: String },
    /// The last segment of a path is not a valid key or index.
    #[error("error in {op} for path: '{path}': {cause}")]
    AtPath { op: &'static str, path: String, cause: Box<OperationError> },
    #[error("Unable to remove nonexistent key: {0}: missing value")]
    MissingKey(String),
    #[error("Unable to access invalid index: {0}: invalid index referenced")]
    InvalidIndex(i64),
    #[error("strconv.Atoi: parsing {}: invalid syntax", quoted(.0))]
    NotANumber(String),
    #[error("value was not a proper array index: '{key}': {cause}")]
    NotAnInsertionIndex { key: String, cause: Box<OperationError> },
    #[error("error in copy for from: '{from}': {cause}")]
    CopySource { from: String, cause: Box<OperationError> },
    #[error("error while adding value during copy: {0}")]
    CopyTarget(Box<OperationError>),
    #[error("a document must be an object or a list")]
    ScalarDocument,
    #[error("testing value {0} failed: test failed")]
    TestFailed(String),
    #[error("exceeded max depth of {depth_max}")]
    TooDeep { depth_max: usize },
    #[error("copied values are over {bytes_max} bytes")]
    CopiesTooLarge { bytes_max: usize },
    #[error("copied values have too many parts")]
    CopiesTooComplex,
}

impl OperationError {
    pub(super) fn missing_path(op: &str, problem: &'static str, path: &str) -> Self {
        Self::MissingPath { op: op.to_owned(), problem, path: path.to_owned() }
    }

    /// Returns the form that an index error has when a value is inserted into a list.
    pub(super) fn in_insertion(self) -> Self {
        let Self::NotANumber(key) = &self else { return self };
        Self::NotAnInsertionIndex { key: key.clone(), cause: Box::new(self) }
    }

    /// Adds the operation and the path at which the error occurred.
    pub(super) fn at(self, op: &'static str, path: &str) -> Self {
        Self::AtPath { op, path: path.to_owned(), cause: Box::new(self) }
    }
}
