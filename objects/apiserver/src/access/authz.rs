//! Authorization: calls the server's authorizers in the order of `--authorization-mode`.
//!
//! Invariants: the first authorizer that allows an action decides; otherwise it is refused. Members
//! of `system:masters` may do everything. Access reviews use the same decisions.
//!
//! Must not know: what a role is, where roles are kept.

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

/// Pages that anonymous users may read when all authenticated users may do everything.
const OPEN_PAGES: [&str; 4] = ["healthz", "livez", "readyz", "version"];
/// How long a request that is refused waits for the rules of a server that has just started.
const FILLED_WITHIN: Duration = Duration::from_secs(10);

/// One way to decide what users may do.
#[async_trait]
pub(crate) trait Authorizer: Debug + Send + Sync {
    /// As reasons name it: its mode in lower case.
    fn name(&self) -> &'static str;

    /// Whether it allows an action. Asked for every request.
    fn allows(&self, action: &Action<'_>) -> bool;

    /// Why it allows or refuses an action; empty if it gives no reason.
    fn reason(&self, action: &Action<'_>) -> String;

    /// The rules that a user has in a namespace, as far as they can be listed.
    fn rules(&self, user: &User, namespace: &str) -> KnownRules;

    /// Waits until it knows its rules.
    async fn filled(&self) {}
}

/// The rules that a user has.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct KnownRules {
    pub(crate) rules: Vec<PolicyRule>,
    /// What kept others from being listed.
    pub(crate) errors: Vec<String>,
    /// Whether there may be more.
    pub(crate) is_incomplete: bool,
}

/// What the authorizers say of an action, and why.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    pub(crate) is_allowed: bool,
    /// Empty if no reason was given.
    pub(crate) reason: String,
}

/// The authorizers of a server.
#[derive(Debug)]
pub(crate) struct Authorizers {
    chain: Vec<Arc<dyn Authorizer>>,
    /// Whether authenticated users may do everything, and anonymous ones nothing.
    is_open: bool,
}

impl Authorizers {
    /// These, in their order.
    pub(crate) fn new(chain: Vec<Arc<dyn Authorizer>>) -> Self {
        let is_open = chain.iter().any(|one| one.name() == AlwaysAllow.name());
        Authorizers { chain, is_open }
    }

    /// Whether an action is allowed.
    pub(crate) fn allow(&self, action: &Action<'_>) -> bool {
        action.user.is_in(MASTERS) || self.chain.iter().any(|one| one.allows(action))
    }

    /// The same with the reason, in Kubernetes' words.
    pub(crate) fn verdict(&self, action: &Action<'_>) -> Verdict {
        if action.user.is_in(MASTERS) {
            return Verdict { is_allowed: true, reason: String::new() };
        }
        let mut reasons = Vec::new();
        for one in &self.chain {
            let reason = one.reason(action);
            if one.allows(action) {
                return Verdict { is_allowed: true, reason };
            }
            if !reason.is_empty() {
                reasons.push(format!("{}: {reason}", one.name()));
            }
        }
        Verdict { is_allowed: false, reason: reasons.join("\n") }
    }

    /// Lets an action pass. *Errors*: 403.
    pub(crate) fn check(&self, action: &Action<'_>) -> Result<(), Status> {
        if self.allow(action) {
            return Ok(());
        }
        match self.verdict(action) {
            Verdict { is_allowed: true, .. } => Ok(()),
            Verdict { reason, .. } => Err(action.forbidden(&reason)),
        }
    }

    /// Refuses anonymous users if all authenticated users may do everything. *Errors*: 401.
    ///
    /// Compat: there, kube-apiserver takes no anonymous requests.
    pub(crate) fn check_known(&self, asked: &Attributes) -> Result<(), Status> {
        if self.is_open && !asked.user.is_authenticated() && !is_open_page(&asked.action()) {
            return Err(Status::unauthorized());
        }
        Ok(())
    }

    /// Lets a request pass. *Errors*: 403; 503 when the rules are not there to be asked.
    pub(crate) async fn authorize(&self, asked: &Attributes) -> Result<(), Status> {
        let action = asked.action();
        if self.allow(&action) {
            return Ok(());
        }
        // Monitoring must be able to see why the server cannot load its rules.
        if is_open_page(&action) && self.filled().now_or_never().is_none() {
            return Ok(());
        }
        self.ready().await?;
        self.check(&action)
    }

    /// Waits until all rules are known. *Errors*: 503 when that takes too long.
    pub(crate) async fn ready(&self) -> Result<(), Status> {
        let filled = tokio::time::timeout(FILLED_WITHIN, self.filled()).await;
        let why = "the access rules have not been read from the store yet";
        filled.map_err(|_| Status::unavailable(why))
    }

    async fn filled(&self) {
        for one in &self.chain {
            one.filled().await;
        }
    }

    /// The rules that a user has in a namespace.
    pub(crate) fn rules(&self, user: &User, namespace: &str) -> KnownRules {
        let mut all = KnownRules::default();
        for one in &self.chain {
            let KnownRules { rules, errors, is_incomplete } = one.rules(user, namespace);
            all.rules.extend(rules);
            all.errors.extend(errors);
            all.is_incomplete |= is_incomplete;
        }
        all
    }
}

fn is_open_page(action: &Action<'_>) -> bool {
    let ActionObject::Page(path) = action.object else { return false };
    let first = path.trim_start_matches('/').split('/').next().unwrap_or_default();
    OPEN_PAGES.contains(&first)
}

/// Allows everything.
#[derive(Debug)]
pub(crate) struct AlwaysAllow;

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
        let pages = PolicyRule { verbs: all(), paths: all(), ..PolicyRule::default() };
        KnownRules { rules: vec![objects, pages], ..KnownRules::default() }
    }
}

/// Allows nothing.
#[derive(Debug)]
pub(crate) struct AlwaysDeny;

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
