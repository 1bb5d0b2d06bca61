//! Authorizes requests by calling the server's authorizers in the order of `--authorization-mode`.
//!
//! Invariants: an action is allowed as soon as one authorizer allows it, and is denied otherwise.
//! Members of `system:masters` may do everything. Access reviews use the same decisions.
//!
//! Must not know: what a role is, where roles are stored.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt as _;

use super::action::{Action, ActionObject};
use super::attributes::Attributes;
use super::rule::PolicyRule;
use super::user::{MASTERS, User};
use crate::status::Status;

/// The non-resource paths that anonymous users may read in `AlwaysAllow` mode.
const PUBLIC_PATHS: [&str; 4] = ["healthz", "livez", "readyz", "version"];
/// The maximum time that a request which is not yet allowed waits for a newly started server to
/// load its authorization rules.
const RULES_SYNC_TIMEOUT: Duration = Duration::from_secs(10);

/// An authorization mode, which decides whether a user may perform an action.
#[async_trait]
pub trait Authorizer: Debug + Send + Sync {
    /// Returns the name of the mode in lower case, as it appears in denial reasons.
    fn name(&self) -> &'static str;

    /// Returns whether this authorizer allows the action. Called for every request.
    fn allows(&self, action: &Action<'_>) -> bool;

    /// Returns the reason for allowing or denying the action, or an empty string if there is no
    /// reason to report.
    fn reason(&self, action: &Action<'_>) -> String;

    /// Returns the rules that apply to a user in a namespace, as far as they can be listed.
    fn rules(&self, user: &User, namespace: &str) -> KnownRules;

    /// Waits until this authorizer has loaded its rules.
    async fn wait_until_synced(&self) {}
}

/// The authorization rules that apply to a user.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct KnownRules {
    /// The rules that the authorizers could list.
    pub rules: Vec<PolicyRule>,
    /// The errors that prevented further rules from being listed.
    pub errors: Vec<String>,
    /// Whether the user may have rules that are not listed.
    pub is_incomplete: bool,
}

/// The authorizers' decision on an action, with its reason.
#[derive(Debug, PartialEq, Eq)]
pub struct Verdict {
    /// Whether the action is allowed.
    pub is_allowed: bool,
    /// The reason for the decision. Empty if no authorizer gave a reason.
    pub reason: String,
}

/// The ordered chain of a server's authorizers.
#[derive(Debug)]
pub struct Authorizers {
    chain: Vec<Arc<dyn Authorizer>>,
    /// Whether the chain includes `AlwaysAllow`, which allows everything for authenticated users
    /// but does not admit anonymous users.
    always_allow: bool,
}

impl Authorizers {
    /// Creates a chain that consults the given authorizers in order.
    pub fn new(chain: Vec<Arc<dyn Authorizer>>) -> Self {
        let always_allow = chain.iter().any(|authorizer| authorizer.name() == AlwaysAllow.name());
        Authorizers { chain, always_allow }
    }

    /// Returns whether any authorizer allows the action.
    pub fn allow(&self, action: &Action<'_>) -> bool {
        action.user.is_in(MASTERS) || self.chain.iter().any(|authorizer| authorizer.allows(action))
    }

    /// Returns the decision on an action together with its reason, worded as in Kubernetes.
    pub fn verdict(&self, action: &Action<'_>) -> Verdict {
        if action.user.is_in(MASTERS) {
            return Verdict { is_allowed: true, reason: String::new() };
        }
        let mut reasons = Vec::new();
        for authorizer in &self.chain {
            let reason = authorizer.reason(action);
            if authorizer.allows(action) {
                return Verdict { is_allowed: true, reason };
            }
            if !reason.is_empty() {
                reasons.push(format!("{}: {reason}", authorizer.name()));
            }
        }
        Verdict { is_allowed: false, reason: reasons.join("\n") }
    }

