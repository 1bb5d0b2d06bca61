//! The context that every controller receives: the client, the shared informers and the event sink.

use std::sync::Arc;

use futures::future::BoxFuture;
use kube::Client;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::api::accounts::Accounts;
use crate::api::rate::RequestRate;
use crate::clock::Clock;
use crate::connect::AnonymousClient;
use crate::health::{Health, supervise};
use crate::informer::cache::ObjectCache;
use crate::informer::{Informer, InformerKind, Informers};
use crate::leader::{LeaseLost, Term};
use crate::recorder::{EventSink, Recorder};

/// The settings that apply to all controllers of a process.
#[derive(Debug, Clone)]
pub struct ContextOptions {
    /// The maximum number of keys that are reconciled concurrently, per queue and namespace.
    pub workers: usize,
    /// The name of this process in events.
    pub identity: String,
    /// A client without credentials. If it is set, each controller uses its own ServiceAccount.
    pub accounts_by: Option<AnonymousClient>,
    /// The registry in which controllers report their health.
    pub health: Health,
    /// The source of the current time.
    pub clock: Clock,
    /// The terms of the leases under which the controllers run.
    pub terms: Vec<Term>,
}

impl Default for ContextOptions {
    fn default() -> Self {
        Self {
            workers: 5,
            identity: String::new(),
            accounts_by: None,
            health: Health::default(),
            clock: Clock::SYSTEM,
            terms: Vec::new(),
        }
    }
}

/// The shared dependencies that every controller receives. It is cheap to clone.
#[derive(Clone)]
pub struct Context {
    /// The API client, used for writes and for the few reads that must bypass the caches.
    pub client: Client,
    /// The shared informers, with one watch per kind.
    pub informers: Informers,
    /// The maximum number of keys that are reconciled concurrently, per queue and namespace.
    pub workers: usize,
    /// The name of this process in events.
    pub identity: Arc<str>,
    /// The registry in which controllers report their health.
    pub health: Health,
    /// The source of the current time.
    pub clock: Clock,
    /// The token that is cancelled when the controllers must stop.
    pub shutdown: CancellationToken,
    /// The tasks that must finish before the process exits. Spawn work here if shutdown must not
    /// interrupt it.
    pub tasks: TaskTracker,
    /// The client without its rate limit.
    unlimited: Client,
    rate: Option<RequestRate>,
    events: EventSink,
    /// The per-controller ServiceAccounts, or `None` if all controllers act as the process's own
    /// user.
    accounts: Option<Accounts>,
    terms: Vec<Term>,
}

impl Context {
    /// Creates the context that a set of controllers shares. No watch starts until a controller
    /// requests its informer.
    pub fn new(client: Client, options: ContextOptions, shutdown: CancellationToken) -> Self {
        let tasks = TaskTracker::new();
        let ContextOptions { workers, identity, accounts_by, health, clock, terms } = options;
        let informers =
            Informers::new(client.clone(), shutdown.clone(), tasks.clone(), health.clone());
        let events = EventSink::start(client.clone(), shutdown.clone(), &tasks);
        let accounts =
            accounts_by.map(|anonymous_client| Accounts::new(client.clone(), anonymous_client));
        let identity = identity.into();
        Self {
            unlimited: client.clone(),
            rate: None,
            client,
            informers,
            workers,
            identity,
            health,
            clock,
            shutdown,
            tasks,
            events,
            accounts,
            terms,
        }
    }

    /// Returns a copy of the context in which each client has this rate to itself. The shared
    /// informers are not limited.
    pub fn with_rate(self, rate: Option<RequestRate>) -> Self {
        Self { rate, ..self }.with_own_rate()
    }

    /// Returns a copy of the context whose requests do not count against the rate of this context.
    pub fn with_own_rate(&self) -> Self {
        Self { client: self.limit(self.unlimited.clone()), ..self.clone() }
    }

    fn limit(&self, client: Client) -> Client {
        match self.rate {
            Some(rate) => rate.limit(client),
            None => client,
        }
    }

    /// Returns a copy of the context with its own event queue, so that a busy controller does not
    /// delay or crowd out the events of the others.
    pub fn with_own_events(&self) -> Self {
        let events =
            EventSink::start(self.with_own_rate().client, self.shutdown.clone(), &self.tasks);
        Self { events, ..self.clone() }
    }

    /// Returns a copy of the context whose client authenticates as this ServiceAccount.
    pub fn with_account(self, name: &'static str) -> Self {
        if let Some(accounts) = self.accounts.clone() {
            self.tasks.spawn(
                self.shutdown.clone().run_until_cancelled_owned(accounts.create_ahead(name)),
            );
        }
        Self { unlimited: self.unlimited_client_of(name), ..self }.with_own_rate()
    }

    /// Returns a client for `account`, or the shared client if per-controller accounts are off.
    /// This is for work that a different controller does in Kubernetes.
    pub fn client_of(&self, account: &'static str) -> Client {
        self.limit(self.unlimited_client_of(account))
    }

    fn unlimited_client_of(&self, account: &'static str) -> Client {
        self.accounts.as_ref().map_or_else(|| self.unlimited.clone(), |all| all.client(account))
    }

    /// Runs a write that does not use [`Self::client`], and only while this process leads.
    pub async fn run_fenced<T: Send>(
        &self,
        write: impl Future<Output = T> + Send,
    ) -> Result<T, LeaseLost> {
        let mut write: BoxFuture<'_, _> = Box::pin(async { Ok(write.await) });
        for term in &self.terms {
            write = Box::pin(async move { term.run_fenced(write).await? });
        }
        write.await
    }

    /// Spawns a task that the calling controller depends on. If the task panics, the controller
    /// counts as stopped.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task: BoxFuture<'static, ()> = Box::pin(task);
        self.tasks.spawn(supervise::current().supervise(task));
    }

    /// Returns the shared informer of a kind.
    pub fn informer<K: InformerKind>(&self) -> Informer<K> {
        self.informers.of::<K>()
    }

    /// Returns an event recorder for a component, such as `deployment-controller`.
    pub fn recorder(&self, component: &'static str) -> Recorder {
        Recorder::new(component, self.events.clone())
    }

    /// Waits for an informer's initial sync. Returns `false` if shutdown comes first.
    pub fn synced<K: InformerKind>(
        &self,
        informer: &Informer<K>,
    ) -> impl Future<Output = bool> + Send {
        self.cache_synced(&informer.cache)
    }

    /// Waits for the first list of an untyped cache. Returns false if shutdown came first.
    pub async fn cache_synced(&self, cache: &ObjectCache) -> bool {
        tokio::select! {
            () = self.shutdown.cancelled() => false,
            () = cache.synced() => true,
        }
    }
}
