//! The request attributes that audit policy rules match and that audit events record.

use api_base::access::user::User;

/// The user and action of an audited request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AuditSubject<'a> {
    /// The authenticated user. `None` if the credential was invalid.
    pub(crate) user: Option<&'a User>,
    /// The verb as RBAC rules name it. For a non-resource path, the verb is the HTTP method in
    /// lower case.
    pub(crate) verb: &'a str,
    /// The request path, without the query.
    pub(crate) path: &'a str,
    /// The target of the request. `None` for a non-resource path.
    pub(crate) object: Option<AuditedObject<'a>>,
}

/// The object or collection that a path names. An empty string means that the path does not specify
/// the attribute.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct AuditedObject<'a> {
    pub(crate) group: &'a str,
    pub(crate) version: &'a str,
    pub(crate) resource: &'a str,
    pub(crate) subresource: &'a str,
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
}
