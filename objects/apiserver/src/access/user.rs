//! The user of a request.

use schema::Value;
use serde_json::json;
use values::formats;

/// The user who sent a request. Its groups include the one that all users of its type are in.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct User {
    /// As `system:admin`.
    pub name: String,
    /// Empty when there is none.
    pub uid: String,
    /// As `system:masters`.
    pub groups: Vec<String>,
    /// What else a credential says of its owner, sorted by name.
    pub extra: Vec<(String, Vec<String>)>,
}

/// The group whose members may do everything.
pub const MASTERS: &str = "system:masters";
/// The group of all authenticated users.
pub const AUTHENTICATED: &str = "system:authenticated";
/// The group of unauthenticated users.
pub const UNAUTHENTICATED: &str = "system:unauthenticated";
/// The name of an unauthenticated user.
pub(crate) const ANONYMOUS: &str = "system:anonymous";
/// The key in a user's extra values that identifies the credential used.
pub(crate) const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";

impl User {
    /// A user with only a name and one group.
    pub fn named(name: &str, group: &str) -> Self {
        User { name: name.to_owned(), groups: vec![group.to_owned()], ..User::default() }
    }

    /// The user of a request without credentials.
    pub fn anonymous() -> Self {
        User::named(ANONYMOUS, UNAUTHENTICATED)
    }

    /// Adds the group of authenticated users, unless the credential names the anonymous user.
    pub fn authenticated(mut self) -> Self {
        if !self.is_authenticated() && self.name != ANONYMOUS && !self.is_in(UNAUTHENTICATED) {
            self.groups.push(AUTHENTICATED.to_owned());
        }
        self
    }

    /// As the API describes a user.
    pub(crate) fn to_json(&self) -> Value {
        let mut described = json!({"username": self.name, "groups": self.groups});
        if !self.uid.is_empty() {
            described["uid"] = self.uid.as_str().into();
        }
        if !self.extra.is_empty() {
            described["extra"] = self.extra.iter().cloned().collect();
        }
        described
    }

    /// Whether the user is authenticated.
    pub fn is_authenticated(&self) -> bool {
        self.is_in(AUTHENTICATED)
    }

    /// Whether this is a member of a group.
    pub(crate) fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|known| known == group)
    }
}

/// What the names of service accounts begin with.
pub(crate) const SERVICE_ACCOUNT: &str = "system:serviceaccount:";

/// The namespace and the name of the service account that a user name stands for.
pub(crate) fn service_account(user: &str) -> Option<(&str, &str)> {
    let (namespace, name) = user.strip_prefix(SERVICE_ACCOUNT)?.split_once(':')?;
    let fits = formats::dns_label(namespace).is_empty() && formats::dns_subdomain(name).is_empty();
    fits.then_some((namespace, name))
}

/// The groups of the service accounts of a namespace.
pub(crate) fn service_account_groups(namespace: &str) -> Vec<String> {
    vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")]
}
