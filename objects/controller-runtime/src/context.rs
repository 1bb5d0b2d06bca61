//! What every controller is handed: the client, the shared informers, the event sink.

use std::sync::Arc;

use futures::future::BoxFuture;
use kube::Client;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::api::accounts::Accounts;
use crate::clock::Clock;
use crate::connect::AnonymousClient;
use crate::health::{Health, supervise};
use crate::informer::cache::ObjectCache;
use crate::informer::{Informer, InformerKind, Informers};
use crate::recorder::{EventSink, Recorder};

/// The settings that apply to all controllers of a process.
#[derive(Debug, Clone)]
pub struct ContextOptions {
    /// The number of keys of one queue and one namespace that are reconciled at the same time.
    pub workers: usize,
    /// The name of this process in events.
    pub identity: String,
    /// A client without credentials. If it is set, each controller uses its own ServiceAccount.
    pub accounts_by: Option<AnonymousClient>,
    /// The registry in which controllers report their health.
    pub health: Health,
    /// The source of the date.
    pub clock: Clock,
}

impl Default for ContextOptions {
    fn default() -> Self {
        Self {
            workers: 5,
            identity: String::new(),
            accounts_by: None,
            health: Health::default(),
            clock: Clock::SYSTEM,
        }
    }
}

/// What every controller is handed. Cheap to clone.
#[derive(Clone)]
pub struct Context {
    /// For writes, and for the few reads that must not come from a cache.
    pub client: Client,
    /// One watch per kind.
    pub informers: Informers,
    /// The number of keys of one queue and one namespace that are reconciled at the same time.
    pub workers: usize,
    /// The name of this process in events.
    pub identity: Arc<str>,
    /// The registry in which controllers report their health.
    pub health: Health,
    /// The source of the date.
    pub clock: Clock,
    /// Cancelled when the controllers are to stop.
    pub shutdown: CancellationToken,
    /// Tasks that are to end before the process exits: spawn on it what must not be cut off.
    pub tasks: TaskTracker,
    events: EventSink,
    /// None when the process' own user does everything.
    accounts: Option<Accounts>,
}

impl Context {
    /// Everything a set of controllers shares. No watch starts until a controller asks for it.
    pub fn new(client: Client, options: ContextOptions, shutdown: CancellationToken) -> Self {
        let tasks = TaskTracker::new();
        let ContextOptions { workers, identity, accounts_by, health, clock } = options;
        let informers =
            Informers::new(client.clone(), shutdown.clone(), tasks.clone(), health.clone());
        let events = EventSink::start(client.clone(), shutdown.clone(), &tasks);
        let accounts = accounts_by.map(|way| Accounts::new(client.clone(), way));
        let identity = identity.into();
        Self {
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
        }
    }

    /// The same with a queue of events of its own, so that a busy controller does not delay or
    /// crowd out the events of the others.
    pub fn with_own_events(&self) -> Self {
        let events = EventSink::start(self.client.clone(), self.shutdown.clone(), &self.tasks);
        Self { events, ..self.clone() }
    }

    /// The same for a controller that works by this account.
    pub fn by_account(self, name: &'static str) -> Self {
        Self { client: self.client_of(name), ..self }
    }

    /// The client of another account, for what is another controller's work in Kubernetes. The own
    /// one when one user does everything.
    pub fn client_of(&self, account: &'static str) -> Client {
        self.accounts.as_ref().map_or_else(|| self.client.clone(), |all| all.client(account))
    }

    /// Starts a task that the calling controller cannot do without.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task: BoxFuture<'static, ()> = Box::pin(task);
        self.tasks.spawn(supervise::current().supervise(task));
    }

    /// The shared informer of a kind.
    pub fn informer<K: InformerKind>(&self) -> Informer<K> {
        self.informers.of::<K>()
    }

    /// Records events in the name of a component, such as `deployment-controller`.
    pub fn recorder(&self, component: &'static str) -> Recorder {
        Recorder::new(component, self.events.clone())
    }

    /// Waits for an informer's first whole state; `false` if shutdown came first.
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
