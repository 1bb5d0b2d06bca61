//! Makes a standby or a former primary independent, without the other cluster.
//!
//! Invariant: without `--force`, only a failure to connect counts as a sign that the source is off.

use std::io::ErrorKind;

use futures::future::join_all;
use proto::admin::{FollowSource, FollowState};
use tokio::time::{sleep, timeout};

use crate::error::{Result, reject};
use crate::follower::{Follower, end_move};
use crate::seed::REVISION_JUMP;
use crate::source::CALL_TIMEOUTS;

/// How often each endpoint of the source is probed.
const PROBES: usize = 3;
/// The errors which show that nothing listens at an address, or that its machine is gone. A unix
/// socket that does not exist gives `NotFound`.
const DOWN_ERRORS: [ErrorKind; 5] = [
    ErrorKind::ConnectionRefused,
    ErrorKind::HostUnreachable,
    ErrorKind::NetworkUnreachable,
    ErrorKind::TimedOut,
    ErrorKind::NotFound,
];

/// The result of probing one endpoint of the source.
#[derive(Clone, Debug)]
enum Probe {
    /// The connection failed.
    NotConnected(ErrorKind),
    /// The endpoint accepted a connection, but the handshake, the login or a read failed.
    Connected(String),
    /// A member served a linearizable read.
    Served,
}

impl Follower {
    /// Ends the move, and raises the revision above any that the other cluster can have reached.
    pub(crate) async fn promote(&self, state: &FollowState, force: bool, now_us: i64) -> Result {
        if !force && let Some(sign) = self.find_other_primary(state).await {
            return reject(format!(
                "{sign}, so both clusters would accept writes. Stop that cluster, or add --force"
            ));
        }
        self.advance(state, |next| {
            end_move(next);
            next.successor_id = 0;
            next.promoted_revision = now_us.max(self.revision().saturating_add(REVISION_JUMP));
        })
        .await
        .map(drop)
    }

    /// Returns a sign that the other cluster may run, or `None` if it is down in every probe.
    async fn find_other_primary(&self, state: &FollowState) -> Option<String> {
        if state.successor_id != 0 {
            return Some(format!("the cluster {:x} may still be the primary", state.successor_id));
        }
        let source = match self.source() {
            Ok(source) => source,
            Err(error) => return Some(format!("the source may still run ({error})")),
        };
        // An open connection can outlast a firewall's rule that rejects new ones.
        if self.source_revision().await.is_ok() {
            return Some("the source responds".to_owned());
        }
        for _ in 0..PROBES {
            sleep(self.settings.election_timeout / 2).await;
            let probes = Vec::from_iter(source.endpoints.iter().map(|it| self.probe(&source, it)));
            if let Some(sign) = find_sign_of_life(&source.endpoints, &join_all(probes).await) {
                return Some(sign);
            }
        }
        None
    }

    async fn probe(&self, source: &FollowSource, endpoint: &str) -> Probe {
        let Ok(dialer) = self.dialer() else { return Probe::NotConnected(ErrorKind::Other) };
        let limit = CALL_TIMEOUTS * self.settings.election_timeout;
        match timeout(limit, dialer.connect(endpoint)).await {
            Err(_) => Probe::NotConnected(ErrorKind::TimedOut),
            Ok(Err(error)) => Probe::NotConnected(error.kind()),
            Ok(Ok(())) => match self.dial(source, endpoint).await {
                Ok(_) => Probe::Served,
                Err(error) => Probe::Connected(error.to_string()),
            },
        }
    }
}

/// Decides whether the probes forbid a promotion. A member that is paused, has no quorum or rejects
/// the login can accept a write a moment later.
fn find_sign_of_life(endpoints: &[String], probes: &[Probe]) -> Option<String> {
    endpoints.iter().zip(probes).find_map(|(endpoint, probe)| {
        let reason = match probe {
            Probe::NotConnected(kind) if DOWN_ERRORS.contains(kind) => return None,
            Probe::NotConnected(kind) => kind.to_string(),
            Probe::Connected(reason) => reason.clone(),
            Probe::Served => return Some(format!("the source responds at {endpoint}")),
        };
        Some(format!("the source may still run at {endpoint} ({reason})"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_endpoint_that_is_not_known_to_be_down_forbids_a_promotion() {
        let table = [
            (Probe::NotConnected(ErrorKind::ConnectionRefused), false),
            (Probe::NotConnected(ErrorKind::HostUnreachable), false),
            (Probe::NotConnected(ErrorKind::TimedOut), false),
            (Probe::NotConnected(ErrorKind::PermissionDenied), true),
            (Probe::NotConnected(ErrorKind::ConnectionReset), true),
            (Probe::Connected("invalid peer certificate".to_owned()), true),
            (Probe::Connected("connection refused by the proxy's backend".to_owned()), true),
            (Probe::Served, true),
        ];
        let endpoints = ["a", "b"].map(str::to_owned);
        for (first, first_may_run) in &table {
            for (second, second_may_run) in &table {
                let sign = find_sign_of_life(&endpoints, &[first.clone(), second.clone()]);
                assert_eq!(sign.is_some(), first_may_run | second_may_run, "{first:?} {second:?}");
            }
        }
    }
}
