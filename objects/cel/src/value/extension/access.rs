//! An authorization check that an expression builds step by step, and the trait that decides it.

use std::fmt;
use std::sync::Arc;

/// Decides the authorization checks that expressions make.
pub trait Authorizer: Send + Sync {
    /// Decides one authorization check. It is called while an expression is evaluated, at most
    /// twice for each evaluation.
    fn decide(&self, attributes: &AuthorizationCheck) -> Decision;
}

/// The principal whose permissions are checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CheckPrincipal {
    /// The user of the request.
    #[default]
    User,
    /// A service account.
    ServiceAccount {
        /// The namespace of the service account.
        namespace: String,
        /// The name of the service account.
        name: String,
    },
}

/// The attributes of an authorization check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthorizationCheck {
    /// The principal whose permissions are checked.
    pub principal: CheckPrincipal,
    /// The verb to check, such as `list`.
    pub verb: String,
    /// The URL path, for a non-resource check.
    pub path: Option<String>,
    /// The API group of the resource.
    pub group: String,
    /// The resource to check, such as `pods`.
    pub resource: String,
    /// The subresource; empty for the resource itself.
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

/// The result of an authorization check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// Whether the action is allowed.
    pub allowed: bool,
    /// The authorizer's reason for the decision.
    pub reason: String,
    /// The authorizer's error, if there was one.
    pub error: Option<String>,
}

/// An authorization check that an expression is building, or has completed.
#[derive(Clone)]
#[doc(hidden)]
pub struct Access {
    pub(crate) authorizer: Arc<dyn Authorizer>,
    pub(crate) attributes: AuthorizationCheck,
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
            .field("attributes", &self.attributes)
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
