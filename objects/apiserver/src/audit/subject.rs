//! What a request is about, as rules of the policy and the record name it.

use crate::access::user::User;

/// The user and action of an audited request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AuditSubject<'a> {
    /// `None` if the credential was invalid.
    pub(crate) user: Option<&'a User>,
    /// As roles grant it; for a page, the method in lower case.
    pub(crate) verb: &'a str,
    /// The path, without the query.
    pub(crate) path: &'a str,
    /// None for a page.
    pub(crate) object: Option<AuditedObject<'a>>,
}

/// The object or the collection that a path names. Empty texts stand for what it does not name.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct AuditedObject<'a> {
    pub(crate) group: &'a str,
    pub(crate) version: &'a str,
    pub(crate) resource: &'a str,
    pub(crate) subresource: &'a str,
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
}