    /// Checks that an action is allowed. *Errors*: 403.
    pub fn check(&self, action: &Action<'_>) -> Result<(), Status> {
        if self.allow(action) {
            return Ok(());
        }
        match self.verdict(action) {
            Verdict { is_allowed: true, .. } => Ok(()),
            Verdict { reason, .. } => Err(action.forbidden(&reason)),
        }
    }

    /// Rejects anonymous users in `AlwaysAllow` mode, except on the health and version paths.
    /// *Errors*: 401.
    ///
    /// Compat: kube-apiserver disables anonymous authentication in that mode.
    pub fn check_anonymous_access(&self, attributes: &Attributes) -> Result<(), Status> {
        if self.always_allow
            && !attributes.user.is_authenticated()
            && !is_public_path(&attributes.action())
        {
            return Err(Status::unauthorized());
        }
        Ok(())
    }

    /// Authorizes a request. *Errors*: 403 if the request is denied; 503 if the authorization rules
    /// have not been loaded in time.
    pub async fn authorize(&self, attributes: &Attributes) -> Result<(), Status> {
        let action = attributes.action();
        if self.allow(&action) {
            return Ok(());
        }
        // Monitoring must be able to see why the server cannot load its rules.
        if is_public_path(&action) && self.wait_until_synced().now_or_never().is_none() {
            return Ok(());
        }
        self.ready().await?;
        self.check(&action)
    }

    /// Waits until all authorizers have loaded their rules. *Errors*: 503 if the wait times out.
    pub async fn ready(&self) -> Result<(), Status> {
        let synced = tokio::time::timeout(RULES_SYNC_TIMEOUT, self.wait_until_synced()).await;
        let message = "the access rules have not been read from the store yet";
        synced.map_err(|_| Status::unavailable(message))
    }

    async fn wait_until_synced(&self) {
        for authorizer in &self.chain {
            authorizer.wait_until_synced().await;
        }
    }

    /// Returns the rules that apply to a user in a namespace, from all authorizers.
    pub fn rules(&self, user: &User, namespace: &str) -> KnownRules {
        let mut all = KnownRules::default();
        for authorizer in &self.chain {
            let KnownRules { rules, errors, is_incomplete } = authorizer.rules(user, namespace);
            all.rules.extend(rules);
            all.errors.extend(errors);
            all.is_incomplete |= is_incomplete;
        }
        all
    }
}

fn is_public_path(action: &Action<'_>) -> bool {
    let ActionObject::Page(path) = action.object else { return false };
    let first = path.trim_start_matches('/').split('/').next().unwrap_or_default();
    PUBLIC_PATHS.contains(&first)
}

/// An authorizer that allows every action.
#[derive(Debug)]
pub struct AlwaysAllow;

#[async_trait]
impl Authorizer for AlwaysAllow {
    fn name(&self) -> &'static str {
        "alwaysallow"
    }

    fn allows(&self, _: &Action<'_>) -> bool {
        true
    }

    fn reason(&self, _: &Action<'_>) -> String {
        String::new()
    }

    fn rules(&self, _: &User, _: &str) -> KnownRules {
        let all = || vec!["*".to_owned()];
        let objects =
            PolicyRule { verbs: all(), groups: all(), resources: all(), ..PolicyRule::default() };
        let non_resource = PolicyRule { verbs: all(), paths: all(), ..PolicyRule::default() };
        KnownRules { rules: vec![objects, non_resource], ..KnownRules::default() }
    }
}

/// An authorizer that allows no action.
#[derive(Debug)]
pub struct AlwaysDeny;

#[async_trait]
impl Authorizer for AlwaysDeny {
    fn name(&self) -> &'static str {
        "alwaysdeny"
    }

    fn allows(&self, _: &Action<'_>) -> bool {
        false
    }

    fn reason(&self, _: &Action<'_>) -> String {
        "Everything is forbidden.".to_owned()
    }

    fn rules(&self, _: &User, _: &str) -> KnownRules {
        KnownRules::default()
    }
}
