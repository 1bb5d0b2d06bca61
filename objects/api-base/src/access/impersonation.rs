//! Impersonation: checks one permission for each attribute of the impersonated user.
//!
//! The verb `impersonate` grants all permissions of the impersonated user. A restricted mode needs
//! two permissions: one for the identity (`impersonate:user-info`) and one for the action
//! (`impersonate-on:user-info:list`).
//!
//! Compat: the modes and their order are those of kube-apiserver 1.37. A request that no mode
//! allows is rejected with the message of the first applicable mode.

use http::HeaderMap;

use super::action::{ActedOn, Action, ActionDetails};
use super::attributes::Attributes;
use super::authz::Authorizers;
use super::headers::{self, UnreadableHeader};
use super::rule::quoted_list;
use super::user::{
    ANONYMOUS, AUTHENTICATED, MASTERS, UNAUTHENTICATED, User, service_account,
    service_account_groups,
};
use crate::status::{FieldErrors, Status, quoted};
use crate::validation::at::At;
use crate::validation::checks::domain_prefixed_path;

const USER: &str = "impersonate-user";
const UID: &str = "impersonate-uid";
const GROUP: &str = "impersonate-group";
const EXTRA: &str = "impersonate-extra-";
/// The API group in which the attributes of a user, such as the UID and extra values, are
/// authorized.
const AUTHENTICATION: &str = "authentication.k8s.io";
/// The number of groups or extra values at which a single wildcard permission is checked before the
/// individual permissions.
const WILDCARD_THRESHOLD: usize = 4;
/// The key of the extra value that holds the node name of a service account whose token is bound to
/// a node.
const NODE_NAME: &str = "authentication.kubernetes.io/node-name";

fn read_user(headers: &HeaderMap) -> Result<User, UnreadableHeader> {
    Ok(User {
        name: headers::first(headers, USER)?.to_owned(),
        uid: headers::first(headers, UID)?.to_owned(),
        groups: headers::all(headers, GROUP)?,
        extra: headers::extra(headers, |name| name.as_str().strip_prefix(EXTRA))?,
    })
}

/// Returns the user that a request wants to impersonate, if any. *Errors*: 400 if the user name is
/// missing or a header is not valid UTF-8.
pub fn requested_user(headers: &HeaderMap) -> Result<Option<User>, Status> {
    let unreadable = |_| Status::bad_request("impersonation headers must be valid UTF-8");
    let user = read_user(headers).map_err(unreadable)?;
    if !user.name.is_empty() {
        return Ok(Some(user));
    }
    if user == User::default() {
        return Ok(None);
    }
    let formatted = format_like_go(&user);
    Err(Status::bad_request(format!("requested {formatted} without impersonating a user name")))
}

/// An impersonation that the authorizers allow.
#[derive(Debug)]
pub struct Impersonation {
    /// The user that the request runs as.
    pub user: User,
    /// The verb of the restricted mode that allows it, or `None` for the verb `impersonate`.
    pub constraint: Option<String>,
}

/// Authorizes an impersonation. *Errors*: 403.
pub async fn impersonate(
    authorizers: &Authorizers,
    attributes: &Attributes,
    wanted: User,
) -> Result<Impersonation, Status> {
    let mut rejection = None;
    for mode in Mode::ALL {
        if !mode.applies_to(&wanted, &attributes.user) {
            continue;
        }
        match mode.check(authorizers, attributes, &wanted).await {
            Ok(user) => return Ok(Impersonation { user, constraint: mode.constraint() }),
            Err(status) => rejection = rejection.or(Some(status)),
        }
    }
    Err(rejection.unwrap_or_else(|| Status::internal("all impersonation modes failed")))
}

/// An impersonation mode: one way in which a user may be allowed to act as another user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// A service account impersonates the node that its pod runs on.
    AssociatedNode,
    ArbitraryNode,
    ServiceAccount,
    UserInfo,
    /// The classic `impersonate` verb, which covers any kind of user and any action.
    Unrestricted,
}

impl Mode {
    const ALL: [Mode; 5] = [
        Mode::AssociatedNode,
        Mode::ArbitraryNode,
        Mode::ServiceAccount,
        Mode::UserInfo,
        Mode::Unrestricted,
    ];

