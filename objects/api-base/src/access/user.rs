//! The identity of the user who sent a request.

use schema::Value;
use serde_json::json;
use values::formats;

/// The user who sent a request. The groups include the implicit group for the user's type, such as
/// `system:authenticated`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct User {
    /// The user name, such as `system:admin`.
    pub name: String,
    /// The user's UID. Empty if the user has none.
    pub uid: String,
    /// The user's groups, such as `system:masters`.
    pub groups: Vec<String>,
    /// Additional attributes that the credential provides about the user, sorted by key.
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
pub const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";

impl User {
    /// Creates a user with only a name and one group.
    pub fn named(name: &str, group: &str) -> Self {
        User { name: name.to_owned(), groups: vec![group.to_owned()], ..User::default() }
    }

    /// Returns the user for a request without credentials.
    pub fn anonymous() -> Self {
        User::named(ANONYMOUS, UNAUTHENTICATED)
    }

    /// Adds the group of authenticated users, unless the user is anonymous or in the group of
    /// unauthenticated users.
    pub fn authenticated(mut self) -> Self {
        if !self.is_authenticated() && self.name != ANONYMOUS && !self.is_in(UNAUTHENTICATED) {
            self.groups.push(AUTHENTICATED.to_owned());
        }
        self
    }

    /// Serializes the user as a Kubernetes `UserInfo` object.
    pub fn to_json(&self) -> Value {
        let mut described = json!({"username": self.name, "groups": self.groups});
        if !self.uid.is_empty() {
            described["uid"] = self.uid.as_str().into();
        }
        if !self.extra.is_empty() {
            described["extra"] = self.extra.iter().cloned().collect();
        }
        described
    }

    /// Returns whether the user is authenticated.
    pub fn is_authenticated(&self) -> bool {
        self.is_in(AUTHENTICATED)
    }

    /// Returns whether the user is a member of `group`.
    pub fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|known| known == group)
    }
}

/// The prefix of the user names of service accounts.
pub const SERVICE_ACCOUNT: &str = "system:serviceaccount:";

/// Splits the user name of a service account into namespace and name. Returns `None` for other
/// users.
pub fn service_account(user: &str) -> Option<(&str, &str)> {
    let (namespace, name) = user.strip_prefix(SERVICE_ACCOUNT)?.split_once(':')?;
    let is_valid =
        formats::dns_label(namespace).is_empty() && formats::dns_subdomain(name).is_empty();
    is_valid.then_some((namespace, name))
}

/// Returns the groups that all service accounts in a namespace belong to.
pub fn service_account_groups(namespace: &str) -> Vec<String> {
    vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")]
}

/// Returns the node name if the user is a node.
pub fn node_of(user: &User) -> Option<&str> {
    user.name.strip_prefix("system:node:").filter(|_| user.is_in("system:nodes"))
}
