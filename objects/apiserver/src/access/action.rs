//! The action that authorizers decide on, taken from a request or an access review.
//!
//! Must not know: which authorizer decides.

use super::user::User;
use crate::selector::FieldTerm;
use crate::status::{Status, quoted};

/// A user and the operation that they request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Action<'a> {
    pub(crate) user: &'a User,
    /// As roles grant it: `list`, `impersonate`; for a page, the method in lower case.
    pub(crate) verb: &'a str,
    pub(crate) object: ActionObject<'a>,
}

/// What an action is done to.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ActionObject<'a> {
    /// Objects of a resource.
    Resource(ActedOn<'a>),
    /// A path that names no resource.
    Page(&'a str),
}

/// The objects of a resource that an action is done to. Empty texts stand for what is not named.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ActedOn<'a> {
    pub(crate) group: &'a str,
    pub(crate) resource: &'a str,
    /// As `log`.
    pub(crate) subresource: &'a str,
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
    /// What the selected objects have in their fields.
    pub(crate) fields: &'a [FieldTerm],
}

impl<'a> Action<'a> {
    /// Something that is done to objects of a resource.
    pub(crate) fn on(user: &'a User, verb: &'a str, objects: ActedOn<'a>) -> Self {
        Action { user, verb, object: ActionObject::Resource(objects) }
    }

    /// The namespace that it is done in; empty when in none or in all.
    pub(crate) fn namespace(&self) -> &'a str {
        match self.object {
            ActionObject::Resource(objects) => objects.namespace,
            ActionObject::Page(_) => "",
        }
    }

    /// Returns 403 with Kubernetes' message; `why`, if not empty, is appended to it.
    pub(crate) fn forbidden(&self, why: &str) -> Status {
        let user = quoted(&self.user.name);
        let verb = self.verb;
        let (objects, sentence) = match self.object {
            ActionObject::Page(path) => {
                (ActedOn::default(), format!("User {user} cannot {verb} path {}", quoted(path)))
            }
            ActionObject::Resource(objects) => {
                let place = match objects.namespace {
                    "" => "at the cluster scope".to_owned(),
                    namespace => format!("in the namespace {}", quoted(namespace)),
                };
                let resource = match objects.subresource {
                    "" => quoted(objects.resource),
                    subresource => quoted(&format!("{}/{subresource}", objects.resource)),
                };
                let group = quoted(objects.group);
                let what = format!("{verb} resource {resource} in API group {group} {place}");
                (objects, format!("User {user} cannot {what}"))
            }
        };
        // Compat: nothing that could be taken for HTML.
        let mut text = sentence.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        if !why.is_empty() {
            text.push_str(": ");
            text.push_str(why);
        }
        Status::forbidden(objects.group, objects.resource, objects.name, &text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_has_kubernetes_words() {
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