    fn name(self) -> &'static str {
        match self {
            Mode::AssociatedNode => "associated-node",
            Mode::ArbitraryNode => "arbitrary-node",
            Mode::ServiceAccount => "serviceaccount",
            Mode::UserInfo => "user-info",
            Mode::Unrestricted => "",
        }
    }

    /// Returns the verb with which a restricted mode authorizes the identity.
    fn constraint(self) -> Option<String> {
        (self != Mode::Unrestricted).then(|| format!("impersonate:{}", self.name()))
    }

    /// Returns whether this mode applies to the impersonation of `requested_user` by `requester`.
    fn applies_to(self, wanted: &User, requester: &User) -> bool {
        let has_only_name =
            wanted.uid.is_empty() && wanted.groups.is_empty() && wanted.extra.is_empty();
        let node = node_name(&wanted.name);
        match self {
            Mode::AssociatedNode => {
                let own = requester.extra.iter().find(|(key, _)| key == NODE_NAME);
                let own = own.and_then(|(_, values)| match values.as_slice() {
                    [name] => Some(name.as_str()),
                    _ => None,
                });
                has_only_name
                    && node.is_some()
                    && node == own
                    && is_service_account(&requester.name)
            }
            Mode::ArbitraryNode => has_only_name && node.is_some(),
            Mode::ServiceAccount => has_only_name && is_service_account(&wanted.name),
            Mode::UserInfo => node.is_none() && !is_service_account(&wanted.name),
            Mode::Unrestricted => true,
        }
    }

    async fn check(
        self,
        authorizers: &Authorizers,
        attributes: &Attributes,
        wanted: &User,
    ) -> Result<User, Status> {
        let requester = &*attributes.user;
        let constraint = self.constraint();
        if constraint.is_some() {
            let action = attributes.action();
            let verb = format!("impersonate-on:{}:{}", self.name(), action.verb);
            authorizers.require(&Action { verb: &verb, ..action }, attributes.details()).await?;
        }
        let verb = constraint.as_deref().unwrap_or("impersonate");
        ImpersonationRights { authorizers, requester, verb, mode: self }.check(wanted).await
    }
}

/// A checker for the permissions to impersonate each attribute of another user.
struct ImpersonationRights<'a> {
    authorizers: &'a Authorizers,
    requester: &'a User,
    verb: &'a str,
    mode: Mode,
}

impl ImpersonationRights<'_> {
    /// Checks that the caller may impersonate the name, UID, groups and extra fields of `wanted`.
    /// Returns that user, added to the group of all authenticated or all unauthenticated users.
    async fn check(&self, wanted: &User) -> Result<User, Status> {
        let mut user = wanted.clone();
        self.check_name(&mut user).await?;
        if !wanted.uid.is_empty() {
            let group = AUTHENTICATION;
            self.authorize(ActedOn {
                group,
                resource: "uids",
                name: &wanted.uid,
                ..ActedOn::default()
            })
            .await?;
        }
        self.check_groups(&wanted.groups).await?;
        self.check_extra(&wanted.extra).await?;
        let group = match user.name.as_str() {
            ANONYMOUS => UNAUTHENTICATED,
            _ if user.is_in(UNAUTHENTICATED) => UNAUTHENTICATED,
            _ => AUTHENTICATED,
        };
        if !user.is_in(group) {
            user.groups.push(group.to_owned());
        }
        Ok(user)
    }

    async fn authorize(&self, part: ActedOn<'_>) -> Result<(), Status> {
        let details = ActionDetails { version: "v1", labels: "" };
        self.authorizers.require(&Action::on(self.requester, self.verb, part), details).await
    }

    /// Returns the API group in which user names and group names are authorized in this mode.
    fn group(&self) -> &'static str {
        if self.mode == Mode::Unrestricted { "" } else { AUTHENTICATION }
    }

    async fn check_name(&self, user: &mut User) -> Result<(), Status> {
        let base = ActedOn { group: self.group(), ..ActedOn::default() };
        if let Some((namespace, name)) = service_account(&user.name) {
            self.authorize(ActedOn { resource: "serviceaccounts", namespace, name, ..base })
                .await?;
            if user.groups.is_empty() {
                user.groups = service_account_groups(namespace);
            }
            return Ok(());
        }
        if let Some(name) = node_name(&user.name).filter(|_| self.mode != Mode::Unrestricted) {
            // Compat: impersonating the pod's own node is authorized against the node name `*`.
            let name = if self.mode == Mode::AssociatedNode { "*" } else { name };
            self.authorize(ActedOn { resource: "nodes", name, ..base }).await?;
            user.groups = vec!["system:nodes".to_owned()];
            return Ok(());
        }
        self.authorize(ActedOn { resource: "users", name: &user.name, ..base }).await
    }

    async fn check_groups(&self, groups: &[String]) -> Result<(), Status> {
        let all = ActedOn { group: self.group(), resource: "groups", ..ActedOn::default() };
        let reject = |name, reason| {
            Err(Action::on(self.requester, self.verb, ActedOn { name, ..all }).forbidden(reason))
        };
        if self.mode != Mode::Unrestricted {
            if groups.iter().any(String::is_empty) {
                return reject("", "impersonating the empty string group is not allowed");
            }
            if groups.iter().any(|group| group == MASTERS) {
                return reject(MASTERS, "impersonating the system:masters group is not allowed");
            }
            if groups.len() >= WILDCARD_THRESHOLD
                && self.authorize(ActedOn { name: "*", ..all }).await.is_ok()
            {
                return Ok(());
            }
        }
        for name in groups {
            self.authorize(ActedOn { name, ..all }).await?;
        }
        Ok(())
    }

    async fn check_extra(&self, extra: &[(String, Vec<String>)]) -> Result<(), Status> {
        let group = AUTHENTICATION;
        let all = ActedOn { group, resource: "userextras", ..ActedOn::default() };
        if self.mode != Mode::Unrestricted {
            if let Some(reason) = extra.iter().find_map(|(key, values)| validate_extra(key, values))
            {
                return Err(Action::on(self.requester, self.verb, all).forbidden(&reason));
            }
            let count = extra.iter().map(|(_, values)| values.len()).sum::<usize>();
            let everything = ActedOn { subresource: "*", name: "*", ..all };
            if count >= WILDCARD_THRESHOLD && self.authorize(everything).await.is_ok() {
                return Ok(());
            }
        }
        for (subresource, values) in extra {
            for name in values {
                self.authorize(ActedOn { subresource, name, ..all }).await?;
            }
        }
        Ok(())
    }
}

