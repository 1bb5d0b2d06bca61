//! Tests the server's lock and election services.
//!
//! Must not know: keys outside its own prefix.

use std::time::Duration;

use etcd_client::{
    Client, Error, GetOptions, LeaderKey, LockOptions, LockResponse, ObserveStream,
    ProclaimOptions, ResignOptions,
};
use tokio::task::JoinHandle;

use crate::step_log::{Failure, PREFIX, StepLog, StepText, ensure, expect_error, text};

/// Runs the lock and election steps.
pub(crate) async fn run(steps: &mut StepLog, client: &Client) {
    steps.step("lock", handed_on(client.clone())).await;
    steps.step("lock_of_a_lease_that_ends", freed(client.clone())).await;
    steps.step("lock_errors", lock_errors(client.clone())).await;
    steps.step("election", election(client.clone())).await;
    steps.step("election_errors", election_errors(client.clone())).await;
}

fn lock_name() -> String {
    format!("{PREFIX}lock")
}

async fn lease(client: &mut Client) -> Result<i64, Failure> {
    Ok(client.lease_grant(20, None).await?.id())
}

/// Starts waiting for the lock in the background, and returns once the waiter's key exists.
async fn waiting(
    client: &mut Client,
    lease: i64,
) -> Result<JoinHandle<Result<LockResponse, Error>>, Failure> {
    let mut own = client.clone();
    let waits = tokio::spawn(async move {
        own.lock(lock_name(), Some(LockOptions::new().with_lease(lease))).await
    });
    let key = format!("{}/{lease:x}", lock_name());
    let mut poll = tokio::time::interval(Duration::from_millis(20));
    while client.get(key.as_str(), Some(GetOptions::new().with_count_only())).await?.count() == 0 {
        poll.tick().await;
    }
    Ok(waits)
}

async fn handed_on(mut client: Client) -> StepText {
    let (one, two) = (lease(&mut client).await?, lease(&mut client).await?);
    let own = || Some(LockOptions::new().with_lease(one));
    let first = client.lock(lock_name(), own()).await?;
    ensure(text(first.key()) == format!("{}/{one:x}", lock_name()), "the key names the lease")?;
    let again = client.lock(lock_name(), own()).await?;
    let next = waiting(&mut client, two).await?;
    let early = next.is_finished();
    client.unlock(first.key()).await?;
    let second = next.await??;
    client.unlock(second.key()).await?;
    client.unlock(second.key()).await?;
    let left = client.get(second.key(), None).await?.count();
    for lease in [one, two] {
        client.lease_revoke(lease).await?;
    }
    Ok(format!("{} {early} {left}", again.key() == first.key()))
}

/// Tests that a waiter whose lease is revoked gets an error when it would have acquired the lock.
async fn freed(mut client: Client) -> StepText {
    let (one, two, three) =
        (lease(&mut client).await?, lease(&mut client).await?, lease(&mut client).await?);
    client.lock(lock_name(), Some(LockOptions::new().with_lease(one))).await?;
    let next = waiting(&mut client, two).await?;
    let gone = waiting(&mut client, three).await?;
    client.lease_revoke(three).await?;
    client.lease_revoke(one).await?;
    ensure(text(next.await??.key()).ends_with(&format!("{two:x}")), "the next one has it")?;
    client.lease_revoke(two).await?;
    expect_error(gone.await?)
}

async fn lock_errors(mut client: Client) -> StepText {
    let unknown = Some(LockOptions::new().with_lease(99));
    // If the request has no lease, the server grants one.
    let own = client.lock(lock_name(), None).await?;
    client.unlock(own.key()).await?;
    Ok([
        expect_error(client.lock(lock_name(), unknown).await)?,
        expect_error(client.unlock("").await)?,
    ]
    .join(" | "))
}

async fn heard(stream: &mut ObserveStream) -> StepText {
    let response = stream.message().await?.ok_or("the stream ended")?;
    Ok(text(response.kv().ok_or("no key")?.value()))
}

async fn election(mut client: Client) -> StepText {
    let name = format!("{PREFIX}election");
    let (one, two) = (lease(&mut client).await?, lease(&mut client).await?);
    let response = client.campaign(name.as_str(), "one", one).await?;
    let leader = response.leader().ok_or("no leader")?.clone();
    ensure(leader.key_str()? == format!("{name}/{one:x}"), "the key names the lease")?;
    let mut observer = client.observe(name.as_str()).await?;
    let mut seen = vec![heard(&mut observer).await?];
    let proclaim = || Some(ProclaimOptions::new().with_leader(leader.clone()));
    client.proclaim("one again", proclaim()).await?;
    seen.push(heard(&mut observer).await?);
    let (mut own, of) = (client.clone(), name.clone());
    let won = tokio::spawn(async move { own.campaign(of, "two", two).await });
    client.resign(Some(ResignOptions::new().with_leader(leader.clone()))).await?;
    let second = won.await??.leader().ok_or("no leader")?.clone();
    seen.push(heard(&mut observer).await?);
    let now = client.leader(name.as_str()).await?;
    seen.push(text(now.kv().ok_or("no key")?.value()));
    seen.push(expect_error(client.proclaim("late", proclaim()).await)?);
    client.resign(Some(ResignOptions::new().with_leader(second))).await?;
    for lease in [one, two] {
        client.lease_revoke(lease).await?;
    }
    Ok(seen.join(" | "))
}

async fn election_errors(mut client: Client) -> StepText {
    let name = format!("{PREFIX}nobody");
    let never = LeaderKey::new()
        .with_name(name.as_str())
        .with_key(format!("{name}/1"))
        .with_rev(1)
        .with_lease(1);
    let proclaim = ProclaimOptions::new().with_leader(never.clone());
    let resign = ResignOptions::new().with_leader(never);
    Ok([
        expect_error(client.leader(name.as_str()).await)?,
        expect_error(client.campaign(name.as_str(), "x", 99).await)?,
        expect_error(client.proclaim("x", Some(proclaim)).await)?,
        expect_error(client.proclaim("x", None).await)?,
        client.resign(Some(resign)).await.map(|_| "resigned".to_owned())?,
    ]
    .join(" | "))
}
