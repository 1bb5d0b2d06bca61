//! Authorizes requests by calling the server's authorizers in the order of `--authorization-mode`.
//!
//! Invariants: the first authorizer that allows or denies an action decides, and an action that no
//! authorizer allows is forbidden. Only a webhook can deny.
//! Members of `system:masters` may do everything. Access reviews use the same decisions.
//!
//! Must not know: what a role is, where roles are stored.

use std::convert::Infallible;
use std::fmt::Debug;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use credentials::reload::Reloading;
use futures::FutureExt as _;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

use super::action::{Action, ActionDetails, ActionObject};
use super::attributes::Attributes;
use super::rule::PolicyRule;
use super::user::{MASTERS, User};
use crate::status::Status;

/// The non-resource paths that anonymous users may read in `AlwaysAllow` mode.
const PUBLIC_PATHS: [&str; 4] = ["healthz", "livez", "readyz", "version"];
/// The maximum time that a request which is not yet allowed waits for a newly started server to
/// load its authorization rules.
const RULES_SYNC_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of threads that wait for a webhook in [`Authorizers::verdict`]. It is well
/// below the size of the runtime's blocking pool, so other tasks always have threads.
const WAITING_THREADS_MAX: usize = 128;
/// Compat: `kubectl auth can-i --list` shows this message.
const NO_WEBHOOK_RULES: &str = "webhook authorizer does not support user rule resolution";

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

/// An authorizer that calls another server.
#[async_trait]
pub trait RemoteAuthorizer: Debug + Send + Sync {
    /// Returns the authorizer's name, as it appears in denial reasons.
    fn name(&self) -> &str;

    /// Returns this authorizer's decision on the action.
    async fn decide(&self, action: &Action<'_>, details: ActionDetails<'_>) -> Verdict;
}

/// One authorizer in the chain.
#[derive(Debug, Clone)]
pub enum ChainLink {
    /// An authorizer that decides without waiting.
    Local(Arc<dyn Authorizer>),
    /// A webhook.
    Remote(Arc<dyn RemoteAuthorizer>),
}

impl ChainLink {
    fn local(&self) -> Option<&dyn Authorizer> {
        match self {
            Self::Local(authorizer) => Some(&**authorizer),
            Self::Remote(_) => None,
        }
    }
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
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Whether the action is allowed.
    pub is_allowed: bool,
    /// Whether an authorizer denied the action, so that later authorizers were not consulted.
    pub is_denied: bool,
    /// The reason for the decision. Empty if no authorizer gave a reason.
    pub reason: String,
    /// The errors of the authorizers that failed.
    pub error: Option<String>,
}

impl Verdict {
    fn allowed() -> Self {
        Verdict { is_allowed: true, ..Verdict::default() }
    }

    /// Checks that this verdict on `action` allows it. *Errors*: 403; 500 if an authorizer failed.
    pub fn check(&self, action: &Action<'_>) -> Result<(), Status> {
        match &self.error {
            _ if self.is_allowed => Ok(()),
            Some(error) => Err(Status::internal(error)),
            None => Err(action.forbidden(&self.reason)),
        }
    }
}

/// The ordered chain of a server's authorizers.
#[derive(Debug)]
pub struct Authorizers {
    chain: Arc<Reloading<Vec<ChainLink>>>,
    waiting_threads: Semaphore,
}

impl Authorizers {
    /// Creates a chain that consults the given authorizers in order.
    pub fn new(chain: Vec<Arc<dyn Authorizer>>) -> Self {
        let chain: Vec<ChainLink> = chain.into_iter().map(ChainLink::Local).collect();
        let Ok(chain) = Reloading::new(move |_| Ok::<_, Infallible>(chain.clone()));
        Self::from_chain(chain)
    }

    /// Uses a chain that may contain webhooks, and that may be replaced.
    pub fn from_chain(chain: Arc<Reloading<Vec<ChainLink>>>) -> Self {
        Authorizers { chain, waiting_threads: Semaphore::new(WAITING_THREADS_MAX) }
    }

    /// Returns whether the action is allowed before the first webhook is reached.
    fn allow_locally(&self, action: &Action<'_>) -> bool {
        action.user.is_in(MASTERS)
            || self.chain.current().iter().map_while(ChainLink::local).any(|it| it.allows(action))
    }

    /// Returns the decision on an action together with its reason, worded as in Kubernetes.
    pub async fn decide(&self, action: &Action<'_>, details: ActionDetails<'_>) -> Verdict {
        if action.user.is_in(MASTERS) {
            return Verdict::allowed();
        }
        let (mut reasons, mut errors) = (Vec::new(), Vec::new());
        for link in self.chain.current().iter() {
            let (name, verdict) = match link {
                ChainLink::Local(it) => {
                    let (is_allowed, reason) = (it.allows(action), it.reason(action));
                    (it.name(), Verdict { is_allowed, reason, ..Verdict::default() })
                }
                ChainLink::Remote(it) => (it.name(), it.decide(action, details).await),
            };
            if verdict.is_allowed || verdict.is_denied {
                return verdict;
            }
            if !verdict.reason.is_empty() {
                reasons.push(format!("{name}: {}", verdict.reason));
            }
            errors.extend(verdict.error);
        }
        let error = (!errors.is_empty()).then(|| errors.join(", "));
        Verdict { reason: reasons.join("\n"), error, ..Verdict::default() }
    }