/// Returns the reason why an extra key or value may not be impersonated in a restricted mode, if
/// any.
fn validate_extra(key: &str, values: &[String]) -> Option<String> {
    let mut errors = FieldErrors::new();
    let user = serde_json::json!({"extra": {"key": key}});
    domain_prefixed_path(&At::without_schema(&user).at("extra.key"), &mut errors);
    let reason = if key.is_empty() {
        "the empty string key in extra is not allowed".to_owned()
    } else if let Some(errors) = errors.aggregate() {
        format!("an invalid key in extra is not allowed: {errors}")
    } else if key != key.to_lowercase() {
        format!("a non-lowercase key in extra is not allowed: {}", quoted(key))
    } else if values.iter().any(String::is_empty) {
        "the empty string value in extra is not allowed".to_owned()
    } else {
        return None;
    };
    Some(format!("impersonating {reason}"))
}

fn is_service_account(user: &str) -> bool {
    service_account(user).is_some()
}

/// Returns the node name if `impersonate` is the user name of a node.
fn node_name(user: &str) -> Option<&str> {
    let name = user.strip_prefix("system:node:")?;
    values::formats::dns_subdomain(name).is_empty().then_some(name)
}

/// Formats a user as Go's `%#v` does.
fn format_like_go(user: &User) -> String {
    let list = |list: &[String]| match list {
        [] => "[]string(nil)".to_owned(),
        list => {
            let texts = quoted_list(list).replace("\" \"", "\", \"");
            format!("[]string{{{}}}", &texts[1..texts.len() - 1])
        }
    };
    let extra = match user.extra.as_slice() {
        [] => "map[string][]string(nil)".to_owned(),
        extra => {
            let pairs =
                extra.iter().map(|(key, values)| format!("{}:{}", quoted(key), list(values)));
            format!("map[string][]string{{{}}}", pairs.collect::<Vec<_>>().join(", "))
        }
    };
    format!(
        "&user.DefaultInfo{{Name:{}, UID:{}, Groups:{}, Extra:{extra}}}",
        quoted(&user.name),
        quoted(&user.uid),
        list(&user.groups)
    )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use http::{HeaderName, HeaderValue, Method};

    use super::*;
    use crate::access::authz::{Authorizer, KnownRules};
    use crate::access::path::Path;
    use crate::access::rule::PolicyRule;
    use crate::access::{Attributes, QuerySelection};

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let pairs = pairs
            .iter()
            .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        pairs.collect()
    }

    #[test]
    fn impersonation_headers_identify_the_requested_user() {
        assert_eq!(requested_user(&headers(&[])).expect("valid"), None);
        let all = [
            ("impersonate-user", "joe"),
            ("impersonate-group", "a"),
            ("impersonate-group", "b"),
            ("impersonate-extra-acme.com%2fteam", "x"),
        ];
        let user = requested_user(&headers(&all)).expect("a user").expect("a user");
        assert_eq!((user.name.as_str(), user.groups.len()), ("joe", 2));
        assert_eq!(user.extra, [("acme.com/team".to_owned(), vec!["x".to_owned()])]);
        let rejection = requested_user(&headers(&all[1..2])).expect_err("no user name");
        assert_eq!(
            rejection.message,
            "requested &user.DefaultInfo{Name:\"\", UID:\"\", Groups:[]string{\"a\"}, \
             Extra:map[string][]string(nil)} without impersonating a user name"
        );
    }

    /// An authorizer that gives these rules to every user.
    #[derive(Debug)]
    struct FixedRules(Vec<PolicyRule>);

    #[async_trait::async_trait]
    impl Authorizer for FixedRules {
        fn name(&self) -> &'static str {
            "given"
        }

        fn allows(&self, action: &Action<'_>) -> bool {
            self.0.iter().any(|rule| rule.allows(action))
        }

        fn reason(&self, _: &Action<'_>) -> String {
            String::new()
        }

        fn rules(&self, _: &User, _: &str) -> KnownRules {
            KnownRules::default()
        }
    }

    /// Impersonates a user for a pod list request and returns the resulting groups. Each rule has
    /// the form `verb group resource`.
    fn impersonated_groups(
        rules: &[&str],
        name: &str,
        groups: &[&str],
    ) -> Result<Vec<String>, String> {
        let rule = |text: &&str| {
            let parts: Vec<_> = text.split(' ').map(|word| word.replace("core", "")).collect();
            let [verb, group, resource] = &parts[..] else { panic!("{text}") };
            let list = |word: &String| vec![word.clone()];
            let (verbs, groups, resources) = (list(verb), list(group), list(resource));
            PolicyRule { verbs, groups, resources, ..PolicyRule::default() }
        };
        let authorizers =
            Authorizers::new(vec![Arc::new(FixedRules(rules.iter().map(rule).collect()))]);
        let path = Path::parse("/api/v1/pods").expect("a path");
        let requester = Arc::new(User::named("ann", "staff"));
        let attributes = Attributes::new(
            requester,
            &Method::GET,
            path,
            QuerySelection::default(),
            &crate::access::attributes::builtin,
        );
        let groups = groups.iter().map(|group| (*group).to_owned()).collect();
        let wanted = User { name: name.to_owned(), groups, ..User::default() };
        futures::FutureExt::now_or_never(impersonate(&authorizers, &attributes, wanted))
            .expect("no authorizer waits")
            .map(|it| it.user.groups)
            .map_err(|it| it.message)
    }

    #[test]
    fn each_impersonated_attribute_needs_its_own_permission() {
        let groups = |names: &[&str]| Ok(names.iter().map(|name| (*name).to_owned()).collect());
        let account = "system:serviceaccount:a:bot";
        let of_accounts =
            ["system:serviceaccounts", "system:serviceaccounts:a", "system:authenticated"];
        let users = "impersonate core users";
        let table: [(&[&str], &str, &[&str], _); 6] = [
            (&[users], "joe", &[], groups(&["system:authenticated"])),
            (&[users], "system:anonymous", &[], groups(&["system:unauthenticated"])),
            (&["impersonate core serviceaccounts"], account, &[], groups(&of_accounts)),
            (
                &[users, "impersonate core groups"],
                "joe",
                &["system:masters"],
                groups(&["system:masters", "system:authenticated"]),
            ),
            // Restricted impersonation of an ordinary user, allowed only for listing pods.
            (
                &[
                    "impersonate:user-info authentication.k8s.io users",
                    "impersonate-on:user-info:list core pods",
                ],
                "joe",
                &[],
                groups(&["system:authenticated"]),
            ),
            (
                &[users],
                "joe",
                &["staff"],
                Err("pods is forbidden: User \"ann\" cannot impersonate-on:user-info:list \
                     resource \"pods\" in API group \"\" at the cluster scope"
                    .to_owned()),
            ),
        ];
        for (rules, name, wanted_groups, wanted) in table {
            assert_eq!(
                impersonated_groups(rules, name, wanted_groups),
                wanted,
                "{rules:?} for {name}"
            );
        }
    }
}
