//! Starts what the options ask for and waits until it has stopped.
//!
//! Invariant: a controller that is not asked for costs nothing: its kinds are not even watched.

use kube::Client;
use tokio_util::sync::CancellationToken;

use crate::options::Options;
use crate::runtime::context::Context;
use crate::runtime::leader::{self, Election};
use crate::table::{CONTROLLERS, Controller};

/// Runs the controllers until `shutdown`, or, when elected, until the leadership is lost: a process
/// that lost it should end, so that nothing of its old knowledge is acted upon. Returns when all
/// work has stopped.
///
/// The API server may start later than this: everything waits for it.
pub async fn run(client: Client, options: Options, shutdown: CancellationToken) {
    if !options.leader_elect {
        return run_now(client, options, shutdown).await;
    }
    let election = Election {
        lease: options.lease_name.clone(),
        identity: options.identity.clone(),
        duration: options.lease_duration,
    };
    let for_work = client.clone();
    let work = move |token| run_now(for_work, options, token);
    leader::lead(client, election, shutdown, work).await;
}

async fn run_now(client: Client, options: Options, shutdown: CancellationToken) {
    crate::names::warn_of_missing(&options.controllers);
    let context = Context::new(client, options, shutdown);
    for controller in
        CONTROLLERS.iter().filter(|row| context.options.controllers.contains(row.name))
    {
        start(controller, &context);
    }
    context.shutdown.cancelled().await;
    context.tasks.close();
    context.tasks.wait().await;
}

fn start(controller: &Controller, context: &Context) {
    let mut context = context.with_own_events();
    if let Some(account) = controller.account {
        context = context.by_account(account);
    }
    let tasks = context.tasks.clone();
    tasks.spawn((controller.run)(context));
}
