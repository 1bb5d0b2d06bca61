//! Starts the controllers that the options select and waits until they have stopped.
//!
//! Invariant: a controller that is not selected costs nothing; its kinds are not even watched.

mod names;
mod options;
mod table;

use std::sync::Arc;

use controller_runtime::clock::Clock;
use controller_runtime::connect::AnonymousClient;
use controller_runtime::context::{Context, ContextOptions};
use controller_runtime::leader::{self, Term};
use futures::future::BoxFuture;
use kube::Client;
use tokio_util::sync::CancellationToken;

use table::{CONTROLLERS, Controller};

pub use names::UnknownController;
pub use options::Options;

/// Runs the controllers until `shutdown` and returns once they have stopped. With leader election,
/// it also returns immediately when leadership is lost, and nothing is written after that.
///
/// The API server may start later; the controllers wait for it.
pub async fn run(client: Client, options: Options, shutdown: CancellationToken) {
    let health = options.health.clone();
    run_elected(client, Vec::new(), options, shutdown).await;
    health.set_leading(false);
}

/// Wins each of the elections in turn, and then runs the controllers until any lease is lost.
fn run_elected(
    client: Client,
    mut terms: Vec<Term>,
    mut options: Options,
    shutdown: CancellationToken,
) -> BoxFuture<'static, ()> {
    let Some(next) = options.elections.get(terms.len()).cloned() else {
        return Box::pin(run_now(client, terms, options, shutdown));
    };
    Box::pin(leader::lead(client.clone(), next, shutdown, move |term: Term| {
        options.accounts_by = options.accounts_by.map(|it| AnonymousClient(term.fence(&it.0)));
        terms.push(term.clone());
        run_elected(term.fence(&client), terms, options, term.stop)
    }))
}

/// Like [`run`], but for a process that must not exit. After losing leadership it campaigns again,
/// and then restarts the controllers with empty caches.
pub async fn run_campaigning(client: Client, options: Options, shutdown: CancellationToken) {
    while !shutdown.is_cancelled() {
        run(client.clone(), options.clone(), shutdown.clone()).await;
    }
}

async fn run_now(client: Client, terms: Vec<Term>, options: Options, shutdown: CancellationToken) {
    if !options.elections.is_empty() {
        tracing::info!(identity = options.identity, "leading");
    }
    names::warn_of_missing(&options.controllers);
    options.health.set_leading(true);
    let shared = ContextOptions {
        workers: options.workers,
        identity: options.identity.clone(),
        accounts_by: options.accounts_by.clone(),
        health: options.health.clone(),
        clock: Clock::SYSTEM,
        terms,
    };
    let (mut context, options) = (Context::new(client, shared, shutdown), Arc::new(options));
    if options.scheduler.has_extenders() {
        context.informers.keep_details();
    }
    for controller in CONTROLLERS.iter().filter(|entry| options.controllers.contains(entry.name)) {
        let health = context.health.controller(controller.name);
        context.tasks.spawn(health.supervise(start(controller, context.clone(), options.clone())));
        if !options.start_interval.is_zero() {
            let pause = tokio::time::sleep(options.start_interval);
            if context.shutdown.run_until_cancelled(pause).await.is_none() {
                break;
            }
        }
    }
    context.shutdown.cancelled().await;
    context.tasks.close();
    context.tasks.wait().await;
}

async fn start(controller: &Controller, context: Context, options: Arc<Options>) {
    let mut context = context.with_rate(options.rate_of(controller.name)).with_own_events();
    context.workers = options.workers_of(controller.name);
    if let Some(account) = controller.account {
        context = context.with_account(account);
    }
    (controller.run)(context, &options).await;
}
