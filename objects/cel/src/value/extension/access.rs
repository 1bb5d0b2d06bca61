//! An authorization check that an expression builds step by step, and the trait that decides it.

use std::fmt;
use std::sync::Arc;

/// Answers permission checks.
pub trait Authorizer: Send + Sync {
    /// Decides. It is called while an expression is evaluated, at most twice for each evaluation.
    fn decide(&self, question: &Question) -> Decision;
}

/// Who asks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Asker {
    /// The user of the request.
    #[default]
    User,
    /// A service account.
    ServiceAccount {
        /// Its namespace.
        namespace: String,
        /// Its name.
        name: String,
    },
}

/// What is asked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Question {
    /// For whom.
    pub asker: Asker,
    /// The verb.
    pub verb: String,
    /// The path where this is not about a resource.
    pub path: Option<String>,
    /// The API group.
    pub group: String,
    /// The resource.
    pub resource: String,
    /// Its part, empty for the resource itself.
    pub subresource: String,
    /// The namespace, empty for all.
    pub namespace: String,
    /// The object's name, empty for all.
    pub name: String,
    /// A selector of fields, unparsed; empty for none.
    pub field_selector: String,
    /// A selector of labels, unparsed; empty for none.
    pub label_selector: String,
}

/// The answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// Whether it is allowed.
    pub allowed: bool,
    /// Why.
    pub reason: String,
    /// What went wrong, if anything did.
    pub error: Option<String>,
}

/// How far a question has got.
#[derive(Clone)]
#[doc(hidden)]
pub struct Access {
    pub(crate) authorizer: Arc<dyn Authorizer>,
    pub(crate) question: Question,
    pub(crate) stage: Stage,
}

#[derive(Clone, Debug)]
pub(crate) enum Stage {
    Authorizer,
    Path,
    Group,
    Resource,
    Decided(Decision),
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Access")
            .field("question", &self.question)
            .field("stage", &self.stage)
            .finish()
    }
}

impl Access {
    pub(crate) fn type_name(&self) -> &'static str {
        match self.stage {
            Stage::Authorizer => "kubernetes.authorization.Authorizer",
            Stage::Path => "kubernetes.authorization.PathCheck",
            Stage::Group => "kubernetes.authorization.GroupCheck",
            Stage::Resource => "kubernetes.authorization.ResourceCheck",
            Stage::Decided(_) => "kubernetes.authorization.Decision",
        }
    }
}

