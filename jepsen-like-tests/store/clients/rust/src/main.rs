//! A test client that uses the etcd-client crate as its documentation does. Its arguments are the
//! host and the port.
//!
//! Invariants: it prints one line per step, either `ok NAME result` or `FAIL NAME reason`. After a
//! failed step, the next one still runs.
//!
//! Must not know: which server it talks to.

mod concurrency;
mod keys;
mod leases;
mod members;
mod proxy;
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
        println!("FAIL arguments: a host and a port are required");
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
    // Run the user steps last, because they turn authentication on and then off again.
    users::run(&mut steps, &client, &endpoint).await;
    steps.end()
}