    /// Returns the decision on an action to a caller that cannot await it, such as a CEL
    /// expression. If a webhook must be called, this thread hands its other tasks to a new thread
    /// and waits, so the caller must hold no lock.
    pub fn verdict(&self, action: &Action<'_>) -> Verdict {
        self.verdict_for_version(action, ActionDetails::default().version)
    }

    /// Like [`Self::verdict`], for an action on one version of an API.
    pub fn verdict_for_version(&self, action: &Action<'_>, version: &str) -> Verdict {
        self.verdict_with_details(action, ActionDetails { version, ..ActionDetails::default() })
    }

    /// Like [`Self::verdict`], with the details that only webhooks consider.
    pub fn verdict_with_details(&self, action: &Action<'_>, details: ActionDetails<'_>) -> Verdict {
        let mut decision = pin!(self.decide(action, details));
        if let Some(verdict) = decision.as_mut().now_or_never() {
            return verdict;
        }
        match (Handle::try_current(), self.waiting_threads.try_acquire()) {
            (Ok(runtime), Ok(_permit))
                if runtime.runtime_flavor() == RuntimeFlavor::MultiThread =>
            {
                tokio::task::block_in_place(|| runtime.block_on(decision))
            }
            _ => {
                let error = "too many requests are waiting for an authorization webhook";
                Verdict { error: Some(error.to_owned()), ..Verdict::default() }
            }
        }
    }

    /// Returns whether the action is allowed. It may wait, like [`Self::verdict`].
    pub fn allow(&self, action: &Action<'_>) -> bool {
        self.allow_locally(action) || self.verdict(action).is_allowed
    }

    /// Checks that an action is allowed. It may wait, like [`Self::verdict`]. *Errors*: 403, 500.
    pub fn check(&self, action: &Action<'_>) -> Result<(), Status> {
        if self.allow_locally(action) { Ok(()) } else { self.verdict(action).check(action) }
    }

    /// Checks that an action is allowed, without holding a thread. *Errors*: 403, 500.
    pub async fn require(
        &self,
        action: &Action<'_>,
        details: ActionDetails<'_>,
    ) -> Result<(), Status> {
        if self.allow_locally(action) {
            return Ok(());
        }
        self.decide(action, details).await.check(action)
    }

    /// Rejects anonymous users in `AlwaysAllow` mode, except on the health and version paths.
    /// *Errors*: 401.
    ///
    /// Compat: kube-apiserver disables anonymous authentication in that mode.
    pub fn check_anonymous_access(&self, attributes: &Attributes) -> Result<(), Status> {
        let allows_all = |it: &dyn Authorizer| it.name() == AlwaysAllow.name();
        if !attributes.user.is_authenticated()
            && !is_public_path(&attributes.action())
            && self.chain.current().iter().filter_map(ChainLink::local).any(allows_all)
        {
            return Err(Status::unauthorized());
        }
        Ok(())
    }

    /// Returns the decision on a request. A decision that allows the request may lack its reason,
    /// unless `wants_reason` is set.
    ///
    /// *Errors*: 503 if the authorization rules have not been loaded in time.
    pub async fn authorize(
        &self,
        attributes: &Attributes,
        wants_reason: bool,
    ) -> Result<Verdict, Status> {
        let action = attributes.action();
        if self.allow_locally(&action) {
            if !wants_reason {
                return Ok(Verdict::allowed());
            }
        } else if is_public_path(&action) && self.wait_until_synced().now_or_never().is_none() {
            // Monitoring must be able to see why the server cannot load its rules.
            return Ok(Verdict::allowed());
        } else {
            self.ready().await?;
        }
        Ok(self.decide(&action, attributes.details()).await)
    }

    /// Waits until all authorizers have loaded their rules. *Errors*: 503 if the wait times out.
    pub async fn ready(&self) -> Result<(), Status> {
        let synced = tokio::time::timeout(RULES_SYNC_TIMEOUT, self.wait_until_synced()).await;
        let message = "the access rules have not been read from the store yet";
        synced.map_err(|_| Status::unavailable(message))
    }

    async fn wait_until_synced(&self) {
        for link in self.chain.current().iter() {
            if let Some(authorizer) = link.local() {
                authorizer.wait_until_synced().await;
            }
        }
    }

    /// Returns the rules that apply to a user in a namespace, from all authorizers.
    pub fn rules(&self, user: &User, namespace: &str) -> KnownRules {
        let mut all = KnownRules::default();
        for link in self.chain.current().iter() {
            let Some(authorizer) = link.local() else {
                all.errors.push(NO_WEBHOOK_RULES.to_owned());
                all.is_incomplete = true;
                continue;
            };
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
