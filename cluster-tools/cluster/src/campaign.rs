//! Runs a server's controllers under a lease that grows while the server cannot keep it.
//!
//! A short lease makes failover fast. But each term starts by filling all caches, and on an
//! overloaded server that work makes the next renewal late too. Servers may use different
//! durations, because the others wait for the duration that the holder has written to the Lease.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use anyhow::Result;
use apiserver::rest::InProcessService;
use components::controllers::connection::ApiServerConnection;
use controller_runtime::leader::ElectionPeers;
use controllers::Options;
use server::Member;
use tokio_util::sync::CancellationToken;

use super::roster::Roster;
use super::settings::ServerRecord;

/// A second loss within this time doubles the lease. A single loss is normal in a partition.
const REPEATED_WITHIN: Duration = Duration::from_secs(120);
/// After this long without a loss, the controllers start again with half the lease.
const HALVED_AFTER: Duration = Duration::from_secs(600);
const FACTOR_MAX: u32 = 8;

/// The servers of the cluster, as the local member knows them.
#[derive(Debug)]
pub(crate) struct MemberPeers(Weak<Member>);

impl MemberPeers {
    pub(crate) fn new(member: &Arc<Member>) -> Self {
        Self(Arc::downgrade(member))
    }
}

impl ElectionPeers for MemberPeers {
    fn is_alone(&self) -> bool {
        // A learner counts, so the lease is short again before a joining server can take over.
        self.0.upgrade().is_some_and(|member| member.consensus().members().len() == 1)
    }

    fn has_left(&self, holder: &str) -> bool {
        let roster = self.0.upgrade().and_then(|member| Roster::read(&member, None).ok());
        roster.is_some_and(|roster| {
            roster.epoch.former.iter().any(|it| identify(it) == holder && !roster.contains(it))
        })
    }
}

/// Returns the identity under which a server holds the lease.
pub(crate) fn identify(server: &ServerRecord) -> String {
    format!("{}_{}", server.name, server.id)
}

/// Campaigns, and runs the controllers while this server leads, until `shutdown`.
pub(crate) async fn run(
    connection: ApiServerConnection,
    service: InProcessService,
    mut options: Options,
    shutdown: CancellationToken,
) -> Result<()> {
    let (client, anonymous) = connection.connect_in_process(service).await?;
    options.accounts_by = Some(anonymous);
    let (mut factor, mut lost_at) = (1, None);
    while !shutdown.is_cancelled() {
        let (mut options, stop) = (options.clone(), shutdown.child_token());
        for election in &mut options.elections {
            election.duration *= factor;
            election.renew_deadline *= factor;
        }
        let mut running = pin!(controllers::run(client.clone(), options, stop.clone()));
        tokio::select! {
            () = &mut running => {}
            () = tokio::time::sleep(HALVED_AFTER), if factor > 1 => {
                stop.cancel();
                running.await;
                factor /= 2;
            }
        }
        let is_repeated = |earlier: Instant| earlier.elapsed() < REPEATED_WITHIN;
        if !stop.is_cancelled() && lost_at.replace(Instant::now()).is_some_and(is_repeated) {
            factor = FACTOR_MAX.min(factor * 2);
            tracing::warn!(factor, "the controllers lost their lease again; using a longer lease");
        }
    }
    Ok(())
}
