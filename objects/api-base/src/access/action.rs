//! The action that authorizers decide on, taken from a request or an access review.
//!
//! Must not know: which authorizer decides.

use super::user::User;
use crate::selector::FieldTerm;
use crate::status::{Status, quoted};

/// A user and the operation that the user requests.
#[derive(Debug, Clone, Copy)]
pub struct Action<'a> {
    /// The user who requests the operation.
    pub user: &'a User,
    /// The verb as RBAC rules name it, such as `list` or `impersonate`. For a non-resource path,
    /// the verb is the HTTP method in lower case.
    pub verb: &'a str,
    /// The objects or the path that the operation applies to.
    pub object: ActionObject<'a>,
}

/// The target of an action.
#[derive(Debug, Clone, Copy)]
pub enum ActionObject<'a> {
    /// One or more objects of an API resource.
    Resource(ActedOn<'a>),
    /// A non-resource path, such as `/healthz`.
    Page(&'a str),
}

/// The resource attributes of an action. An empty string means that the request does not specify
/// the attribute.
#[derive(Debug, Clone, Copy, Default)]
pub struct ActedOn<'a> {
    /// The API group, which is empty for the core group.
    pub group: &'a str,
    /// The plural name of the resource.
    pub resource: &'a str,
    /// The subresource, such as `log`.
    pub subresource: &'a str,
    /// The namespace of the objects.
    pub namespace: &'a str,
    /// The name of the object.
    pub name: &'a str,
    /// The terms of the request's field selector.
    pub fields: &'a [FieldTerm],
}

/// The attributes of an action that only webhooks receive.
#[derive(Debug, Clone, Copy)]
pub struct ActionDetails<'a> {
    /// The API version, or `*` for any version.
    pub version: &'a str,
    /// The text of the label selector.
    pub labels: &'a str,
}

impl Default for ActionDetails<'_> {
    fn default() -> Self {
        Self { version: "*", labels: "" }
    }
}

impl<'a> Action<'a> {
    /// Creates an action on objects of a resource.
    pub fn on(user: &'a User, verb: &'a str, objects: ActedOn<'a>) -> Self {
        Action { user, verb, object: ActionObject::Resource(objects) }
    }

    /// Returns the namespace of the action, or an empty string if the action is cluster-scoped or
    /// spans all namespaces.
    pub fn namespace(&self) -> &'a str {
        match self.object {
            ActionObject::Resource(objects) => objects.namespace,
            ActionObject::Page(_) => "",
        }
    }

    /// Returns 403 with Kubernetes' message; `reason`, if not empty, is appended to it.
    pub fn forbidden(&self, reason: &str) -> Status {
        let user = quoted(&self.user.name);
        let verb = self.verb;
        let (objects, sentence) = match self.object {
            ActionObject::Page(path) => {
                (ActedOn::default(), format!("User {user} cannot {verb} path {}", quoted(path)))
            }
            ActionObject::Resource(objects) => {
                let scope = match objects.namespace {
                    "" => "at the cluster scope".to_owned(),
                    namespace => format!("in the namespace {}", quoted(namespace)),
                };
                let resource = match objects.subresource {
                    "" => quoted(objects.resource),
                    subresource => quoted(&format!("{}/{subresource}", objects.resource)),
                };
                let group = quoted(objects.group);
                let operation = format!("{verb} resource {resource} in API group {group} {scope}");
                (objects, format!("User {user} cannot {operation}"))
            }
        };
        // Compat: escape the characters that a browser could interpret as HTML.
        let mut text = sentence.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        if !reason.is_empty() {
            text.push_str(": ");
            text.push_str(reason);
        }
        Status::forbidden(objects.group, objects.resource, objects.name, &text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forbidden_message_matches_kubernetes() {
        let user = User { name: "joe".to_owned(), ..User::default() };
        let pods = ActedOn { resource: "pods", namespace: "a", ..ActedOn::default() };
        let page = Action { user: &user, verb: "get", object: ActionObject::Page("/x<y") };
        let table = [
            (
                Action::on(&user, "get", ActedOn { name: "p", subresource: "log", ..pods }),
                "pods \"p\" is forbidden: User \"joe\" cannot get resource \"pods/log\" in API \
                 group \"\" in the namespace \"a\"",
            ),
            (
                Action::on(&user, "list", ActedOn { group: "apps", namespace: "", ..pods }),
                "pods.apps is forbidden: User \"joe\" cannot list resource \"pods\" in API group \
                 \"apps\" at the cluster scope",
            ),
            (page, "forbidden: User \"joe\" cannot get path \"/x&lt;y\""),
        ];
        for (action, wanted) in table {
            assert_eq!(action.forbidden("").message, wanted);
            assert_eq!(action.forbidden("why").message, format!("{wanted}: why"));
        }
    }
}
