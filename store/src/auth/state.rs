//! A point-in-time view of users, roles and whether authentication is enabled.
//!
//! Invariants: a user's roles are sorted and unique, and a role's permissions are sorted by key.
//! The maps are persistent, so a clone is cheap and never changes. A user's permissions are merged
//! on first use, and the result is discarded when the user or one of its roles changes.

use std::sync::{Arc, OnceLock};

use proto::archive::effect::Kind;
use proto::authpb::permission::Type;
use proto::authpb::{Permission, Role, User};
use proto::status::EtcdError;
use rpds::RedBlackTreeMapSync;

use super::intervals::Intervals;
use super::{AuthCaller, Call, permit};
use crate::leases::Leases;

/// The name of the user, and of the role, that has all permissions.
pub const ROOT: &str = "root";

/// The initial auth revision. Source: etcd.
const FIRST_REVISION: u64 = 1;

/// The keys that a user may read and write.
#[derive(Debug)]
pub(super) struct KeyPermissions {
    pub(super) read: Intervals,
    pub(super) write: Intervals,
}

/// A user, and the merged grants of its roles.
#[derive(Debug)]
pub(super) struct Account {
    pub(super) user: User,
    granted: OnceLock<KeyPermissions>,
}

impl Account {
    fn new(user: User) -> Arc<Self> {
        Arc::new(Account { user, granted: OnceLock::new() })
    }

    pub(super) fn has_role(&self, role: &str) -> bool {
        self.user.roles.iter().any(|own| own == role)
    }

    /// Returns the merged permissions of the user's roles. `state` must be the state that contains
    /// this account.
    pub(super) fn granted(&self, state: &AuthState) -> &KeyPermissions {
        self.granted.get_or_init(|| {
            let permissions = self.user.roles.iter().filter_map(|role| state.roles.get(role));
            let all: Vec<&Permission> = permissions.flat_map(|role| &role.key_permission).collect();
            let of = |kinds: [Type; 2]| {
                let wanted =
                    all.iter().filter(|one| kinds.iter().any(|k| *k as i32 == one.perm_type));
                Intervals::from_permissions(
                    wanted.map(|one| (one.key.clone(), one.range_end.clone())).collect(),
                )
            };
            KeyPermissions {
                read: of([Type::Read, Type::Readwrite]),
                write: of([Type::Write, Type::Readwrite]),
            }
        })
    }
}

/// The users, roles and authentication setting at one point in the log.
#[derive(Clone, Debug)]
pub struct AuthState {
    /// Whether authentication is enabled.
    pub(crate) enabled: bool,
    /// The auth revision, which increases with each change to users, roles or permissions.
    pub(crate) revision: u64,
    accounts: RedBlackTreeMapSync<String, Arc<Account>>,
    roles: RedBlackTreeMapSync<String, Arc<Role>>,
}

impl Default for AuthState {
    fn default() -> Self {
        Self {
            enabled: false,
            revision: FIRST_REVISION,
            accounts: RedBlackTreeMapSync::new_sync(),
            roles: RedBlackTreeMapSync::new_sync(),
        }
    }
}

impl AuthState {
    /// Returns whether authentication is enabled.
    pub fn enabled(&self) -> bool {
        self.enabled
    }

    /// Returns the revision of users, roles and permissions, which is 1 before any change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the user with this name, including its password hash.
    pub fn user(&self, name: &str) -> Option<&User> {
        self.accounts.get(name).map(|account| &account.user)
    }

    /// Returns all users, sorted by name.
    pub fn users(&self) -> impl Iterator<Item = &User> {
        self.accounts.values().map(|account| &account.user)
    }

    /// Returns the role with this name.
    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name).map(|role| role.as_ref())
    }

    /// Returns all roles, sorted by name.
    pub fn roles(&self) -> impl Iterator<Item = &Role> {
        self.roles.values().map(|role| role.as_ref())
    }

    /// Checks that a user may watch a range in this state. An anonymous caller has an empty name.
    pub fn permit_watch(
        &self,
        username: &str,
        key: &[u8],
        range_end: &[u8],
    ) -> Result<(), EtcdError> {
        let auth_revision = if username.is_empty() { 0 } else { self.revision };
        let caller = AuthCaller { username, auth_revision };
        permit(self, &Leases::default(), caller, &Call::Watch { key, range_end })
    }

    /// Repeats the effect of a command on this copy. Returns false if it concerns something else.
    pub fn replay(&mut self, effect: &Kind) -> bool {
        match effect {
            Kind::User(user) => self.set_user(&String::from_utf8_lossy(&user.name), user.clone()),
            Kind::Role(role) => self.set_role(&String::from_utf8_lossy(&role.name), role.clone()),
            Kind::DeletedUser(name) => self.remove_user(name),
            Kind::DeletedRole(name) => self.remove_role(name),
            Kind::Auth(status) => (self.enabled, self.revision) = (status.enabled, status.revision),
            _ => return false,
        }
        true
    }

    pub(super) fn account(&self, name: &str) -> Option<&Account> {
        self.accounts.get(name).map(|account| account.as_ref())
    }

    /// Adds or replaces a user.
    pub(crate) fn set_user(&mut self, name: &str, user: User) {
        self.accounts.insert_mut(name.to_owned(), Account::new(user));
    }

    pub(crate) fn remove_user(&mut self, name: &str) {
        self.accounts.remove_mut(name);
    }

    /// Adds or replaces a role.
    pub(crate) fn set_role(&mut self, name: &str, role: Role) {
        self.roles.insert_mut(name.to_owned(), Arc::new(role));
        self.invalidate_cached_permissions(name);
    }

    pub(crate) fn remove_role(&mut self, name: &str) {
        self.roles.remove_mut(name);
        self.invalidate_cached_permissions(name);
    }

    /// Returns the users that have `role`, sorted by name.
    pub(crate) fn users_with(&self, role: &str) -> Vec<User> {
        let with = self.accounts.values().filter(|account| account.has_role(role));
        with.map(|account| account.user.clone()).collect()
    }

    fn invalidate_cached_permissions(&mut self, role: &str) {
        for user in self.users_with(role) {
            let name = String::from_utf8_lossy(&user.name).into_owned();
            self.set_user(&name, user);
        }
    }
}
