//! The crate etcd-client, as its documentation uses it. Arguments: host, port.
//!
//! Invariants: prints `ok NAME what` or `FAIL NAME why`, one line a step; a step that fails is
//! printed and the next one runs.
//!
//! Must not know: which server answers.

mod concurrency;
mod cut;
mod keys;
mod leases;
mod members;
mod step_log;
mod users;
mod watches;

use std::process::ExitCode;

use etcd_client::Client;

use step_log::StepLog;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let (Some(host), Some(port)) = (arguments.next(), arguments.next()) else {
        println!("FAIL arguments: host and port are wanted");
        return ExitCode::FAILURE;
    };
    let endpoint = format!("{host}:{port}");
    let client = match Client::connect([&endpoint], None).await {
        Ok(client) => client,
        Err(error) => {
            println!("FAIL connect {error}");
            return ExitCode::FAILURE;
        }
    };
    let mut steps = StepLog::default();
    keys::run(&mut steps, &client).await;
    watches::run(&mut steps, &client, &endpoint).await;
    leases::run(&mut steps, &client).await;
    concurrency::run(&mut steps, &client).await;
    members::run(&mut steps, &client).await;
    // Last: with authentication on, and off again.
    users::run(&mut steps, &client, &endpoint).await;
    steps.end()
}
